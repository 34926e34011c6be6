"""The DNS zones in which the cluster may answer ACME DNS-01 challenges, and who may use them.

An administrator describes each zone in a Secret of the type `https.DNS_ZONE_SECRET_TYPE` in kube-system,
usually with `orchestra certificate dns add`. See docs/how-to/dns-challenges.md.

A DNS-01 challenge succeeds for any name in the zone, whether or not the name leads to the cluster. So a zone
lists the namespaces that may use it.
"""

import base64
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

from orchestra.features.ingress.model.dns01 import dns_providers
from orchestra.objects.names import dns_subdomain
from orchestra.objects.network.private_hosts import is_in_domain
from orchestra.objects.syntax.encodings import decode_text
from orchestra.objects.syntax.tree import Unreadable

# An annotation of the Secret. A user sets it to TEST_REQUESTED. The certificate controller then adds and
# removes a TXT record, and replaces the value with TEST_PASSED, or with TEST_FAILED followed by the cause.
TEST_ANNOTATION: Final = "orchestra.dev/dns-test"
TEST_REQUESTED: Final = "requested"
TEST_PASSED: Final = "passed"
TEST_FAILED: Final = "failed: "
# The keys of the Secret that are Orchestra's own settings. All other keys are options of the provider.
SETTINGS: Final = (
    "zone",
    "provider",
    "domains",
    "namespaces",
    "nameservers",
    "propagation-timeout",
    "propagation-delay",
)
TSIG_ALGORITHMS: Final = ("hmac-sha256", "hmac-sha384", "hmac-sha512", "hmac-sha224", "hmac-sha1", "hmac-md5")
_ALL_NAMESPACES: Final = "*"
# A user who can write Ingresses there is an administrator, so this namespace may use every zone.
_SYSTEM_NAMESPACE: Final = "kube-system"
_TIMEOUT_SECONDS: Final = 300
# A provider's name server is usually many machines behind one anycast address, which get a change one after
# another. Only one of them can be checked, so the others get this much time.
_ANYCAST_DELAY_SECONDS: Final = 15
_SECONDS_MAX: Final = 3600
_LIST_ITEMS_MAX: Final = 1000
_NAMESERVERS_MAX: Final = 8


class Grant(NamedTuple):
    """Allows a namespace to get certificates through a zone. It is written NAMESPACE or NAMESPACE=DOMAIN."""

    # The name of a namespace, or "*" for all.
    namespace: str
    # Only this domain and the names below it are allowed. With "", all the zone's `domains` are.
    domain: str = ""

    def __str__(self) -> str:
        return f"{self.namespace}={self.domain}" if self.domain else self.namespace


@dataclass(frozen=True, slots=True)
class DnsZone:
    """The content of one zone's Secret."""

    # The name of the Secret.
    secret: str
    # The zone in which the provider writes TXT records, or "" if the Secret names no valid zone.
    name: str = ""
    provider: str = ""
    # The names in these domains are validated through this zone. By default that is the zone itself. A name
    # outside of the zone needs a CNAME record that leads from _acme-challenge.NAME into the zone.
    domains: tuple[str, ...] = ()
    grants: tuple[Grant, ...] = ()
    # The servers, as HOST or HOST:PORT, that must show a record before the CA is asked to look for it. If
    # there are none, the zone's authoritative servers are looked up.
    nameservers: tuple[str, ...] = ()
    # In seconds: how long those servers may take to show a record, and how long to wait after they do.
    propagation_timeout: int = _TIMEOUT_SECONDS
    propagation_delay: int = 0
    # The provider's options, which include its credentials.
    options: Mapping[str, str] = field(default_factory=dict, repr=False)
    # What is wrong with the Secret, or "". It contains no value of an option.
    problem: str = ""

    def allows(self, namespace: str, host: str) -> bool:
        """Whether a namespace may use this zone for a host, which must be in one of `domains`."""
        return namespace == _SYSTEM_NAMESPACE or any(
            grant.namespace in (namespace, _ALL_NAMESPACES)
            and (not grant.domain or is_in_domain(host, grant.domain))
            for grant in self.grants
        )


def parse_domain(text: str) -> str:
    """Returns a domain in lower case, without a final dot. Raises: ValueError."""
    domain = text.strip().lower().removesuffix(".")
    # A zone's name may have underscores, as in _acme-challenge.example.org.
    is_invalid = dns_subdomain(domain.replace("_", "x")) or max(map(len, domain.split("."))) > 63
    if is_invalid or domain.rpartition(".")[2].isdigit():
        raise ValueError(f'"{text:.80}" is not a domain, such as example.org')
    return domain


def parse_server(text: str) -> tuple[str, int]:
    """Returns the host and the port of a DNS server, which is HOST, HOST:PORT or [IPV6]:PORT.

    Raises: ValueError.
    """
    found = re.fullmatch(r"(?:\[([0-9a-fA-F:.]+)\]|([A-Za-z0-9._-]{1,253}))(?::([0-9]{1,5}))?", text)
    if found is not None and 0 < int(found[3] or 53) < 65536:
        return found[1] or found[2], int(found[3] or 53)
    if re.fullmatch(r"[0-9a-fA-F]*:[0-9a-fA-F]*:[0-9a-fA-F:.]*", text):
        return text, 53
    raise ValueError(f'"{text:.80}" is not a DNS server, such as ns1.example.org or 192.0.2.1:53')


def _split(text: str) -> list[str]:
    items = text.replace(",", " ").split()
    if len(items) > _LIST_ITEMS_MAX:
        raise ValueError(f"a list has more than {_LIST_ITEMS_MAX} items")
    return items


def _parse_grant(text: str, domains: Iterable[str]) -> Grant:
    namespace, has_domain, domain = text.partition("=")
    if namespace != _ALL_NAMESPACES and (dns_subdomain(namespace) or "." in namespace):
        raise ValueError(f'"{namespace:.80}" is not the name of a namespace')
    if not has_domain:
        return Grant(namespace)
    domain = parse_domain(domain)
    if not any(is_in_domain(domain, each) for each in domains):
        raise ValueError(f"{domain}, the domain of the namespace {namespace}, is outside of the zone")
    return Grant(namespace, domain)


def _parse_seconds(values: Mapping[str, str], key: str, default: int) -> int:
    text = values.get(key, str(default)).removesuffix("s")
    if not re.fullmatch("[0-9]{1,4}", text) or int(text) > _SECONDS_MAX:
        raise ValueError(f"{key} must be from 0 to {_SECONDS_MAX} seconds")
    return int(text)


def _check_options(provider: str, options: Mapping[str, str]) -> None:
    """Raises ValueError if the provider is unknown, or cannot work with these options."""
    if problem := dns_providers.provider_problem(provider):
        raise ValueError(problem)
    known = dns_providers.options_of(provider)
    if unknown := sorted(set(options) - set(known)):
        raise ValueError(f'{provider} has no option "{unknown[0]:.40}": it has {", ".join(known)}')
    if missing := [each for each in dns_providers.REQUIRED_OPTIONS.get(provider, ()) if each not in options]:
        raise ValueError(f"{provider} needs {' and '.join(missing)}")
    if not options:
        raise ValueError(f"{provider} needs credentials: {', '.join(known)}")
    if provider == dns_providers.RFC2136:
        parse_server(options["server"])
        if options.get("tsig-algorithm", TSIG_ALGORITHMS[0]).lower() not in TSIG_ALGORITHMS:
            raise ValueError(f"tsig-algorithm must be one of {', '.join(TSIG_ALGORITHMS)}")
        try:
            base64.b64decode(options["tsig-secret"], validate=True)
        except ValueError:
            raise ValueError("tsig-secret is not in Base64") from None


def read_zone(secret: str, data: Mapping[str, bytes]) -> DnsZone:
    """Parses the data of a zone's Secret.

    After a mistake, the result has a `problem` and the fields that were read before the mistake. The fields
    that say who uses the zone are read first, so that those users are told about the problem.
    """
    values = {}
    unreadable = ""
    for key, value in data.items():
        try:
            if text := decode_text(value).strip():
                values[key] = text
        except Unreadable:
            unreadable = f'the key "{key}" is not text: save it as UTF-8'
    zone = DnsZone(secret, provider=values.get("provider", "").lower())
    try:
        if "zone" not in values:
            raise ValueError('the key "zone" is missing')
        zone = replace(zone, name=parse_domain(values["zone"]))
        # A zone that holds nothing but one name's challenges is for that name.
        domains = _split(values.get("domains", zone.name.removeprefix("_acme-challenge.")))
        zone = replace(zone, domains=tuple(map(parse_domain, domains)))
        grants = [_parse_grant(each, zone.domains) for each in _split(values.get("namespaces", ""))]
        zone = replace(zone, grants=tuple(grants))
        if unreadable:
            raise ValueError(unreadable)
        nameservers = _split(values.get("nameservers", ""))
        if len(nameservers) > _NAMESERVERS_MAX:
            raise ValueError(f"at most {_NAMESERVERS_MAX} name servers can be checked")
        for each in nameservers:
            parse_server(each)
        options = {key: value for key, value in values.items() if key not in SETTINGS}
        _check_options(zone.provider, options)
        delay = 0 if zone.provider == dns_providers.RFC2136 else _ANYCAST_DELAY_SECONDS
        return replace(
            zone,
            nameservers=tuple(nameservers),
            propagation_timeout=_parse_seconds(values, "propagation-timeout", _TIMEOUT_SECONDS),
            propagation_delay=_parse_seconds(values, "propagation-delay", delay),
            options=options,
        )
    except ValueError as error:
        return replace(zone, problem=unreadable or str(error))


def zone_for(zones: Iterable[DnsZone], namespace: str, host: str) -> DnsZone | None:
    """Returns the zone that is responsible for a host. The caller must check that it `allows` the namespace.

    The zone with the longest matching domain is responsible. Among several, one that allows the namespace is
    preferred, and then one to which the domain's challenges are delegated.
    """
    candidates = [
        ((len(domain), zone.allows(namespace, host), not is_in_domain(domain, zone.name), zone.secret), zone)
        for zone in zones
        for domain in zone.domains
        if is_in_domain(host, domain)
    ]
    return max(candidates, key=lambda candidate: candidate[0])[1] if candidates else None


def why_no_dns_challenge(zone: DnsZone | None, namespace: str, host: str) -> str:
    """Returns why a namespace cannot use DNS-01 for a host, or "". `zone` is the result of `zone_for`."""
    if zone is None:
        return (
            "the name is in no DNS zone that an administrator has added with `orchestra certificate dns add`"
        )
    if not zone.allows(namespace, host):
        return (
            f"the namespace {namespace} may not use the DNS zone {zone.name} for this name: an administrator "
            f"can allow it with `orchestra certificate dns allow {zone.name} {namespace}`"
        )
    return ""
