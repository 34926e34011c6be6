"""Implements `orchestra wait`, which works like `kubectl wait`.

It waits until objects have a status condition or a value at a JSONPath, are created, or are deleted. If the
wait for a condition of a pod or a workload times out, it also explains why that pod, or the workload's pods,
are not ready.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, cast

from orchestra.base.errors import OrchestraError, Reported, UsageError
from orchestra.cli.command import Command
from orchestra.cli.errors import format_error
from orchestra.cli.flags import (
    ALL,
    ALL_NAMESPACES,
    FIELD_SELECTOR,
    FILENAME,
    KUSTOMIZE,
    RECURSIVE,
    SELECTOR,
    Flag,
)
from orchestra.cli.printing.names import object_name, typed_name
from orchestra.cli.printing.structured import manifest
from orchestra.cli.resources.arguments import select_with_custom_kinds
from orchestra.cli.resources.finding import (
    FoundObjects,
    filenames,
    find,
    request_namespace,
    targets_in_manifests,
)
from orchestra.cli.session import Session
from orchestra.client.waiting.unready import outcome_of, unready_reasons
from orchestra.client.waiting.watches import wait_until_deleted, watch_object_until
from orchestra.objects.kinds import JOB, ApiObject, Kind, kind_of
from orchestra.objects.kinds.served import ParsedObject
from orchestra.objects.syntax.jsonpath import find as find_path
from orchestra.objects.syntax.jsonpath import format_value, relaxed_path

if TYPE_CHECKING:
    from orchestra.pb import batch

# Returns why a pod, or a pod of a workload, cannot be scheduled.
_SchedulingHint = Callable[[Session, ApiObject], Awaitable[list[str]]]

# If the command waits for more objects than this, a timeout is reported without explanations.
_EXPLAINED_MAX = 10
# How often --for=create lists the objects that match a selector, as in kubectl.
_POLL_SECONDS = 0.5
_WEEK_SECONDS = 7 * 24 * 3600.0


def parse_condition(text: str) -> Callable[[ApiObject], bool]:
    """Parses `condition=Ready[=False]` or `jsonpath={.a}[=b]` from --for into a predicate on objects.

    Raises: UsageError.
    """
    form, _, rest = text.partition("=")
    if form == "condition" and rest:
        name, _, value = rest.partition("=")
        wanted = (value or "true").casefold()

        def has_condition(obj: ApiObject) -> bool:
            if isinstance(obj, ParsedObject):
                return _custom_condition_status(obj, name) == wanted
            found = getattr(getattr(obj, "status", None), "conditions", ())
            if not _is_status_current(obj):
                return False
            return any(c.type.casefold() == name.casefold() and c.status.casefold() == wanted for c in found)

        return has_condition
    if form == "jsonpath" and rest:
        end = rest.rfind("}")
        if not rest.startswith("{") or end < 0 or rest[end + 1 : end + 2] not in ("", "="):
            raise UsageError("jsonpath wait format must be --for=jsonpath='{.status.readyReplicas}'=3")
        parsed_path = relaxed_path(rest[: end + 1])
        has_expected_value = end + 1 < len(rest)
        wanted = rest[end + 2 :]

        def has_value(obj: ApiObject) -> bool:
            found = [format_value(value) for value in find_path(parsed_path, manifest(obj))]
            return wanted in found if has_expected_value else any(found)

        return has_value
    raise UsageError(
        f'unrecognized condition: "{text}" (create, delete, condition=NAME, jsonpath={{PATH}}=VALUE)'
    )


def _custom_condition_status(obj: ParsedObject, name: str) -> str:
    """Returns a condition's status in lower case, or "" if it is missing or is of an older generation."""
    status = obj.content.get("status")
    conditions = status.get("conditions") if isinstance(status, dict) else None
    if not isinstance(conditions, list):
        return ""
    for each in conditions:
        if isinstance(each, dict) and str(each.get("type")).casefold() == name.casefold():
            observed = each.get("observedGeneration", obj.content["status"].get("observedGeneration"))
            is_old = isinstance(observed, int) and observed < obj.metadata.generation
            return "" if is_old else str(each.get("status", "")).casefold()
    return ""


def _is_status_current(obj: ApiObject) -> bool:
    """Whether the status describes the object's latest generation, or has no observedGeneration."""
    status = getattr(obj, "status", None)
    if status is None or not any(f.name == "observedGeneration" for f in status.DESCRIPTOR.fields):
        return True
    if not status.HasField("observedGeneration"):
        return True
    return bool(status.observedGeneration >= obj.metadata.generation)


async def _wait_for_object(session: Session, kind: Kind, namespace: str, name: str, wanted: str) -> str:
    """Waits until one object meets `wanted`, the value of --for. Returns `KIND/NAME condition met`."""
    if wanted == "create":
        obj = await watch_object_until(
            session.client, kind, request_namespace(kind, namespace), name, lambda found: found is not None
        )
        assert obj is not None
        return f"{object_name(obj)} condition met"
    predicate = parse_condition(wanted)

    def is_met(found: ApiObject | None) -> bool:
        if found is None:
            return False
        if predicate(found):
            return True
        if kind is JOB and wanted.startswith("condition="):
            # The conditions of a finished Job are final, so the wait fails at once.
            end_message = outcome_of(cast("batch.Job", found))
            if end_message:
                raise OrchestraError(end_message)
        return False

    await watch_object_until(session.client, kind, request_namespace(kind, namespace), name, is_met)
    return f"{typed_name(kind, name)} condition met"


async def _wait_for_deletion(session: Session, obj: ApiObject) -> str:
    await wait_until_deleted(session.client, obj)
    return f"{object_name(obj)} condition met"


def _effective_timeout_seconds(flag_seconds: float) -> float:
    """Returns the time limit for the value of --timeout."""
    if flag_seconds < 0:
        return _WEEK_SECONDS
    if flag_seconds == 0:
        # In kubectl, 0 means to check only once. This leaves enough time to read the object.
        return 5.0
    return max(flag_seconds, 0.001)


async def _wait(scheduling_hint: _SchedulingHint | None, session: Session) -> int:
    wanted = getattr(session.options, "for")
    if not wanted:
        raise UsageError("--for is required: create, delete, condition=NAME, jsonpath={PATH}=VALUE")
    if wanted not in ("create", "delete"):
        # Reports a syntax error before any request is made.
        parse_condition(wanted)
    timeout_seconds = _effective_timeout_seconds(session.options.timeout)
    found, missing = await _find_targets(session, wanted, timeout_seconds)
    waits = (
        [_wait_for_deletion(session, obj) for obj in found.objects]
        if wanted == "delete"
        else [
            _wait_for_object(session, kind_of(o), o.metadata.namespace, o.metadata.name, wanted)
            for o in found.objects
        ]
    )
    waits += [_wait_for_object(session, kind, namespace, name, wanted) for kind, namespace, name in missing]
    # For each of `waits`: the kind, the name, and the object if it exists already.
    awaited: list[tuple[Kind, str, ApiObject | None]] = [
        (kind_of(obj), obj.metadata.name, obj) for obj in found.objects
    ]
    awaited += [(kind, name, None) for kind, _, name in missing]
    if not waits:
        if wanted == "delete":
            return 0
        raise Reported(["error: no matching resources found"])

    async def wait_and_print(wait: Awaitable[str]) -> None:
        async with asyncio.timeout(timeout_seconds):
            session.print_line(await wait)

    outcomes = await asyncio.gather(*map(wait_and_print, waits), return_exceptions=True)
    lines = []
    for (kind, name, obj), outcome in zip(awaited, outcomes, strict=True):
        if isinstance(outcome, TimeoutError):
            # A custom kind is printed without its group.
            plural = kind.resource if kind.is_built_in else kind.plural
            lines.append(f"error: timed out waiting for the condition on {plural}/{name}")
            if obj is not None and wanted.startswith("condition=") and len(awaited) <= _EXPLAINED_MAX:
                lines += await unready_reasons(session.client, obj)
                if scheduling_hint and len(awaited) == 1:
                    lines += await scheduling_hint(session, obj)
        elif isinstance(outcome, Exception):
            lines += format_error(outcome)
        elif outcome is not None:
            raise outcome
    if lines:
        raise Reported(lines)
    return 0


async def _find_targets(
    session: Session, wanted: str, timeout_seconds: float
) -> tuple[FoundObjects, list[tuple[Kind, str, str]]]:
    """Returns two groups of objects to wait for: those that were fetched, and those known only by name.

    The second group is for --for=create, and has a (kind, namespace, name) for each object. If that flag is
    used with a selector instead of names, this function waits until an object matches.
    """
    if wanted == "create" and session.arguments:
        selection = await select_with_custom_kinds(session, session.arguments)
        if selection.targets:
            return FoundObjects(), [(kind, session.namespace, name) for kind, name in selection.targets]
        return await _poll_until_found(session, timeout_seconds), []
    if wanted == "create" and filenames(session):
        targets, load_errors = await targets_in_manifests(session, custom=True)
        if load_errors:
            raise load_errors[0]
        return FoundObjects(), targets
    found = await find(session, custom=True)
    if wanted == "delete":
        # An object that is gone already is no error.
        found.ignore_missing()
    found.raise_failures()
    return found, []


async def _poll_until_found(session: Session, timeout_seconds: float) -> FoundObjects:
    """Returns the objects that match the selectors, as soon as there are any."""
    try:
        async with asyncio.timeout(timeout_seconds):
            while True:
                found = await find(session, custom=True)
                if found.objects:
                    return found
                await asyncio.sleep(_POLL_SECONDS)
    except TimeoutError:
        raise Reported(["error: timed out waiting for the condition"]) from None


def command(scheduling_hint: _SchedulingHint | None = None) -> Command:
    return Command(
        "wait",
        "Wait until resources have a condition, have a value, exist, or are gone.",
        "(-f FILE | TYPE NAME | TYPE/NAME | TYPE (-l label | --all)) --for=CONDITION [options]",
        (
            ALL,
            ALL_NAMESPACES,
            FIELD_SELECTOR,
            FILENAME,
            Flag(
                "for", "What to wait for: create, delete, condition=NAME[=VALUE], or jsonpath={PATH}[=VALUE]."
            ),
            KUSTOMIZE,
            RECURSIVE,
            SELECTOR,
            Flag(
                "timeout",
                "How long to wait. 0 means 5s, and a negative value means a week.",
                type="duration",
                default=30.0,
            ),
        ),
        """
        orchestra wait pod/web-1 --for=condition=Ready --timeout=60s
        orchestra wait deploy/web --for=jsonpath='{.status.readyReplicas}'=3
        orchestra wait pod -l app=web --for=delete
        """,
        partial(_wait, scheduling_hint),
    )
