"""Implements `orchestra describe`, which prints objects with their related objects and events, like kubectl.

This module fetches the data. Each kind's printer formats it, and also chooses the related objects. A single
object is first tried as a short read.
"""

from collections.abc import Awaitable, Callable, Coroutine, Sequence
from functools import partial
from typing import Any, cast

from orchestra.base.errors import ApiError, NotFound, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import ALL_NAMESPACES, FILENAME, KUSTOMIZE, RECURSIVE, SELECTOR, Flag
from orchestra.cli.printing.descriptions import describe
from orchestra.cli.printing.tables import printer_of
from orchestra.cli.resources.arguments import Selection, select_with_custom_kinds
from orchestra.cli.resources.finding import (
    FoundObjects,
    check_arguments,
    filenames,
    find,
    list_all,
    request_namespace,
)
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

# Returns why a pod, or a pod of a workload, cannot be scheduled.
_SchedulingHint = Callable[[Session, ApiObject], Awaitable[list[str]]]

_WORKLOADS = (DEPLOYMENT, STATEFUL_SET, DAEMON_SET, REPLICA_SET, JOB)


async def _fetch_events(session: Session, obj: ApiObject) -> list[core.Event] | None:
    """Returns the object's events, or None if --show-events=false or the kind's description has none."""
    metadata = obj.metadata
    kind = kind_of(obj)
    if not session.options.show_events or printer_of(kind).describes_events == "never":
        return None
    field_selector = f"involvedObject.name={metadata.name},involvedObject.kind={kind.kind}"
    if kind.namespaced:
        field_selector += f",involvedObject.uid={metadata.uid}"
    try:
        return (await session.client.list(EVENT, metadata.namespace, fields=field_selector)).items
    except ApiError as error:
        session.warn(f"warning: events could not be read: {error}")
        return []


async def _fetch_related(session: Session, obj: ApiObject) -> Sequence[ApiObject]:
    """Lists the other objects that the description shows, such as the pods on a node."""
    # This is one query, a list of queries, or None.
    queries = printer_of(kind_of(obj)).related_queries(obj)
    answers = await session.gather(
        session.client.list(each.kind, each.namespace, labels=each.labels, fields=each.fields)
        for each in (queries if isinstance(queries, list) else [queries])
        if each is not None
    )
    return [item for answer in answers for item in answer.items]


async def _describe_object(session: Session, obj: ApiObject) -> str:
    reads: tuple[Callable[[Session, ApiObject], Coroutine[Any, Any, Any]], ...] = (
        _fetch_events,
        _fetch_related,
    )
    events, related = await session.gather(read(session, obj) for read in reads)
    return describe(obj, related, events, session.now_ns())


def _may_be_unscheduled(obj: ApiObject) -> bool:
    kind = kind_of(obj)
    return not cast("core.Pod", obj).spec.nodeName if kind is POD else kind in _WORKLOADS


async def _add_prefix_matches(session: Session, selection: Selection, found: FoundObjects) -> FoundObjects:
    """Replaces each name that was not found by the objects whose names begin with it, as kubectl does."""
    result = FoundObjects(found.objects)
    for failure in found.failures:
        if not isinstance(failure, NotFound):
            result.failures.append(failure)
            continue
        matches: list[ApiObject] = []
        for kind, name in selection.targets:
            # An error may give the kind in any of these spellings, or omit it.
            if failure.name == name and failure.kind in ("", kind.plural, kind.resource, kind.kind):
                answer = await session.client.list(kind, request_namespace(kind, session.namespace))
                matches += [obj for obj in answer.items if obj.metadata.name.startswith(name)]
        if matches:
            result.objects += matches
        else:
            result.failures.append(failure)
    return result


def _suits_blocking_client(session: Session) -> bool:
    """Whether the arguments name a single object, so that all requests come before the first output.

    With several objects, the command could not start again after some of them were printed.
    """
    kind, *names = session.arguments or [""]
    return not filenames(session) and "," not in kind and (len(names) == 1 or (not names and "/" in kind))


async def _describe(scheduling_hint: _SchedulingHint | None, session: Session) -> int:
    # The selection is empty if files are given with -f.
    selection = (
        Selection() if filenames(session) else await select_with_custom_kinds(session, session.arguments)
    )
    if not filenames(session) and not session.arguments:
        raise UsageError('you must specify the type of resource to describe: see "orchestra api-resources"')
    check_arguments(session, selection, need_names=False)
    if filenames(session) or selection.targets:
        found = await find(session, need_names=False, custom=True)
        found = await _add_prefix_matches(session, selection, found)
    else:
        found = await list_all(session, selection.kinds, session.namespace)
        if not found.objects:
            suffix = f" in {session.settings.namespace} namespace."
            is_namespaced = session.namespace and any(kind.namespaced for kind in selection.kinds)
            session.warn("No resources found" + (suffix if is_namespaced else ""))
    hint = []
    if scheduling_hint and len(found.objects) == 1 and _may_be_unscheduled(found.objects[0]):
        hint = await scheduling_hint(session, found.objects[0])
    has_printed = False
    for obj in found.objects:
        try:
            text = await _describe_object(session, obj)
        except NotFound:
            continue
        session.write(("\n\n" if has_printed else "") + text)
        has_printed = True
    if hint:
        session.warn_all(["", *hint])
    found.raise_failures()
    return 0


def command(scheduling_hint: _SchedulingHint | None = None) -> Command:
    return Command(
        "describe",
        "Show details of a resource, with related resources and events.",
        "(TYPE [NAME_PREFIX] | TYPE/NAME | -f FILE) [options]",
        (
            ALL_NAMESPACES,
            FILENAME,
            KUSTOMIZE,
            RECURSIVE,
            SELECTOR,
            Flag("show-events", "Include the resource's events.", type="bool", default=True),
        ),
        """
        # One pod, one node
        orchestra describe pod web-5d4f8-x2x9p
        orchestra describe node/n1
        # All pods whose name begins with web
        orchestra describe po web
        """,
        partial(_describe, scheduling_hint),
        suits_blocking_client=_suits_blocking_client,
    )
