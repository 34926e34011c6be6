"""Implements `orchestra sign-in`, which sets, removes and checks the cluster's OpenID Connect provider.

The masters store the setting, and contact the provider. They also validate the flags' values, so that other
clients of the API get the same checks.
"""

import contextlib

from orchestra.base.addresses import is_loopback
from orchestra.base.errors import Forbidden, NotFound, OrchestraError, UsageError
from orchestra.base.system.portability import STANDARD_INPUT_PATH, open_to_read
from orchestra.cli.command import Command
from orchestra.cli.daemons.oidc_flags import required_claims
from orchestra.cli.flags import Flag
from orchestra.cli.printing.tabs import align
from orchestra.cli.session import Session
from orchestra.client.credentials import read_text
from orchestra.features.sign_in.commands.checks import fetch_statuses, sign_in_problems
from orchestra.features.sign_in.commands.flows import DEFAULT_PORTS, redirect_uri
from orchestra.features.sign_in.commands.pins import pin_of
from orchestra.features.sign_in.model.dashboard import CALLBACK_PATH, DASHBOARD_KEY, dashboard_url
from orchestra.objects.kinds import INGRESS
from orchestra.pb.access_v1_pb2 import SignInStatus
from orchestra.pb.trust_v1_pb2 import SignInSetting

_SECRET_BYTES_MAX = 16 << 10


def _read_secret(path: str) -> str:
    """Reads the file of --client-secret-file. Raises: OrchestraError."""
    if path == "-":
        with open_to_read(STANDARD_INPUT_PATH) as file:
            text = file.read(_SECRET_BYTES_MAX).decode(errors="replace")
    else:
        text = read_text(path)
    secret = text.strip()
    if not secret or not secret.isprintable():
        raise OrchestraError("--client-secret-file must have only the secret, on one line")
    return secret


async def _enable(session: Session) -> int:
    session.reject_arguments()
    options = session.options
    if not options.issuer or not options.client_id:
        raise UsageError("--issuer and --client-id are required: the provider shows both for its client")
    setting = SignInSetting(
        issuer=options.issuer,
        client_id=options.client_id,
        certificate_authority=read_text(options.ca_file) if options.ca_file else "",
        username_claim=options.username_claim,
        username_prefix=options.username_prefix,
        groups_claim=options.groups_claim,
        groups_prefix=options.groups_prefix,
        required_claims=required_claims(options.required_claim),
        scopes=options.scopes,
        allows_unverified_email=options.allow_unverified_email,
    )
    secret = _read_secret(options.client_secret_file) if options.client_secret_file else ""
    status = await session.client.enable_sign_in(setting, secret, force=options.force)
    session.print_line("Sign-in is enabled on all masters.\n")
    await _describe(session, status)
    if status.providers and status.providers[0].source.startswith("--"):
        session.warn(
            f"warning: master {status.master} has {status.providers[0].source} for this issuer, and uses "
            "that instead of this setting"
        )
    session.print_line("\nA user has no rights until you bind a role, for example:")
    session.print_line(
        f"  orchestra create clusterrolebinding team --clusterrole edit --group {options.groups_prefix}GROUP"
    )
    return 0


async def _disable(session: Session) -> int:
    session.reject_arguments()
    was_stored = (await session.client.sign_in_status(checks=False)).is_stored
    status = await session.client.disable_sign_in()
    if was_stored:
        session.print_line("Sign-in is disabled. Role bindings are unchanged.")
    else:
        session.print_line("`orchestra sign-in enable` has stored no provider.")
    for provider in status.providers:
        session.warn(
            f"warning: master {status.master} still accepts tokens of {provider.issuer}, because of its "
            f"{provider.source}"
        )
    return 0


async def _status(session: Session) -> int:
    session.reject_arguments()
    statuses, silent_masters = await fetch_statuses(session)
    status = next((each for each in statuses if each.providers), None)
    if status is None:
        session.print_line(
            "Sign-in is off. To turn it on: orchestra sign-in enable --issuer URL --client-id ID"
        )
        return 0
    await _describe(session, status)
    session.print_line("")
    problems = sign_in_problems(statuses)
    for problem in problems:
        session.print_line(f"Problem: {problem.cause}\n  To fix it: {problem.remedy}")
    if not problems:
        names = ", ".join(sorted(each.master for each in statuses))
        session.print_line(
            f"No problem found (checked from {names}). Redirect URIs are tested only by a login."
        )
    for master in silent_masters:
        session.warn(f"warning: not checked: {master}")
    return 1 if problems else 0


def _provider_lines(provider: SignInStatus.Provider) -> list[str]:
    client_type = "with a secret" if provider.has_client_secret else "without a secret"
    lines = [
        f"Issuer:\t{provider.issuer}",
        f"Set by:\t{provider.source}",
        f"Client:\t{provider.client_id}, {client_type}",
        f"User name:\t{provider.username}",
        f"Groups:\t{provider.groups or 'none'}",
    ]
    if provider.scopes:
        lines.append(f"Scopes:\t{' '.join(provider.scopes)}")
    if provider.is_reachable:
        lines.append(f"Device flow:\t{'offered' if provider.has_device_flow else 'not offered'}")
    return lines


async def _describe(session: Session, status: SignInStatus) -> None:
    """Prints a master's providers, the redirect URIs to register, and the command with which users log in."""
    providers = status.providers
    for provider in providers:
        session.print_line(align("\n".join(_provider_lines(provider)) + "\n"))
    which = "the provider" if len(providers) == 1 else "the first provider, with which users sign in"
    session.print_line(f"Register these redirect URIs at {which}:")
    for port in DEFAULT_PORTS:
        session.print_line(f"  {redirect_uri(port)}")
    client = session.client
    # Browsers return to the dashboard, if `orchestra dashboard publish` has given it an address.
    with contextlib.suppress(NotFound, Forbidden):
        if url := dashboard_url(await client.get(INGRESS, *DASHBOARD_KEY)):
            session.print_line(f"  {url}{CALLBACK_PATH}")
    server = session.settings.server
    # The addresses at which the administrator reaches the masters may be ones that the masters do not know.
    masters = ",".join(status.masters) if any(map(is_loopback, server.split(","))) else server
    masters = (await client.version()).cluster_address or masters
    session.print_line("\nUsers sign in with this command, which contains no secret:")
    session.print_line(f"  orchestra login {masters} --pin {pin_of(await client.authorities())}")


_ENABLE_FLAGS = (
    Flag("issuer", "The provider's issuer URL, exactly as its tokens have it. It must begin with https://."),
    Flag("client-id", "The ID of the client that you have registered for this cluster."),
    Flag(
        "client-secret-file",
        "A file with the client's secret, or - for standard input. A public client has none.",
    ),
    Flag("ca-file", "The CA certificates that verify the provider's HTTPS (default: the masters' system's)."),
    Flag("username-claim", "The token claim with the user's name.", default="email"),
    Flag(
        "username-prefix",
        'A prefix for user names, or "-" for none (default: none for the claim email, and otherwise the '
        'issuer URL and "#").',
    ),
    Flag(
        "allow-unverified-email",
        "Accept the claim email as a user's name although email_verified is false, as Authentik and Pocket "
        "ID send it. Use this only if users cannot change their own address at the provider.",
        type="bool",
    ),
    Flag("groups-claim", 'The token claim with the user\'s groups, or "" for none.', default="groups"),
    Flag("groups-prefix", "A prefix for group names."),
    Flag(
        "required-claim", "CLAIM=VALUE: a claim that each token must have. It may be repeated.", type="array"
    ),
    Flag(
        "scopes",
        "The scopes to request besides openid (default: email, profile, groups and offline_access, each if "
        "the provider supports it).",
        type="list",
    ),
    Flag("force", "Store the setting without checking that the provider works.", type="bool"),
)

COMMANDS = (
    Command(
        "sign-in",
        "Let users sign in with an OpenID Connect provider, such as Keycloak, Authentik, Dex or Google.",
        "SUBCOMMAND [options]",
        examples="""
        orchestra sign-in enable --issuer https://id.example.com --client-id orchestra
        orchestra sign-in status
        """,
        commands=(
            Command(
                "sign-in enable",
                "Set the provider for all masters, without a restart. It replaces the whole earlier setting.",
                "--issuer URL --client-id ID [options]",
                _ENABLE_FLAGS,
                "orchestra sign-in enable --issuer https://id.example.com --client-id orchestra "
                "--client-secret-file secret.txt",
                _enable,
            ),
            Command(
                "sign-in disable",
                "Remove the provider. Its tokens are refused at once.",
                "",
                (),
                "orchestra sign-in disable",
                _disable,
            ),
            Command(
                "sign-in status",
                "Check the provider from each master, and show the redirect URIs and the command to log in.",
                "",
                (),
                "orchestra sign-in status",
                _status,
            ),
        ),
    ),
)
