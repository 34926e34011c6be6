"""Implements `orchestra login` and `orchestra logout`, with the cluster's OpenID Connect provider.

`login` saves a context in Orchestra's configuration file, and the tokens in that context's "login file" (see
`orchestra/client/logins.py`). It never changes a context that has other credentials, so an administrator
keeps those for the time when the provider is down.
"""

import asyncio
import contextlib
import os
import re
import secrets
from typing import Final

from orchestra.base.addresses import host_and_port, is_loopback
from orchestra.base.errors import NotSupported, OrchestraError, Unauthorized, UsageError
from orchestra.base.system.portability import has_screen
from orchestra.cli.command import Command
from orchestra.cli.flags import Flag
from orchestra.cli.session import Session
from orchestra.client import Client, Credentials
from orchestra.client.context_writing import save_config
from orchestra.client.contexts import Config, Context, load_config, login_path
from orchestra.client.credentials import read_text
from orchestra.client.logins import (
    REFRESH_SECONDS,
    Login,
    SignedOut,
    load_login,
    locked,
    require_safe_channel,
    save_login,
)
from orchestra.features.sign_in.commands import flows
from orchestra.pb.access_v1_pb2 import LoginTokens
from orchestra.security.auth.model import AUTHENTICATED

# Users of Docker may expect this command to log in to a registry.
_REGISTRY_ADVICE: Final = "`orchestra create secret docker-registry` stores the credentials of a registry"
# The deadline of a call in which a master waits for the provider.
_CALL_SECONDS: Final = 30
_GROUPS_SHOWN: Final = 10


def login_client(server: str, authorities: bytes) -> Client:
    """Returns a client for the calls that send a refresh token. Raises: UsageError."""
    require_safe_channel(server, authorities)
    return Client(server, credentials=Credentials(authorities), deadline_seconds=REFRESH_SECONDS)


def _same_cluster(server: str, other: str) -> bool:
    return not set(server.split(",")).isdisjoint(other.split(","))


def _server_of(session: Session) -> str:
    """Returns the masters' comma-separated addresses. Raises: UsageError."""
    if not session.arguments:
        return session.settings.server
    server = session.single_argument("HOST:PORT").removeprefix("https://").removesuffix("/")
    if not re.fullmatch(r"[^/,\s]+:[0-9]+(,[^/,\s]+:[0-9]+)*", server):
        raise UsageError(
            f'"{server}" is not the HOST:PORT of a master. If it is a registry: {_REGISTRY_ADVICE}'
        )
    return server


def _authorities_of(session: Session, config: Config, server: str) -> bytes:
    """Returns the CA certificates of the cluster, or b"" on a master's machine. Raises: UsageError."""
    options = session.options
    if options.pin:
        from orchestra.features.sign_in.commands.pins import authority_of

        return authority_of(options.pin)
    if ca_file := options.certificate_authority or os.environ.get("ORCHESTRA_CA_FILE"):
        return read_text(ca_file).encode()
    for name in _names_by_preference(session, config):
        context = config.contexts[name]
        if context.authorities and _same_cluster(context.server, server):
            return context.authorities
    if all(map(is_loopback, server.split(","))):
        return b""
    raise UsageError(
        f"the first login at {server} needs --pin or --certificate-authority to recognize the cluster: "
        "ask an administrator for the line that `orchestra sign-in status` prints"
    )


def _names_by_preference(session: Session, config: Config) -> list[str]:
    """Returns the names of all contexts, beginning with the one that the command line selects."""
    return sorted(config.contexts, key=lambda name: name != (session.options.context or config.current))


async def _sign_in(session: Session, client: Client) -> LoginTokens:
    """Runs the device flow if it is asked for or this machine has no screen, and otherwise the code flow."""
    options = session.options
    has_chosen = bool(session.given_flags & {"device", "port", "browser"})
    if options.device or not (has_chosen or has_screen()):
        try:
            attempt = await client.begin_login()
        except (NotSupported, Unauthorized):
            # The provider has no device flow, or does not allow it for this client.
            if options.device:
                raise
        else:
            return await flows.sign_in_with_device(session, client, attempt)
    ports = [options.port] if "port" in session.given_flags else flows.DEFAULT_PORTS
    opens_browser = options.browser and has_screen()
    return await flows.sign_in_with_browser(session, client, ports, opens_browser=opens_browser)


def _check_name_is_usable(config: Config, name: str, server: str) -> None:
    context = config.contexts.get(name)
    if context is not None and (context.token or context.key or not _same_cluster(context.server, server)):
        raise OrchestraError(f'the context "{name}" has other credentials or another server: add --name NAME')


def _context_name(session: Session, config: Config, server: str, user: str) -> str:
    """Returns --name, or the name of an earlier login to this cluster, or else an unused USER@HOST."""
    if session.options.name:
        return str(session.options.name)
    for name in _names_by_preference(session, config):
        context = config.contexts[name]
        if context.login_file and _same_cluster(context.server, server):
            return name
    short_user = re.sub(r"[^\w.-]+", "-", user.rpartition("#")[2].partition("@")[0])[:40]
    first = server.partition(",")[0]
    name = f"{short_user}@{'localhost' if first.startswith('unix:') else host_and_port(first)[0]}"
    numbered = (f"{name}-{number}" for number in range(2, len(config.contexts) + 2))
    return next(each for each in (name, *numbered) if each not in config.contexts)


async def _login(session: Session) -> int:
    options = session.options
    if not 0 <= options.port < 65536:
        raise UsageError("--port must be between 0 (any that is free) and 65535")
    server = _server_of(session)
    config = load_config()
    _check_name_is_usable(config, options.name, server)
    trusted = _authorities_of(session, config, server)
    try:
        async with (
            Client(server, credentials=Credentials(trusted), deadline_seconds=_CALL_SECONDS) as client,
            asyncio.timeout(options.timeout or None),
        ):
            tokens = await _sign_in(session, client)
    except TimeoutError:
        raise OrchestraError(f"you have not signed in within {options.timeout:g} s") from None
    except NotSupported as error:
        if options.device:
            raise
        raise OrchestraError(
            f"{error.message}. Without it, `orchestra config import FILE` stores your credentials for a "
            f"cluster, and {_REGISTRY_ADVICE}"
        ) from None
    # This also shows that the API accepts the token.
    async with Client(server, credentials=Credentials(trusted, token=tokens.id_token)) as client:
        authorities = await client.authorities()
    _save(session, server, authorities, tokens)
    return 0


def _save(session: Session, server: str, authorities: bytes, tokens: LoginTokens) -> None:
    """Stores the tokens and their context, and makes that context the current one."""
    # Signing in may have taken minutes, in which another command may have changed the file.
    config = load_config()
    name = _context_name(session, config, server, tokens.user.name)
    before = config.contexts.get(name, Context())
    # A kubeconfig refers to the login file, so a later login keeps its path.
    path = before.login_file or login_path(config.path, f"login{secrets.token_hex(8)}")
    with locked(path):
        save_login(path, Login.from_tokens(tokens))
    namespace = session.options.namespace or before.namespace
    context = Context(server, namespace, authorities, login_file=path)
    save_config(config._replace(current=name, contexts={**config.contexts, name: context}))
    groups = [group for group in tokens.user.groups if group != AUTHENTICATED]
    in_groups = f", in the groups {', '.join(groups[:_GROUPS_SHOWN])}" if groups else ""
    if len(groups) > _GROUPS_SHOWN:
        in_groups += f" and {len(groups) - _GROUPS_SHOWN} more"
    signed_in = f'Signed in as "{tokens.user.name}"{in_groups}.'
    session.print_line("".join(char if char.isprintable() else "?" for char in signed_in))
    session.print_line(f'Context "{name}" is in use.')
    if not before.login_file:
        session.print_line("To use it with kubectl too: orchestra config kubeconfig")
    if config.current not in ("", name):
        session.print_line(
            f"To go back to the earlier context: orchestra config use-context {config.current}"
        )
    if not tokens.refresh_token:
        minutes = max(tokens.expires_in_seconds // 60, 1)
        session.warn(f"The provider has sent no refresh token, so this sign-in lasts only {minutes} min.")
        session.warn(
            "An administrator can allow the cluster's client refresh tokens and the scope offline_access."
        )


async def _logout(session: Session) -> int:
    if session.arguments:
        raise UsageError("logout takes no arguments: choose another context with --context NAME")
    config = load_config()
    name = session.options.context or config.current
    context = config.contexts.get(name, Context())
    path = context.login_file
    if not path:
        raise OrchestraError("the context in use is not from `orchestra login`: see `orchestra config view`")
    refresh_token = ""
    with locked(path), contextlib.suppress(FileNotFoundError):
        # A missing or damaged file has no token to revoke.
        with contextlib.suppress(SignedOut):
            refresh_token = load_login(path).refresh_token
        os.unlink(path)
    session.print_line(f'Signed out of "{name}". To sign in again: orchestra login')
    if refresh_token:
        try:
            async with login_client(session.settings.server, context.authorities) as client:
                await client.logout(refresh_token)
        except OrchestraError as error:
            session.warn(f"warning: the tokens are deleted here, but not revoked at the provider: {error}")
    return 0


COMMANDS = (
    Command(
        "login",
        "Sign in with the cluster's OpenID Connect provider, and save a context for it.",
        "[HOST:PORT[,HOST:PORT...]] [options]",
        (
            Flag(
                "pin",
                "The public key of the cluster's certificate authority, as `orchestra sign-in status` prints "
                "it. The first login needs it, or --certificate-authority.",
            ),
            Flag("name", "The context's name (default: that of the last login there, or USER@HOST)."),
            Flag(
                "device",
                "Confirm a code in a browser on any device. It is the default on a machine without a screen.",
                type="bool",
            ),
            Flag("browser", "Open the provider's page in a browser.", type="bool", default=True),
            Flag(
                "port",
                "The local port to which the browser returns (default: 8000, or else 18000). With 0, any "
                "free one.",
                type="int",
            ),
            Flag("timeout", "How long to wait for you to sign in.", type="duration", default=600.0),
        ),
        """
        # The first time, with the line from `orchestra sign-in status`
        orchestra login cluster.example.com:7070 --pin PIN
        # Later
        orchestra login
        """,
        _login,
    ),
    Command(
        "logout",
        "Delete the tokens of `orchestra login`, and revoke the refresh token. The context stays.",
        "[--context NAME]",
        (),
        "orchestra logout",
        _logout,
    ),
)
