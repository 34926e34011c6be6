"""`orchestra cluster` closes an open cluster, and replaces its keys."""

import asyncio
import os
import time
from collections.abc import Awaitable, Callable

from orchestra.aio.backoff import Backoff
from orchestra.base.addresses import is_loopback
from orchestra.base.errors import NotSupported, OrchestraError, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import Flag
from orchestra.cli.printing.tabs import align
from orchestra.cli.session import Session
from orchestra.client.context_writing import save_config
from orchestra.client.contexts import Context, load_config
from orchestra.client.credentials import of_context
from orchestra.objects.kinds import kind_named
from orchestra.objects.times import format_seconds
from orchestra.pb.access_v1_pb2 import SecurityStatus
from orchestra.pb.trust_v1_pb2 import MOVING, OPEN, PREPARING, SECURE, Credential
from orchestra.security.auth.model import SUPERUSERS, UNSECURED

_STAGES = {
    OPEN: "open: everybody who reaches a master may do everything (see orchestra cluster secure)",
    PREPARING: "open: the masters are getting their keys (go on with orchestra cluster secure)",
    MOVING: "open: credentials work, and are not required yet (go on with orchestra cluster secure)",
    SECURE: "secure: every caller needs credentials",
}
# Waits that are shorter go without a word.
_QUIET_SECONDS = 2.0


def _behind(status: SecurityStatus) -> str:
    if status.masters_behind:
        return f"masters {', '.join(status.masters_behind)}"
    if status.secrets_behind:
        return f"{status.secrets_behind} {'objects' if status.encrypted else 'Secrets'}"
    return f"nodes {', '.join(status.nodes_behind)}" if status.nodes_behind else "the next step"


async def _wait(
    session: Session,
    ask: Callable[[], Awaitable[SecurityStatus]],
    is_done: Callable[[SecurityStatus], bool],
    remedy: str,
) -> None:
    """Asks for the cluster's status until `is_done` holds, and says what it is waiting for.

    Raises: OrchestraError after --timeout, with `remedy` in its message.
    """
    began = time.monotonic()
    backoff = Backoff(20, 1000)
    told = ""
    while not is_done(status := await ask()):
        waited = time.monotonic() - began
        if waited > session.options.timeout:
            raise OrchestraError(f"timed out waiting for {_behind(status)}: {remedy}")
        if waited > _QUIET_SECONDS and _behind(status) != told:
            session.say(f"Waiting for {(told := _behind(status))}...")
        await asyncio.sleep(backoff.next_ms() / 1000)


async def _secure(session: Session) -> int:
    session.take_no_words()
    try:
        stage = (await session.client.security_status()).stage
    except NotSupported:
        raise OrchestraError("this master runs 0.3.0: upgrade all masters and agents first") from None
    if stage == SECURE:
        session.say("The cluster is secure already.")
        return 0
    remedy = "start them with this version of Orchestra, and run this again"
    await _wait(
        session, lambda: session.client.secure(close=False), lambda status: status.stage >= MOVING, remedy
    )
    session.say("The masters speak TLS. Agents are moving over, and Secrets are being encrypted.")
    session.say("Pods that call the API need a role, and get their token when they next start.")
    await _keep_access(session)
    if session.options.prepare:
        session.say(
            "The cluster is still open. Give people and programs their credentials, then run: orchestra "
            "cluster secure"
        )
        return 0
    remedy += "; with --force, nodes that are behind are shut out until they get a join string"
    await _wait(
        session,
        lambda: session.client.secure(force=session.options.force),
        lambda status: status.stage == SECURE,
        remedy,
    )
    session.say(
        "The cluster is secure. While it was open, anybody could get credentials: check that you know these."
    )
    found = await session.client.list_credentials()
    for title, types in (("Nodes", (Credential.NODE,)), ("Users", (Credential.USER,))):
        session.say(
            f"  {title}: {', '.join(sorted(each.name for each in found if each.type in types)) or '<none>'}"
        )
    tokens = [each.id for each in found if each.type in (Credential.AGENT_TOKEN, Credential.MASTER_TOKEN)]
    session.say(f"  Join tokens: {', '.join(tokens) or '<none>'}")
    session.say(
        "A restore of later backups needs the .keys file that `orchestra snapshot save` writes beside them."
    )
    return 0


async def _keep_access(session: Session) -> None:
    """Gives the caller credentials, so that closing the cluster does not shut it out."""
    settings = session.settings
    is_one_machine = "," not in settings.server or all(map(is_loopback, settings.server.split(",")))
    is_owner = is_one_machine and (await session.client.security_status()).caller_is_local
    if is_owner or (await session.client.whoami()).name != UNSECURED.name:
        return
    config = load_config()
    user = f"admin-{os.urandom(3).hex()}"
    # Fails before there is a user whose token nobody has.
    save_config(config)
    made = await session.client.create_user(user, [SUPERUSERS])
    names = (session.options.context, config.current, *config.contexts)
    name = next(
        (each for each in names if config.contexts.get(each, Context()).server == settings.server), user
    )
    context = config.contexts.get(name, Context(settings.server))._replace(
        authorities=made.certificate.authorities, token=made.token
    )
    save_config(config._replace(current=config.current or name, contexts={**config.contexts, name: context}))
    session.say(f'Your credentials, of the user {user}, are in the context "{name}" of {config.path}.')
    await session.close()
    session.credentials = of_context(context)


async def _status(session: Session) -> int:
    session.take_no_words()
    status = await session.client.security_status()
    lines = [f"State:\t{_STAGES[status.stage]}"]
    for each in reversed(status.authorities):
        state = "retired" if each.retired else "signs" if each == status.authorities[-1] else "trusted"
        lines.append(f"Authority:\t{each.id[:8]} {state}, made {format_seconds(each.created_seconds)}")
    if status.stage >= MOVING:
        rest = f", except for {status.secrets_behind}" if status.secrets_behind else ""
        lines.append(f"Secrets:\tencrypted with key {status.secret_keys}{rest}")
        lines += [f"Also encrypted:\t{', '.join(status.encrypted)}"] * bool(status.encrypted)
    if status.stage != OPEN:
        lines.append(f"Masters behind:\t{', '.join(status.masters_behind) or '<none>'}")
        lines.append(f"Nodes behind:\t{', '.join(status.nodes_behind) or '<none>'}")
    session.write(align("\n".join(lines) + "\n"))
    return 0


async def _authority(session: Session) -> int:
    session.take_no_words()
    session.write((await session.client.authorities()).decode())
    return 0


async def _rotate_authority(session: Session) -> int:
    session.take_no_words()
    client = session.client
    if not session.options.finish:
        status = await client.rotate_authority()
        session.say(
            f"The authority {status.authorities[-1].id[:8]} signs from now on. Masters and nodes renew by "
            "themselves."
        )
        session.say("To retire the old one: orchestra cluster rotate-authority --finish")
        return 0
    if sum(not each.retired for each in (await client.security_status()).authorities) < 2:
        raise OrchestraError(
            "there is no authority to retire: run `orchestra cluster rotate-authority` first"
        )
    if not session.options.force:
        remedy = "add --force if they are switched off: they renew when they come back"
        await _wait(
            session,
            client.security_status,
            lambda status: not (status.masters_behind or status.nodes_behind),
            remedy,
        )
    await client.rotate_authority(finish=True)
    session.say("The old authority is retired. Users run `orchestra config refresh` to stop trusting it.")
    return 0


async def _rotate_secret_key(session: Session) -> int:
    session.take_no_words()
    number = (await session.client.rotate_secret_key()).secret_keys
    remedy = "the leader goes on by itself: see `orchestra cluster status`"
    await _wait(session, session.client.security_status, lambda status: not status.secrets_behind, remedy)
    session.say(f"All Secrets are encrypted with key {number}. Later backups need the new .keys file.")
    return 0


async def _encrypt(session: Session) -> int:
    if not session.words:
        raise UsageError("name at least one RESOURCE, such as configmaps or widgets.example.com")
    resources = [kind.resource if (kind := kind_named(word)) else word for word in session.words]
    remedy = "start all masters with this version of Orchestra, and run this again"
    await _wait(
        session,
        lambda: session.client.encrypt(resources),
        lambda status: not (status.masters_behind or status.secrets_behind),
        remedy,
    )
    session.say(
        f"All {', '.join(resources)} are encrypted from now on. Earlier backups have them in plain text."
    )
    return 0


_TIMEOUT = Flag("timeout", "How long to wait for each step.", shape="duration", default=60.0)
_FORCE = Flag("force", "Do not wait for nodes that are behind.", shape="bool")
_PREPARE = Flag(
    "prepare", "Stop before the last step, so that clients can get credentials first.", shape="bool"
)
_FINISH = Flag("finish", "The second step: retire the old authority.", shape="bool")

COMMANDS = (
    Command(
        "cluster", "Close an open cluster, and replace its keys.", "SUBCOMMAND [options]",
        examples="""
        # Close a cluster that is open
        orchestra cluster secure
        """,
        commands=(
            Command("cluster authority", "Print the certificates that clients trust, as PEM.", "", (),
                    "orchestra cluster authority", _authority),
            Command("cluster encrypt", "Encrypt further resources like Secrets. This cannot be undone.",
                    "RESOURCE... [options]", (_TIMEOUT,),
                    "orchestra cluster encrypt configmaps widgets.example.com '*.example.org'", _encrypt),
            Command("cluster rotate-authority", "Replace the cluster's authority, in two steps.",
                    "[--finish] [options]", (_FINISH, _FORCE, _TIMEOUT),
                    "orchestra cluster rotate-authority --finish", _rotate_authority),
            Command("cluster rotate-secret-key", "Encrypt all Secrets with a new key.", "[options]",
                    (_TIMEOUT,), "orchestra cluster rotate-secret-key", _rotate_secret_key),
            Command("cluster secure", "Move an open cluster to TLS and credentials while it runs.",
                    "[options]", (_PREPARE, _FORCE, _TIMEOUT), "orchestra cluster secure --prepare", _secure),
            Command("cluster status", "Show whether the cluster is secure, and who lacks its newest keys.",
                    "", (), "orchestra cluster status", _status),
        ),
    ),
)  # fmt: skip
