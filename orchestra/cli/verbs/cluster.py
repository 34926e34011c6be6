"""Implements `orchestra cluster`, which secures an insecure cluster, and rotates its keys.

An "open" cluster has neither TLS nor authentication. `cluster secure` takes it, while it runs, through the
stages OPEN, PREPARING (the masters get their keys), MOVING (credentials work, but are optional) and SECURE.
The masters do the work, mostly their leader. The commands here only request each step and poll the
SecurityStatus.
"""

import asyncio
import os
import time
from collections.abc import Awaitable, Callable

from orchestra.aio.backoff import Backoff
from orchestra.base.addresses import is_loopback
from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import Flag
from orchestra.cli.printing.tabs import align
from orchestra.cli.session import Session
from orchestra.client.context_writing import save_config
from orchestra.client.contexts import Context, load_config
from orchestra.client.credentials import credentials_of_context
from orchestra.objects.kinds import kind_named
from orchestra.objects.times import format_seconds
from orchestra.pb.access_v1_pb2 import SecurityStatus
from orchestra.pb.trust_v1_pb2 import MOVING, OPEN, PREPARING, SECURE, Credential
from orchestra.security.auth.model import SUPERUSERS, UNSECURED

_STAGE_DESCRIPTIONS = {
    OPEN: "open: anyone who can reach a master may do everything (see orchestra cluster secure)",
    PREPARING: "open: the masters are getting their keys (continue with orchestra cluster secure)",
    MOVING: "open: credentials work, but are not required yet (continue with orchestra cluster secure)",
    SECURE: "secure: every caller needs credentials",
}
# A wait that is shorter than this prints no progress.
_QUIET_SECONDS = 2.0


def _describe_pending(status: SecurityStatus) -> str:
    """Names the masters, objects or nodes that the current step is waiting for."""
    if status.masters_behind:
        return f"masters {', '.join(status.masters_behind)}"
    if status.secrets_behind:
        return f"{status.secrets_behind} {'objects' if status.encrypted else 'Secrets'}"
    return f"nodes {', '.join(status.nodes_behind)}" if status.nodes_behind else "the next step"


async def _wait_for_status(
    session: Session,
    fetch_status: Callable[[], Awaitable[SecurityStatus]],
    is_done: Callable[[SecurityStatus], bool],
    remedy: str,
) -> None:
    """Polls the cluster's status until `is_done` holds, and prints what it is waiting for.

    Raises: OrchestraError after --timeout, with `remedy` in its message.
    """
    started_at = time.monotonic()
    backoff = Backoff(initial_ms=20, limit_ms=1000)
    last_printed = ""
    while True:
        status = await fetch_status()
        if is_done(status):
            return
        pending = _describe_pending(status)
        waited_seconds = time.monotonic() - started_at
        if waited_seconds > session.options.timeout:
            raise OrchestraError(f"timed out waiting for {pending}: {remedy}")
        if waited_seconds > _QUIET_SECONDS and pending != last_printed:
            last_printed = pending
            session.print_line(f"Waiting for {pending}...")
        await asyncio.sleep(backoff.next_ms() / 1000)


async def _secure(session: Session) -> int:
    session.reject_arguments()
    stage = (await session.client.security_status()).stage
    if stage == SECURE:
        session.print_line("The cluster is secure already.")
        return 0
    remedy = "start them with this version of Orchestra, and run this again"
    # Each call of `secure` advances the cluster by a step. With `close=False` it stops at MOVING, where the
    # cluster is still open.
    await _wait_for_status(
        session, lambda: session.client.secure(close=False), lambda status: status.stage >= MOVING, remedy
    )
    session.print_line(
        "The masters now use TLS. Agents are switching to it, and Secrets are being encrypted."
    )
    session.print_line("Pods that call the API need a role, and get their token when they next start.")
    await _ensure_caller_has_credentials(session)
    if session.options.prepare:
        session.print_line(
            "The cluster is still open. Give people and programs their credentials, then run: orchestra "
            "cluster secure"
        )
        return 0
    remedy += "; with --force, nodes that are behind are shut out until they get a join string"
    await _wait_for_status(
        session,
        lambda: session.client.secure(force=session.options.force),
        lambda status: status.stage == SECURE,
        remedy,
    )
    session.print_line(
        "The cluster is secure. While it was open, anyone could get credentials: check that you know these."
    )
    credentials = await session.client.list_credentials()
    for title, credential_type in (("Nodes", Credential.NODE), ("Users", Credential.USER)):
        names = sorted(each.name for each in credentials if each.type == credential_type)
        session.print_line(f"  {title}: {', '.join(names) or '<none>'}")
    tokens = [
        each.id for each in credentials if each.type in (Credential.AGENT_TOKEN, Credential.MASTER_TOKEN)
    ]
    session.print_line(f"  Join tokens: {', '.join(tokens) or '<none>'}")
    session.print_line(
        "A restore of later backups needs the .keys file that `orchestra snapshot save` writes beside them."
    )
    return 0


async def _ensure_caller_has_credentials(session: Session) -> None:
    """Creates an administrator for the caller and saves its token, so that the caller is not locked out."""
    settings = session.settings
    masters_share_a_machine = "," not in settings.server or all(map(is_loopback, settings.server.split(",")))
    # The system user that owns the master needs no credentials on its machine, but would at masters on other
    # machines.
    is_owner = masters_share_a_machine and (await session.client.security_status()).caller_is_local
    # UNSECURED is the identity of a caller without credentials in an open cluster.
    if is_owner or (await session.client.whoami()).name != UNSECURED.name:
        return
    config = load_config()
    user = f"admin-{os.urandom(3).hex()}"
    # If the file cannot be written, fail now, and not after creating a user whose token would be lost.
    save_config(config)
    new_user = await session.client.create_user(user, [SUPERUSERS])
    # The token goes into the first context that names this server, or else into a new context.
    names = (session.options.context, config.current, *config.contexts)
    name = next(
        (each for each in names if config.contexts.get(each, Context()).server == settings.server), user
    )
    context = config.contexts.get(name, Context(settings.server))._replace(
        authorities=new_user.certificate.authorities, token=new_user.token
    )
    save_config(config._replace(current=config.current or name, contexts={**config.contexts, name: context}))
    session.print_line(f'Your credentials, of the user {user}, are in the context "{name}" of {config.path}.')
    # The session's next call reconnects with the new credentials.
    await session.close()
    session.credentials = credentials_of_context(context)


async def _status(session: Session) -> int:
    session.reject_arguments()
    status = await session.client.security_status()
    lines = [f"State:\t{_STAGE_DESCRIPTIONS[status.stage]}"]
    for authority in reversed(status.authorities):
        # Certificates of a retired authority are no longer accepted. The newest authority signs new ones.
        if authority.retired:
            state = "retired"
        elif authority == status.authorities[-1]:
            state = "signs"
        else:
            state = "trusted"
        created = format_seconds(authority.created_seconds)
        lines.append(f"Authority:\t{authority.id[:8]} {state}, made {created}")
    if status.stage >= MOVING:
        exceptions = f", except for {status.secrets_behind}" if status.secrets_behind else ""
        # `secret_keys` counts the encryption keys so far, so it is also the number of the newest key.
        lines.append(f"Secrets:\tencrypted with key {status.secret_keys}{exceptions}")
        if status.encrypted:
            lines.append(f"Also encrypted:\t{', '.join(status.encrypted)}")
    if status.stage != OPEN:
        lines.append(f"Masters behind:\t{', '.join(status.masters_behind) or '<none>'}")
        lines.append(f"Nodes behind:\t{', '.join(status.nodes_behind) or '<none>'}")
    session.write(align("\n".join(lines) + "\n"))
    return 0


async def _print_authorities(session: Session) -> int:
    session.reject_arguments()
    session.write((await session.client.authorities()).decode())
    return 0


async def _rotate_authority(session: Session) -> int:
    session.reject_arguments()
    client = session.client
    if not session.options.finish:
        status = await client.rotate_authority()
        session.print_line(
            f"The authority {status.authorities[-1].id[:8]} signs from now on. Masters and nodes renew their "
            "certificates automatically."
        )
        session.print_line("To retire the old one: orchestra cluster rotate-authority --finish")
        return 0
    if sum(not each.retired for each in (await client.security_status()).authorities) < 2:
        raise OrchestraError(
            "there is no authority to retire: run `orchestra cluster rotate-authority` first"
        )
    if not session.options.force:
        remedy = "add --force if they are switched off: they renew when they come back"
        await _wait_for_status(
            session,
            client.security_status,
            lambda status: not (status.masters_behind or status.nodes_behind),
            remedy,
        )
    await client.rotate_authority(finish=True)
    session.print_line(
        "The old authority is retired. Users run `orchestra config refresh` to stop trusting it."
    )
    return 0


async def _rotate_secret_key(session: Session) -> int:
    session.reject_arguments()
    key_number = (await session.client.rotate_secret_key()).secret_keys
    remedy = "the leader continues in the background: see `orchestra cluster status`"
    await _wait_for_status(
        session, session.client.security_status, lambda status: not status.secrets_behind, remedy
    )
    session.print_line(
        f"All Secrets are encrypted with key {key_number}. Later backups need the new .keys file."
    )
    return 0


async def _encrypt(session: Session) -> int:
    if not session.arguments:
        raise UsageError("name at least one RESOURCE, such as configmaps or widgets.example.com")
    resources = []
    for word in session.arguments:
        # A built-in kind is sent by its full resource name (`cm` becomes `configmaps`), and others as given.
        kind = kind_named(word)
        resources.append(kind.resource if kind else word)
    remedy = "start all masters with this version of Orchestra, and run this again"
    await _wait_for_status(
        session,
        lambda: session.client.encrypt(resources),
        lambda status: not (status.masters_behind or status.secrets_behind),
        remedy,
    )
    session.print_line(
        f"All {', '.join(resources)} are encrypted from now on. Earlier backups have them in plain text."
    )
    return 0


_TIMEOUT = Flag("timeout", "How long to wait for each step.", type="duration", default=60.0)
_FORCE = Flag("force", "Do not wait for nodes that lack the newest certificate authority.", type="bool")
_PREPARE = Flag(
    "prepare", "Stop before credentials become mandatory, so that clients can get theirs first.", type="bool"
)
_FINISH = Flag("finish", "Run the second step, which retires the old certificate authority.", type="bool")

COMMANDS = (
    Command(
        "cluster", "Secure an open (insecure) cluster, and rotate its keys.", "SUBCOMMAND [options]",
        examples="""
        # Turn on TLS and authentication in a cluster that was started without them
        orchestra cluster secure
        """,
        commands=(
            Command("cluster authority", "Print the CA certificates that clients trust, as PEM.", "", (),
                    "orchestra cluster authority", _print_authorities),
            Command("cluster encrypt", "Encrypt more resources at rest, like Secrets. This cannot be undone.",
                    "RESOURCE... [options]", (_TIMEOUT,),
                    "orchestra cluster encrypt configmaps widgets.example.com '*.example.org'", _encrypt),
            Command("cluster rotate-authority", "Replace the cluster's certificate authority, in two steps.",
                    "[--finish] [options]", (_FINISH, _FORCE, _TIMEOUT),
                    "orchestra cluster rotate-authority --finish", _rotate_authority),
            Command("cluster rotate-secret-key", "Encrypt all Secrets with a new key.", "[options]",
                    (_TIMEOUT,), "orchestra cluster rotate-secret-key", _rotate_secret_key),
            Command("cluster secure", "Turn on TLS and authentication in a running open cluster.",
                    "[options]", (_PREPARE, _FORCE, _TIMEOUT), "orchestra cluster secure --prepare", _secure),
            Command("cluster status", "Show whether the cluster is secure, and which machines lack new keys.",
                    "", (), "orchestra cluster status", _status),
        ),
    ),
)  # fmt: skip
