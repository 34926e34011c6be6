"""`orchestra wait` waits until objects have a condition or a value, exist, or are gone."""

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, cast

from orchestra.base.errors import OrchestraError, Reported, UsageError
from orchestra.cli.command import Command
from orchestra.cli.errors import sentences
from orchestra.cli.flags import ALL, ALL_NAMESPACES, FIELD_SELECTOR, FILENAME, RECURSIVE, SELECTOR, Flag
from orchestra.cli.printing.structured import manifest
from orchestra.cli.printing.words import object_name, typed_name
from orchestra.cli.resources.arguments import select_served
from orchestra.cli.resources.finding import Found, find, scope
from orchestra.cli.session import Session
from orchestra.client.waiting.unready import outcome_of, unready_reasons
from orchestra.client.waiting.watches import gone, until
from orchestra.objects.kinds import (
    JOB,
    ApiObject,
    Kind,
    kind_of,
)
from orchestra.objects.kinds.served import ParsedObject
from orchestra.objects.syntax.jsonpath import find as find_path
from orchestra.objects.syntax.jsonpath import relaxed_path, show

if TYPE_CHECKING:
    from orchestra.pb import batch

# With more objects, a timeout is reported without the reasons of each.
_EXPLAINED_MAX = 10
_WEEK_SECONDS = 7 * 24 * 3600.0


def holds_of(text: str) -> Callable[[ApiObject], bool]:
    """Parses --for into a test: `condition=Ready[=False]` or `jsonpath={.a}[=b]`.

    Raises: UsageError.
    """
    what, _, rest = text.partition("=")
    if what == "condition" and rest:
        name, _, value = rest.partition("=")
        wanted = (value or "true").casefold()

        def conditioned(obj: ApiObject) -> bool:
            if isinstance(obj, ParsedObject):
                return _status_of(obj, name) == wanted
            found = getattr(getattr(obj, "status", None), "conditions", ())
            if not _observed(obj):
                return False
            return any(c.type.casefold() == name.casefold() and c.status.casefold() == wanted for c in found)

        return conditioned
    if what == "jsonpath" and rest:
        end = rest.rfind("}")
        if not rest.startswith("{") or end < 0 or rest[end + 1 : end + 2] not in ("", "="):
            raise UsageError("jsonpath wait format must be --for=jsonpath='{.status.readyReplicas}'=3")
        steps = relaxed_path(rest[: end + 1])
        wanted = rest[end + 2 :]

        def valued(obj: ApiObject) -> bool:
            found = [show(value) for value in find_path(steps, manifest(obj))]
            return wanted in found if rest[end + 1 :] else any(found)

        return valued
    raise UsageError(
        f'unrecognized condition: "{text}" (create, delete, condition=NAME, jsonpath={{PATH}}=VALUE)'
    )


def _status_of(obj: ParsedObject, name: str) -> str:
    """The status of a condition in small letters; "" if it is missing or belongs to an older generation."""
    status = obj.content.get("status")
    conditions = status.get("conditions") if isinstance(status, dict) else None
    for each in conditions if isinstance(conditions, list) else ():
        if isinstance(each, dict) and str(each.get("type")).casefold() == name.casefold():
            observed = each.get("observedGeneration", obj.content["status"].get("observedGeneration"))
            is_old = isinstance(observed, int) and observed < obj.metadata.generation
            return "" if is_old else str(each.get("status", "")).casefold()
    return ""


def _observed(obj: ApiObject) -> bool:
    """False while the status belongs to an older generation of the object."""
    status = getattr(obj, "status", None)
    if status is None or not any(f.name == "observedGeneration" for f in status.DESCRIPTOR.fields):
        return True
    if not status.HasField("observedGeneration"):
        return True
    return bool(status.observedGeneration >= obj.metadata.generation)


async def _until(session: Session, kind: Kind, namespace: str, name: str, wanted: str) -> str:
    """Waits for one object. Returns the line to print."""
    if wanted == "create":
        obj = await until(session.client, kind, scope(kind, namespace), name, lambda found: found is not None)
        assert obj is not None
        return f"{object_name(obj)} condition met"
    holds = holds_of(wanted)

    def met(found: ApiObject | None) -> bool:
        if found is None or holds(found):
            return found is not None
        # The conditions of a finished Job are final.
        if (
            kind is JOB
            and wanted.startswith("condition=")
            and (outcome := outcome_of(cast("batch.Job", found)))
        ):
            raise OrchestraError(outcome)
        return False

    await until(session.client, kind, scope(kind, namespace), name, met)
    return f"{typed_name(kind, name)} condition met"


async def _gone(session: Session, obj: ApiObject) -> str:
    await gone(session.client, obj)
    return f"{object_name(obj)} condition met"


async def _wait(session: Session) -> int:
    wanted = session.options.__dict__["for"]
    if not wanted:
        raise UsageError("--for is required: create, delete, condition=NAME, jsonpath={PATH}=VALUE")
    if wanted not in ("create", "delete"):
        holds_of(wanted)
    seconds = session.options.timeout
    deadline = _WEEK_SECONDS if seconds < 0 else max(seconds, 0.001 if seconds else 5.0)
    found, missing = await _find(session, wanted)
    waits = (
        [_gone(session, obj) for obj in found.objects]
        if wanted == "delete"
        else [
            _until(session, kind_of(o), o.metadata.namespace, o.metadata.name, wanted) for o in found.objects
        ]
    )
    waits += [_until(session, kind, session.namespace, name, wanted) for kind, name in missing]
    names: list[tuple[Kind, str, ApiObject | None]] = [
        (kind_of(obj), obj.metadata.name, obj) for obj in found.objects
    ]
    names += [(kind, name, None) for kind, name in missing]
    if not waits:
        if wanted == "delete":
            return 0
        raise Reported(["error: no matching resources found"])

    async def one(wait: object) -> None:
        async with asyncio.timeout(deadline):
            session.say(await wait)  # type: ignore[misc]

    answers = await asyncio.gather(*map(one, waits), return_exceptions=True)
    lines = []
    for (kind, name, obj), answer in zip(names, answers, strict=True):
        if isinstance(answer, TimeoutError):
            plural = kind.resource if kind.is_built_in else kind.plural
            lines.append(f"error: timed out waiting for the condition on {plural}/{name}")
            if obj is not None and wanted.startswith("condition=") and len(names) <= _EXPLAINED_MAX:
                from orchestra.cli.why.hints import short_form

                lines += await unready_reasons(session.client, obj)
                lines += await short_form(session, obj) if len(names) == 1 else []
        elif isinstance(answer, Exception):
            lines += sentences(answer)
        elif answer is not None:
            raise answer
    if lines:
        raise Reported(lines)
    return 0


async def _find(session: Session, wanted: str) -> tuple[Found, list[tuple[Kind, str]]]:
    """The objects, and for --for=create the names to wait for instead."""
    if wanted == "create" and session.words:
        selection = await select_served(session, session.words)
        if selection.targets:
            return Found(), list(selection.targets)
    found = await find(session, custom=True)
    if wanted == "delete":
        found.ignore_missing()
    found.raise_failures()
    return found, []


COMMANDS = (
    Command(
        "wait",
        "Wait until resources have a condition, have a value, exist, or are gone.",
        "(-f FILE | TYPE NAME | TYPE/NAME | TYPE (-l label | --all)) --for=CONDITION [options]",
        (
            ALL,
            ALL_NAMESPACES,
            FIELD_SELECTOR,
            FILENAME,
            Flag("for", "create, delete, condition=NAME[=VALUE], or jsonpath={PATH}[=VALUE]."),
            RECURSIVE,
            SELECTOR,
            Flag("timeout", "How long to wait; negative: a week.", shape="duration", default=30.0),
        ),
        """
        orchestra wait pod/web-1 --for=condition=Ready --timeout=60s
        orchestra wait deploy/web --for=jsonpath='{.status.readyReplicas}'=3
        orchestra wait pod -l app=web --for=delete
        """,
        _wait,
    ),
)
