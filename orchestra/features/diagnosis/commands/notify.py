"""Implements `orchestra notify`. The leader sends the test message, so that it proves the real path."""

import asyncio
import math
import re
import secrets
import sys
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from orchestra.base.errors import NotFound, OrchestraError, UsageError
from orchestra.base.units import NS_PER_SECOND
from orchestra.cli.command import Command
from orchestra.cli.flags import Flag
from orchestra.cli.printing.tables import plain_table
from orchestra.cli.printing.tabs import printable
from orchestra.cli.session import Session
from orchestra.features.diagnosis.model import notifications as settings
from orchestra.features.diagnosis.model.notifications import NAMESPACE, SECRET_PREFIX, Mute
from orchestra.objects.kinds import CONFIG_MAP, SECRET
from orchestra.objects.kinds.registry import Registry
from orchestra.objects.printers.ages import human_duration
from orchestra.objects.problems.problem import NOTIFICATION_SECRET_TYPE
from orchestra.pb import core, meta
from orchestra.pb import insight_v1_pb2 as pb

# Longer than the leader's limit for one attempt.
_TEST_SECONDS: Final = 90
_POLL_SECONDS: Final = 0.2
_NO_DESTINATIONS: Final = "there are no destinations: add one with `orchestra notify add URL`"


async def _statuses(session: Session) -> Sequence[pb.Destination]:
    return await session.client.notification_destinations()


async def _secrets(session: Session) -> dict[str, core.Secret]:
    """Returns the destinations' Secrets by the destinations' names."""
    page = await session.client.list(SECRET, NAMESPACE, fields=f"type={NOTIFICATION_SECRET_TYPE}")
    return {each.metadata.name.removeprefix(SECRET_PREFIX): each for each in page.items}


async def _named_secret(session: Session) -> tuple[str, core.Secret]:
    name = session.single_argument("name")
    found = await _secrets(session)
    if name not in found:
        # The argument is not quoted, because it may be a URL.
        raise OrchestraError(f"no such destination: use {', '.join(found)}" if found else _NO_DESTINATIONS)
    return name, found[name]


def _read_url(session: Session) -> bytes:
    url = session.single_argument("URL") if session.arguments else "-"
    if url != "-":
        return url.encode(errors="replace")
    if not sys.stdin.isatty():
        from orchestra.objects.syntax.encodings import decode_file

        data = sys.stdin.buffer.read(4 * settings.URL_CHARS_MAX)
        return decode_file(data, "standard input").strip().encode()
    import getpass

    try:
        return getpass.getpass("URL: ").encode(errors="replace")
    except EOFError:
        raise UsageError("no URL was entered") from None


def _parse(data: Mapping[str, bytes]) -> settings.Destination:
    try:
        return settings.read_destination(data)
    except ValueError as error:
        raise UsageError(str(error)) from None


async def _save_and_test(session: Session, secret: core.Secret) -> pb.Destination:
    """Stores a Secret with a request for a test, and returns the status after the first attempt."""
    test = secrets.token_hex(8)
    secret.data["test"] = test.encode()
    await (session.client.update if secret.metadata.resourceVersion else session.client.create)(secret)
    try:
        async with asyncio.timeout(_TEST_SECONDS):
            while True:
                for status in await _statuses(session):
                    if status.test == test:
                        return status
                await asyncio.sleep(_POLL_SECONDS)
    except TimeoutError:
        return pb.Destination(failure=f"the leading master has reported no result within {_TEST_SECONDS} s")


async def _set_destination(
    session: Session, name: str, data: Mapping[str, bytes], *, typed_url: bytes, replaces: bool
) -> None:
    await _statuses(session)
    existing = await _secrets(session)
    old = existing.get(name)
    if old is None and len(existing) >= settings.DESTINATIONS_MAX:
        raise OrchestraError(f"a cluster has at most {settings.DESTINATIONS_MAX} destinations")
    if old is not None and not replaces and old.data.get("url") != data["url"]:
        raise OrchestraError(
            f'the destination "{name}" has another URL: replace it with --name={name}, or give a new name'
        )
    metadata = (
        meta.ObjectMeta(namespace=NAMESPACE, name=SECRET_PREFIX + name) if old is None else old.metadata
    )
    status = await _save_and_test(
        session, core.Secret(metadata=metadata, type=NOTIFICATION_SECRET_TYPE, data=data)
    )
    if status.is_invalid:
        # Only the masters have Apprise, which parses the URL.
        if old is None:
            await session.client.delete(SECRET, NAMESPACE, metadata.name)
        else:
            old.metadata.ClearField("resourceVersion")
            await session.client.update(old)
        raise UsageError(status.failure)
    if status.failure:
        hint = settings.escape_hint(typed_url.decode(errors="replace"), status.failure)
        raise OrchestraError(
            f'the destination "{name}" is saved, but its test has failed: {status.failure}{hint}\n'
            f"The cluster keeps using it. To give up: orchestra notify remove {name}"
        )


async def _add(session: Session) -> int:
    options = session.options
    typed_url = _read_url(session)
    data = {"url": typed_url, "after": b"%d" % math.ceil(options.after)}
    if options.title:
        data["title"] = options.title.encode(errors="replace")
    destination = _parse(data)
    data["url"] = destination.url.encode()
    service = destination.service
    name = options.name or ("webhook" if service in ("http", "https") else service)
    if not re.fullmatch(r"[a-z0-9]([a-z0-9-]{0,38}[a-z0-9])?", name) or name == "heartbeat":
        raise UsageError(
            '--name takes up to 40 lower-case letters, digits and dashes, other than "heartbeat"'
        )
    await _set_destination(session, name, data, typed_url=typed_url, replaces=bool(options.name))
    session.print_line(f'destination "{name}" saved, and a test message sent')
    if not any(each.service == "heartbeat" for each in await _statuses(session)):
        session.hint("A dead cluster sends nothing. To hear of that too: orchestra notify heartbeat --help")
    return 0


async def _heartbeat(session: Session) -> int:
    data = {"heartbeat": _read_url(session)}
    _parse(data)
    await _set_destination(session, "heartbeat", data, typed_url=data["heartbeat"], replaces=True)
    session.print_line(
        f"heartbeat saved and sent; the cluster requests its URL every {settings.HEARTBEAT_SECONDS} s"
    )
    return 0


async def _test(session: Session) -> int:
    chosen = dict([await _named_secret(session)]) if session.arguments else await _secrets(session)
    if not chosen:
        raise OrchestraError(_NO_DESTINATIONS)
    invalid = {each.secret: each for each in await _statuses(session) if each.is_invalid}

    async def test(name: str, secret: core.Secret) -> bool:
        status = invalid.get(secret.metadata.name) or await _save_and_test(session, secret)
        session.print_line(f"{name}: failed: {status.failure}" if status.failure else f"{name}: sent")
        return not status.failure

    return 0 if all(await session.gather(test(*each) for each in chosen.items())) else 1


async def _remove(session: Session) -> int:
    name, secret = await _named_secret(session)
    await session.client.delete(SECRET, NAMESPACE, secret.metadata.name)
    session.print_line(f'destination "{name}" removed')
    return 0


def _row(status: pb.Destination, now: int) -> list[str]:
    state = "working" if status.test else "being tested"
    if status.is_invalid:
        state = f"invalid: {status.failure}"
    elif status.failure:
        state = f"failing for {human_duration(max(0, now - int(status.failing_since)))}: {status.failure}"
    after = "-" if status.service in ("", "heartbeat") else human_duration(status.after_seconds)
    return [
        status.secret.removeprefix(SECRET_PREFIX),
        status.service or "-",
        after,
        str(status.waiting),
        state,
    ]


async def _list(session: Session) -> int:
    session.reject_arguments()
    statuses = await _statuses(session)
    config_map = await _mutes_config_map(session)
    now = session.now_ns() // NS_PER_SECOND
    if statuses:
        header = ("NAME", "SERVICE", "AFTER", "WAITING", "STATUS")
        session.write(plain_table(header, sorted(_row(each, now) for each in statuses), headers=True))
    else:
        session.warn("There are no destinations. To add one, see `orchestra notify add --help`.")
    for mute in settings.read_mutes(config_map.data, now):
        session.print_line(printable(_describe_mute(mute, now)))
    return 0


async def _mutes_config_map(session: Session) -> core.ConfigMap:
    try:
        return await session.client.get(CONFIG_MAP, NAMESPACE, settings.MUTES_CONFIG_MAP)
    except NotFound:
        return core.ConfigMap(metadata=meta.ObjectMeta(namespace=NAMESPACE, name=settings.MUTES_CONFIG_MAP))


async def _change_mutes(session: Session, change: Callable[[list[Mute]], list[Mute]]) -> None:
    config_map = await _mutes_config_map(session)
    mutes = change(settings.read_mutes(config_map.data, session.now_ns() / NS_PER_SECOND))
    if len(mutes) > settings.MUTES_MAX:
        raise OrchestraError(
            f"a cluster has at most {settings.MUTES_MAX} mutes: use a pattern such as 'job/*'"
        )
    config_map.data.update(settings.mutes_data(mutes))
    await (session.client.update if config_map.metadata.resourceVersion else session.client.create)(
        config_map
    )


def _mute_scope(session: Session) -> tuple[str, str]:
    """Returns the patterns for the namespace and the problem. A kind may be abbreviated, as in deploy/web."""
    pattern = session.single_argument("problem").lower() if session.arguments else "*"
    namespace = session.settings.namespace if session.settings.is_namespace_explicit else "*"
    if re.fullmatch(r"([0-9.]+[smhd])+", pattern):
        raise UsageError("give the duration with --for, as in --for=48h")
    if not re.fullmatch(r"[a-z0-9*-]{1,63} [a-z0-9*]\S{0,350}", f"{namespace} {pattern}"):
        raise UsageError("name a problem as in node/pi2, or deployment/web -n shop; * matches any text")
    first, slash, rest = pattern.rstrip("/").partition("/")
    kind = next((it for it in Registry().stored() if first in (it.plural, *it.short_names)), None)
    return namespace, f"{first if kind is None else kind.kind.lower()}{slash}{rest}"


def _describe_mute(mute: Mute, now: int) -> str:
    what = "everything" if mute.pattern == "*" else mute.pattern
    where = "" if mute.namespace == "*" else f" in {mute.namespace}"
    how_long = f"for {human_duration(mute.until - now)}" if mute.until else "until it is unmuted"
    return f"{what}{where} is muted {how_long}"


async def _mute(session: Session) -> int:
    scope = _mute_scope(session)
    seconds = math.ceil(getattr(session.options, "for"))
    if seconds <= 0:
        raise UsageError("--for must be positive")
    if session.options.forever and ("for" in session.given_flags or scope == ("*", "*")):
        raise UsageError("--forever needs a problem or a namespace, and does not go with --for")
    problems = (await session.client.summary(problems=200)).problems
    now = session.now_ns() // NS_PER_SECOND
    mute = Mute(*scope, until=0 if session.options.forever else now + seconds)
    await _change_mutes(session, lambda mutes: [*(each for each in mutes if each[:2] != scope), mute])
    session.print_line(_describe_mute(mute, now))
    if session.arguments and not any(mute.matches(each.subject.namespace, each.id) for each in problems):
        session.hint("That matches no current problem. `orchestra status -o json` shows their ids.")
    return 0


async def _unmute(session: Session) -> int:
    scope = _mute_scope(session)

    def remaining(mutes: list[Mute]) -> list[Mute]:
        if scope == ("*", "*"):
            return [each for each in mutes if not each.until and each[:2] != scope]
        if not any(each[:2] == scope for each in mutes):
            raise OrchestraError("there is no such mute: see `orchestra notify list`")
        return [each for each in mutes if each[:2] != scope]

    await _change_mutes(session, remaining)
    session.print_line("unmuted")
    return 0


_SUBCOMMANDS: Final = (
    Command(
        "notify add",
        "Add a destination, and send it a test message. Without a URL, it prompts or reads standard input.",
        "[URL] [options]",
        (
            Flag(
                "name", "The destination's name, by default that of its service. An existing one is replaced."
            ),
            Flag(
                "after",
                "How long a problem must last until it is sent.",
                type="duration",
                default=float(settings.AFTER_SECONDS_DEFAULT),
            ),
            Flag("title", 'The start of each title instead of "Orchestra", to tell clusters apart.'),
        ),
        """
        # ntfy, mail and Telegram
        orchestra notify add ntfys://ntfy.sh/TOPIC
        orchestra notify add 'mailtos://USER:PASSWORD@example.org?smtp=mail.example.org&to=me@example.org'
        orchestra notify add tgram://BOT_TOKEN/CHAT_ID

        # The webhook of Slack or Discord, or your own, which gets JSON
        orchestra notify add https://example.org/hook --after=10m
        """,
        _add,
    ),
    Command(
        "notify heartbeat",
        f"Request a URL every {settings.HEARTBEAT_SECONDS} s, so that a monitor such as Healthchecks "
        "notices a dead cluster.",
        "[URL] [options]",
        examples="orchestra notify heartbeat https://hc-ping.com/UUID",
        run=_heartbeat,
    ),
    Command(
        "notify list",
        "List the destinations, without their URLs, and the mutes.",
        examples="orchestra notify list",
        run=_list,
    ),
    Command(
        "notify test",
        "Send a test message to one destination, or to all.",
        "[NAME] [options]",
        examples="orchestra notify test",
        run=_test,
    ),
    Command(
        "notify remove",
        "Remove a destination or the heartbeat.",
        "NAME [options]",
        examples="orchestra notify remove heartbeat",
        run=_remove,
    ),
    Command(
        "notify mute",
        "Hold back the messages about all problems, or some, for a time.",
        "[TYPE[/NAME]] [options]",
        (
            Flag("for", "How long the mute lasts.", type="duration", default=3600.0),
            Flag("forever", "Exclude the problem or the namespace until it is unmuted.", type="bool"),
        ),
        """
        # One node, and what its absence causes
        orchestra notify mute node/pi2 --for=48h

        # All Jobs of a namespace
        orchestra notify mute job -n ci --forever
        """,
        _mute,
    ),
    Command(
        "notify unmute",
        "End one mute, or all that would expire.",
        "[TYPE[/NAME]] [options]",
        examples="orchestra notify unmute node/pi2",
        run=_unmute,
    ),
)

COMMANDS = (
    Command(
        "notify",
        "Have the cluster send its problems to ntfy, mail, Slack, Telegram or a webhook.",
        "SUBCOMMAND [options]",
        examples="orchestra notify add ntfys://ntfy.sh/TOPIC\norchestra notify mute --for=2h",
        commands=_SUBCOMMANDS,
    ),
)
