"""Implements `orchestra certificate dns`, which manages the DNS zones for ACME DNS-01 challenges.

Each zone is a Secret in kube-system, whose format `model/dns01/dns_zones.py` defines. Credentials
come from a file, standard input or a prompt, and never from the command line. No message repeats them.
"""

import asyncio
import re
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import NO_HEADERS, Flag
from orchestra.cli.printing.tables import plain_table
from orchestra.cli.session import Session
from orchestra.features.ingress.model.dns01 import dns_providers, dns_zones
from orchestra.features.ingress.model.host_arguments import host_and_path
from orchestra.features.ingress.model.https import DNS_ZONE_SECRET_TYPE
from orchestra.objects.kinds import SECRET
from orchestra.objects.syntax.encodings import decode_file
from orchestra.pb import core, meta

_NAMESPACE: Final = "kube-system"
_FILE_BYTES_MAX: Final = 64 * 1024
# How long `add` waits for the result of a zone's test, and how often it looks.
_TEST_SECONDS: Final = 60
_POLL_SECONDS: Final = 0.2
_LIST_FLAGS: Final = ("domains", "namespaces", "nameservers")
_DURATION_FLAGS: Final = ("propagation-timeout", "propagation-delay")


def parse_credentials(provider: str, text: str) -> dict[str, str]:
    """Returns a provider's options from a file. Raises: UsageError.

    The file has OPTION=VALUE lines, or only a token, or a TSIG key as BIND's `tsig-keygen` prints it.
    """
    known = dns_providers.options_of(provider)
    key_name = re.search(r'^\s*key\s+"?([^\s"{]+)"?\s*\{', text, re.MULTILINE)
    if provider == dns_providers.RFC2136 and key_name:
        fields = re.findall(r'\b(algorithm|secret)\s+"?([^\s";]+)"?\s*;', text)
        if len(fields) > 2:
            raise UsageError("the file has several TSIG keys: give a file with only one")
        return {"tsig-key": key_name[1]} | {f"tsig-{name}": value for name, value in fields}
    lines = {
        number: line.strip()
        for number, line in enumerate(text.splitlines(), start=1)
        if line.strip() and not line.lstrip().startswith("#")
    }
    options = {}
    for number, line in lines.items():
        key, _, value = line.partition("=")
        key = key.strip().lower().replace("_", "-")
        value = value.strip()
        if key in known:
            is_quoted = len(value) > 1 and value[0] == value[-1] and value[0] in "\"'"
            options[key] = value[1:-1] if is_quoted else value
        # A token in Base64 has "=" only at its end.
        elif len(lines) == 1 and "auth-token" in known and not value.strip("="):
            options["auth-token"] = line
        else:
            raise UsageError(
                f"line {number} of the credentials must be OPTION=VALUE, with an option of {provider}: "
                + ", ".join(known)
            )
    return options


def _read_credentials(provider: str, path: str) -> dict[str, str]:
    """Reads a provider's options from a file, from standard input if `path` is "-", or else from prompts."""
    if not path:
        return _prompt_for_credentials(provider)
    try:
        if path == "-":
            data = sys.stdin.buffer.read(_FILE_BYTES_MAX + 1)
        else:
            with Path(path).expanduser().open("rb") as file:
                data = file.read(_FILE_BYTES_MAX + 1)
    except OSError as error:
        # The path is not shown, because a user may have passed the token itself.
        raise OrchestraError(f"cannot read the file that --credentials names: {error.strerror}") from None
    if len(data) > _FILE_BYTES_MAX:
        raise UsageError(f"the credentials have more than {_FILE_BYTES_MAX // 1024} KiB")
    return parse_credentials(provider, decode_file(data, "--credentials"))


def _prompt_for_credentials(provider: str) -> dict[str, str]:
    import getpass

    # The server has a flag of its own.
    names = [each for each in dns_providers.options_of(provider) if each != "server"]
    if not sys.stdin.isatty():
        raise UsageError(
            f"{provider} needs --credentials=FILE (- for standard input), with OPTION=VALUE lines for: "
            + ", ".join(names)
        )
    required = dns_providers.REQUIRED_OPTIONS.get(provider, ())
    options = {}
    for name in names:
        hint = "" if name in required or len(names) == 1 else " (Enter to leave it out)"
        try:
            options[name] = getpass.getpass(f"{name}{hint}: ")
        except EOFError:
            raise OrchestraError("no credentials were entered") from None
    return options


def _ascii_domain(text: str) -> str:
    """Returns a domain as DNS has it, with international names in Punycode. Raises: UsageError."""
    try:
        return dns_zones.parse_domain(text if text.isascii() else host_and_path(text)[0])
    except ValueError as error:
        raise UsageError(str(error)) from None


async def _zone_secrets(session: Session) -> list[tuple[dns_zones.DnsZone, core.Secret]]:
    page = await session.client.list(SECRET, _NAMESPACE, fields=f"type={DNS_ZONE_SECRET_TYPE}")
    return [(dns_zones.read_zone(each.metadata.name, each.data), each) for each in page.items]


async def _find_secret(session: Session, name: str) -> core.Secret | None:
    found = [secret for zone, secret in await _zone_secrets(session) if zone.name == name]
    if len(found) > 1:
        names = ", ".join(each.metadata.name for each in found)
        raise OrchestraError(
            f"several Secrets in kube-system describe {name}, so edit them directly: {names}"
        )
    return found[0] if found else None


async def _existing_secret(session: Session, name: str) -> core.Secret:
    secret = await _find_secret(session, name)
    if secret is None:
        raise OrchestraError(f"there is no DNS zone {name}: see `orchestra certificate dns list`")
    return secret


async def _save(session: Session, secret: core.Secret, changes: Mapping[str, str]) -> dns_zones.DnsZone:
    """Changes keys of a zone's Secret, and stores it if the result is valid. An empty value removes a key."""
    for key, value in changes.items():
        if value:
            secret.data[key] = value.encode()
        else:
            secret.data.pop(key, None)
    zone = dns_zones.read_zone(secret.metadata.name, secret.data)
    if zone.problem:
        raise UsageError(zone.problem)
    if secret.metadata.resourceVersion:
        await session.client.update(secret)
    else:
        await session.client.create(secret)
    return zone


def _describe_grants(zone: dns_zones.DnsZone) -> str:
    return ",".join(dict.fromkeys([*map(str, zone.grants), _NAMESPACE]))


def _test_failure(secret: core.Secret) -> str:
    """Returns why the last test of a zone has failed, or ""."""
    result = secret.metadata.annotations.get(dns_zones.TEST_ANNOTATION, "")
    return result.removeprefix(dns_zones.TEST_FAILED) if result.startswith(dns_zones.TEST_FAILED) else ""


async def _wait_for_test(session: Session, zone: dns_zones.DnsZone) -> None:
    """Waits until the cluster has tested a zone's credentials. Raises OrchestraError unless they work."""
    deadline = asyncio.get_running_loop().time() + _TEST_SECONDS
    while True:
        secret = await session.client.get(SECRET, _NAMESPACE, zone.secret)
        if secret.metadata.annotations.get(dns_zones.TEST_ANNOTATION) != dns_zones.TEST_REQUESTED:
            break
        if asyncio.get_running_loop().time() > deadline:
            raise OrchestraError(
                f"the zone is saved, but its test has not ended within {_TEST_SECONDS} s: "
                "if it fails, `orchestra certificate dns list` will show the cause"
            )
        await asyncio.sleep(_POLL_SECONDS)
    if failure := _test_failure(secret):
        raise OrchestraError(
            f"the zone is saved, but its test has failed: {failure}\n"
            f"To replace credentials: orchestra certificate dns add {zone.name} --provider={zone.provider}"
        )
    session.print_line(f"DNS zone {zone.name} tested: the cluster can add and remove TXT records")


async def _add(session: Session) -> int:
    """Creates a zone's Secret, or changes the settings that the flags name."""
    options = session.options
    name = _ascii_domain(session.single_argument("zone"))
    secret = await _find_secret(session, name)
    is_new = secret is None
    changes = {"zone": name}
    if secret is None:
        # The name of a Secret cannot have underscores.
        metadata = meta.ObjectMeta(namespace=_NAMESPACE, name=f"orchestra-dns-{name.replace('_', 'x-')}")
        secret = core.Secret(metadata=metadata, type=DNS_ZONE_SECRET_TYPE)
        changes["namespaces"] = session.namespace
    old_provider = dns_zones.read_zone(secret.metadata.name, secret.data).provider
    provider = options.provider.lower() or old_provider
    if not provider:
        raise UsageError("--provider must be specified: `orchestra certificate dns providers` lists them")
    if problem := dns_providers.provider_problem(provider):
        raise UsageError(problem)
    if options.dns_server and provider != dns_providers.RFC2136:
        raise UsageError(f"--dns-server is only for --provider={dns_providers.RFC2136}")
    changes["provider"] = provider
    if options.provider or options.credentials:
        # New credentials replace all old ones. The server of RFC 2136 is a setting, and so it is kept.
        kept = (*dns_zones.SETTINGS, "server") if provider == old_provider else dns_zones.SETTINGS
        changes |= {key: "" for key in secret.data if key not in kept}
        changes |= _read_credentials(provider, options.credentials)
    if options.dns_server:
        changes["server"] = options.dns_server
    if provider == dns_providers.RFC2136 and not changes.get("server", secret.data.get("server")):
        raise UsageError(f"{provider} needs --dns-server, the server that accepts the zone's updates")
    options.domains = [_ascii_domain(each) for each in options.domains if each]
    for flag in session.given_flags.intersection(_LIST_FLAGS):
        changes[flag] = ",".join(getattr(options, flag))
    for flag in session.given_flags.intersection(_DURATION_FLAGS):
        changes[flag] = str(round(getattr(options, flag.replace("-", "_"))))
    secret.metadata.annotations.pop(dns_zones.TEST_ANNOTATION, None)
    if options.test:
        secret.metadata.annotations[dns_zones.TEST_ANNOTATION] = dns_zones.TEST_REQUESTED
    zone = await _save(session, secret, changes)
    session.print_line(f"DNS zone {name} {'added' if is_new else 'configured'}")
    session.hint(f"Namespaces that may use it: {_describe_grants(zone)}")
    if options.test:
        await _wait_for_test(session, zone)
    return 0


async def _allow(session: Session) -> int:
    if len(session.arguments) < 2:
        raise UsageError("a zone and a namespace must be specified: certificate dns allow ZONE NAMESPACE")
    name = _ascii_domain(session.arguments[0])
    secret = await _existing_secret(session, name)
    before = dns_zones.read_zone(secret.metadata.name, secret.data)
    if before.problem:
        # Its grants may not have been read, and would be lost.
        raise OrchestraError(f"the Secret {_NAMESPACE}/{before.secret} is invalid: {before.problem}")
    grants = [*map(str, before.grants), *session.arguments[1:]]
    zone = await _save(session, secret, {"namespaces": ",".join(dict.fromkeys(grants))})
    session.print_line(f"DNS zone {name} may be used by {_describe_grants(zone)}")
    return 0


async def _list(session: Session) -> int:
    session.reject_arguments()
    rows = [
        [
            zone.name or "<none>",
            zone.provider or "<none>",
            ",".join(zone.domains) or "<none>",
            _describe_grants(zone),
            zone.secret,
            zone.problem or _test_failure(secret) or "<none>",
        ]
        for zone, secret in await _zone_secrets(session)
    ]
    if rows:
        header = ("ZONE", "PROVIDER", "DOMAINS", "NAMESPACES", "SECRET", "PROBLEM")
        session.write(plain_table(header, rows, headers=not session.options.no_headers))
    else:
        session.warn("There are no DNS zones. To add one, see `orchestra certificate dns add --help`.")
    return 0


async def _list_providers(session: Session) -> int:
    session.reject_arguments()
    rows = [[each, ", ".join(dns_providers.options_of(each))] for each in dns_providers.PROVIDERS]
    session.write(plain_table(("PROVIDER", "OPTIONS"), rows, headers=not session.options.no_headers))
    return 0


async def _remove(session: Session) -> int:
    name = _ascii_domain(session.single_argument("zone"))
    secret = await _existing_secret(session, name)
    await session.client.delete(SECRET, _NAMESPACE, secret.metadata.name)
    session.print_line(f"DNS zone {name} removed")
    session.hint("Its names are renewed with HTTP-01, and its wildcards are not renewed.")
    return 0


_ADD_FLAGS: Final = (
    Flag("provider", "The zone's DNS provider, such as cloudflare, or rfc2136 for your own DNS server."),
    Flag(
        "credentials",
        "A file, or - for standard input, with OPTION=VALUE lines for the provider, only a token, or a TSIG "
        "key in BIND's format. Without this flag, --provider prompts for the options.",
    ),
    Flag("dns-server", "For rfc2136: the server that accepts dynamic updates, as HOST or HOST:PORT."),
    Flag(
        "namespaces",
        "The namespaces that may get certificates through the zone, besides kube-system. * means all, and "
        "NAMESPACE=DOMAIN limits one to a domain. A new zone defaults to the current namespace.",
        type="list",
    ),
    Flag(
        "domains",
        "The domains whose names are validated through the zone, by default the zone itself. A name outside "
        "of the zone needs a CNAME record from _acme-challenge.NAME into the zone.",
        type="list",
    ),
    Flag(
        "nameservers",
        "The DNS servers that must show a challenge's record before it is validated, as HOST or HOST:PORT. "
        "By default, the zone's public authoritative servers.",
        type="list",
    ),
    Flag(
        "propagation-timeout",
        "How long those servers may take to show a record.",
        type="duration",
        default=300.0,
    ),
    Flag(
        "propagation-delay",
        "How long to wait after those servers show a record. The default for rfc2136 is 0s.",
        type="duration",
        default=15.0,
    ),
    Flag(
        "test",
        "Have the cluster add and remove a TXT record at _acme-challenge.ZONE, and wait for the result.",
        type="bool",
        default=True,
    ),
)

COMMANDS = (
    Command(
        "certificate dns",
        "Manage the DNS zones for wildcard certificates, and for clusters that the internet cannot reach.",
        "SUBCOMMAND [options]",
        commands=(
            Command(
                "certificate dns add",
                "Add a DNS zone in which the cluster answers ACME DNS-01 challenges, or change its settings.",
                "ZONE [options]",
                _ADD_FLAGS,
                """
                # Add a zone at Cloudflare for all namespaces, and type the API token at the prompt
                orchestra certificate dns add example.org --provider=cloudflare --namespaces='*'

                # Add a zone on your own DNS server, and type the TSIG key at the prompt
                orchestra certificate dns add example.org --provider=rfc2136 --dns-server=ns1.example.org
                """,
                _add,
            ),
            Command(
                "certificate dns allow",
                "Allow more namespaces to get certificates through a DNS zone.",
                "ZONE NAMESPACE[=DOMAIN]... [options]",
                (),
                "orchestra certificate dns allow example.org blog shop=shop.example.org",
                _allow,
            ),
            Command(
                "certificate dns list",
                "List the DNS zones, without their credentials.",
                "[options]",
                (NO_HEADERS,),
                "orchestra certificate dns list",
                _list,
            ),
            Command(
                "certificate dns providers",
                "List the supported DNS providers and their options.",
                "[options]",
                (NO_HEADERS,),
                "orchestra certificate dns providers",
                _list_providers,
            ),
            Command(
                "certificate dns remove",
                "Remove a DNS zone and its credentials from the cluster.",
                "ZONE [options]",
                (),
                "orchestra certificate dns remove example.org",
                _remove,
            ),
        ),
    ),
)
