"""`orchestra describe` prints an object, the objects related to it, and its events."""

from collections.abc import Callable, Coroutine, Sequence
from typing import Any, cast

from orchestra.base.errors import ApiError, NotFound, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import ALL_NAMESPACES, FILENAME, RECURSIVE, SELECTOR, Flag
from orchestra.cli.printing.descriptions import describe
from orchestra.cli.printing.tables import printer_of
from orchestra.cli.resources.arguments import Selection, select_served
from orchestra.cli.resources.finding import Found, check_words, filenames, find, list_all, scope
from orchestra.cli.session import Session
from orchestra.objects.kinds import (
    DAEMON_SET,
    DEPLOYMENT,
    EVENT,
    JOB,
    POD,
    REPLICA_SET,
    STATEFUL_SET,
    ApiObject,
    kind_of,
)
from orchestra.pb import core

_WORKLOADS = (DEPLOYMENT, STATEFUL_SET, DAEMON_SET, REPLICA_SET, JOB)


async def _events(session: Session, obj: ApiObject) -> list[core.Event] | None:
    """The object's events, None if they are not wanted."""
    metadata = obj.metadata
    kind = kind_of(obj)
    if not session.options.show_events or printer_of(kind).describes_events == "never":
        return None
    fields = f"involvedObject.name={metadata.name},involvedObject.kind={kind.kind}"
    if kind.namespaced:
        fields += f",involvedObject.uid={metadata.uid}"
    try:
        return (await session.client.list(EVENT, metadata.namespace, fields=fields)).items
    except ApiError as error:
        session.warn(f"warning: events could not be read: {error}")
        return []


async def _related(session: Session, obj: ApiObject) -> Sequence[ApiObject]:
    wanted = printer_of(kind_of(obj)).related(obj)
    answers = await session.gather(
        session.client.list(each.kind, each.namespace, labels=each.labels, fields=each.fields)
        for each in (wanted if isinstance(wanted, list) else [wanted])
        if each is not None
    )
    return [item for answer in answers for item in answer.items]


async def _text(session: Session, obj: ApiObject) -> str:
    reads: tuple[Callable[[Session, ApiObject], Coroutine[Any, Any, Any]], ...] = (_events, _related)
    events, related = await session.gather(read(session, obj) for read in reads)
    return describe(obj, related, events, session.now_ns())


async def _hint(session: Session, obj: ApiObject) -> list[str]:
    """Returns the short form of `why` for a pod without a node, or for a workload that has such a pod."""
    kind = kind_of(obj)
    if cast("core.Pod", obj).spec.nodeName if kind is POD else kind not in _WORKLOADS:
        return []
    from orchestra.cli.why import hints

    if not await hints.unplaced_pods(session, obj):
        return []
    session.need_event_loop()
    return await hints.short_form(session, obj)


async def _by_prefix(session: Session, selection: Selection, found: Found) -> Found:
    """Adds the objects whose names begin with a name that was not found."""
    result = Found(found.objects)
    for failure in found.failures:
        if not isinstance(failure, NotFound):
            result.failures.append(failure)
            continue
        matches: list[ApiObject] = []
        for kind, name in selection.targets:
            if failure.name == name and failure.kind in ("", kind.plural, kind.resource, kind.kind):
                answer = await session.client.list(kind, scope(kind, session.namespace))
                matches += [obj for obj in answer.items if obj.metadata.name.startswith(name)]
        if matches:
            result.objects += matches
        else:
            result.failures.append(failure)
    return result


def _is_short_read(session: Session) -> bool:
    """Whether the line names a single object, so that all reads come before the first output.

    With several objects, a read that fails after some output could not be repeated.
    """
    kind, *names = session.words or [""]
    return not filenames(session) and "," not in kind and (len(names) == 1 or (not names and "/" in kind))


async def _describe(session: Session) -> int:
    selection = Selection() if filenames(session) else await select_served(session, session.words)
    if not filenames(session) and not session.words:
        raise UsageError('you must specify the type of resource to describe: see "orchestra api-resources"')
    check_words(session, selection, need_names=False)
    if filenames(session) or selection.targets:
        found = await find(session, need_names=False, custom=True)
        found = await _by_prefix(session, selection, found)
    else:
        found = await list_all(session, selection.kinds, session.namespace)
        if not found.objects:
            where = f" in {session.settings.namespace} namespace."
            named = session.namespace and any(kind.namespaced for kind in selection.kinds)
            session.warn("No resources found" + (where if named else ""))
    hint = await _hint(session, found.objects[0]) if len(found.objects) == 1 else []
    printed = False
    for obj in found.objects:
        try:
            text = await _text(session, obj)
        except NotFound:
            continue
        session.write(("\n\n" if printed else "") + text)
        printed = True
    session.warn_all(["", *hint] if hint else [])
    found.raise_failures()
    return 0


COMMANDS = (
    Command(
        "describe",
        "Show details of a resource, with related resources and events.",
        "(TYPE [NAME_PREFIX] | TYPE/NAME | -f FILE) [options]",
        (
            ALL_NAMESPACES,
            FILENAME,
            RECURSIVE,
            SELECTOR,
            Flag("show-events", "Include the resource's events.", shape="bool", default=True),
        ),
        """
        # One pod, one node
        orchestra describe pod web-5d4f8-x2x9p
        orchestra describe node/n1
        # All pods whose name begins with web
        orchestra describe po web
        """,
        _describe,
        is_short_read=_is_short_read,
    ),
)
