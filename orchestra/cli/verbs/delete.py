"""`orchestra delete` deletes objects by file, name or label, and waits until they are gone."""

import asyncio

from orchestra.base.errors import ApiError, NotFound, OrchestraError, Reported, UsageError
from orchestra.cli.command import Command
from orchestra.cli.errors import sentences
from orchestra.cli.flags import (
    ALL,
    ALL_NAMESPACES,
    DRY_RUN,
    FIELD_SELECTOR,
    FILENAME,
    OUTPUT,
    RECURSIVE,
    SELECTOR,
    Flag,
)
from orchestra.cli.printing.words import object_name, qualified
from orchestra.cli.resources.changes import Changes
from orchestra.cli.resources.finding import find, scope
from orchestra.cli.session import Session
from orchestra.client.types import Propagation
from orchestra.client.waiting.watches import gone
from orchestra.objects.kinds import CUSTOM_RESOURCE_DEFINITION, ApiObject, kind_of
from orchestra.objects.kinds.served import ParsedObject

_CASCADES: dict[str, Propagation] = {
    "background": "Background",
    "foreground": "Foreground",
    "orphan": "Orphan",
    "true": "Background",
    "false": "Orphan",
}
# Concurrent requests.
_AT_ONCE = 16


def _grace_seconds(session: Session) -> int | None:
    """The grace period that the flags ask for; None: the object's own.

    Raises: UsageError for flags that contradict each other.
    """
    options = session.options
    if options.now and "grace-period" in session.given:
        raise UsageError("--now and --grace-period cannot be specified together")
    grace = 1 if options.now else int(options.grace_period)
    if grace == 0 and not options.force:
        # kubectl's rule: 0 means force, so without --force it becomes the shortest graceful stop.
        grace = 1
    if options.force and grace < 0:
        grace = 0
    if options.force and grace > 0:
        raise UsageError("--force and --grace-period greater than 0 cannot be specified together")
    return grace if grace >= 0 else None


async def _delete(session: Session) -> int:
    options = session.options
    changes = Changes(session)
    cascade = _CASCADES.get(options.cascade)
    if cascade is None:
        raise UsageError(
            f'invalid cascade value ({options.cascade}). Must be "background", "foreground", or "orphan"'
        )
    grace = _grace_seconds(session)
    found = await find(session, with_unreadable=True, custom=True)
    if options.ignore_not_found or options.all:
        found.ignore_missing()
    if not found.objects and not found.failures:
        session.say("No resources found")
        return 0
    if options.force and not changes.client_only:
        session.warn(
            "Warning: Immediate deletion does not wait for confirmation that the running resource has been "
            "terminated. The resource may continue to run on the cluster indefinitely."
        )
    bound = asyncio.Semaphore(_AT_ONCE)

    async def one(obj: ApiObject) -> bool:
        """Deletes an object. Returns whether it is gone already."""
        if kind_of(obj) is CUSTOM_RESOURCE_DEFINITION:
            # Its objects would go with it, and their own deletions would fail.
            own = [
                task
                for each, task in pairs
                if isinstance(each, ParsedObject) and each.custom_kind.resource == obj.metadata.name
            ]
            await asyncio.gather(*own, return_exceptions=True)
        async with bound:
            return await _one(session, changes, obj, cascade, grace)

    deletions = [asyncio.ensure_future(one(obj)) for obj in found.objects]
    pairs = list(zip(found.objects, deletions, strict=True))

    async def report() -> None:
        """Prints the deletions in the order of the line."""
        for obj, deletion in pairs:
            await asyncio.wait((deletion,))
            if deletion.exception() is None:
                _tell(session, changes, obj)

    reported, *answers = await asyncio.gather(report(), *deletions, return_exceptions=True)
    if isinstance(reported, BaseException):
        raise reported
    failures = [*found.failures]
    waited = []
    for obj, answer in zip(found.objects, answers, strict=True):
        if isinstance(answer, NotFound) and (options.ignore_not_found or options.all):
            continue
        if isinstance(answer, ApiError):
            failures.append(answer)
        elif isinstance(answer, BaseException):
            raise answer
        elif not answer and not changes.server_only:
            waited.append(obj)
    if options.wait and waited:
        await _wait(session, waited)
    if failures:
        raise Reported([line for failure in failures for line in sentences(failure)])
    return 0


async def _one(
    session: Session, changes: Changes, obj: ApiObject, cascade: Propagation, grace: int | None
) -> bool:
    if changes.client_only:
        return True
    kind = kind_of(obj)
    _, removed = await session.client.delete(
        kind,
        scope(kind, obj.metadata.namespace),
        obj.metadata.name,
        propagation=cascade,
        grace_seconds=grace,
        uid=obj.metadata.uid or None,
        dry_run=changes.server_only,
    )
    return removed


def _tell(session: Session, changes: Changes, obj: ApiObject) -> None:
    if session.options.output == "name":
        session.say(object_name(obj))
    else:
        force = "force " if session.options.force else ""
        changes.line(f'{qualified(kind_of(obj))} "{obj.metadata.name}" {force}deleted')


async def _wait(session: Session, objects: list[ApiObject]) -> None:
    seconds = session.options.timeout or None
    try:
        async with asyncio.timeout(seconds):
            await asyncio.gather(*(gone(session.client, obj) for obj in objects))
    except TimeoutError:
        raise OrchestraError(
            "timed out waiting for the condition: deleted objects are still stopping"
        ) from None


COMMANDS = (
    Command(
        "delete",
        "Delete resources by file, by name, or by label, and wait until they are gone.",
        "(-f FILE | TYPE NAME... | TYPE/NAME... | TYPE (-l label | --all)) [options]",
        (
            ALL,
            ALL_NAMESPACES,
            Flag(
                "cascade",
                "How to treat dependents: background, foreground or orphan.",
                default="background",
                bare="background",
            ),
            DRY_RUN,
            FIELD_SELECTOR,
            FILENAME,
            Flag(
                "force", "Remove the object at once, without waiting for its processes to end.", shape="bool"
            ),
            Flag(
                "grace-period",
                "Seconds that the processes have to end; negative: the object's own setting.",
                shape="int",
                default=-1,
                bits=64,
            ),
            Flag("ignore-not-found", "Succeed if a named object does not exist.", shape="bool"),
            Flag("now", "The same as --grace-period=1.", shape="bool"),
            OUTPUT,
            RECURSIVE,
            SELECTOR,
            Flag("timeout", "How long to wait; 0: without a limit.", shape="duration"),
            Flag("wait", "Wait until the objects are gone.", shape="bool", default=True),
        ),
        """
        # The objects of a file
        orchestra delete -f web.yaml
        # By name, by label, all of a kind
        orchestra delete deploy/web svc/web
        orchestra delete pods -l app=web
        orchestra delete pods --all
        # At once, without a graceful stop
        orchestra delete pod web-1 --force --grace-period=0
        """,
        _delete,
    ),
)
