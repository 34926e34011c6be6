"""Implements `orchestra delete`, which works like `kubectl delete`.

It deletes objects by file, name or label, several at a time, and by default waits until they are gone.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from functools import partial

from orchestra.base.errors import ApiError, NotFound, OrchestraError, Reported, UsageError
from orchestra.cli.command import Command
from orchestra.cli.errors import format_error
from orchestra.cli.flags import (
    ALL,
    ALL_NAMESPACES,
    DRY_RUN,
    FIELD_SELECTOR,
    FILENAME,
    KUSTOMIZE,
    OUTPUT,
    RECURSIVE,
    SELECTOR,
    Flag,
)
from orchestra.cli.printing.names import qualified_kind
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.resources.files import ComposeFileGiven, refuse_project
from orchestra.cli.resources.finding import find, request_namespace
from orchestra.cli.session import Session
from orchestra.client.types import Propagation
from orchestra.client.waiting.watches import wait_until_deleted
from orchestra.objects.kinds import CUSTOM_RESOURCE_DEFINITION, ApiObject, kind_of
from orchestra.objects.kinds.served import ParsedObject
from orchestra.pb import core

# The last argument is the grace period.
_DeleteProject = Callable[[Session, ComposeFileGiven, int | None], Awaitable[int]]

_PROPAGATION_BY_CASCADE: dict[str, Propagation] = {
    "background": "Background",
    "foreground": "Foreground",
    "orphan": "Orphan",
    # The values of older kubectl versions.
    "true": "Background",
    "false": "Orphan",
}
_CONCURRENT_REQUESTS_MAX = 16


def _grace_seconds(session: Session) -> int | None:
    """Returns the grace period from the flags, or None to use each object's own.

    Raises: UsageError for flags that contradict each other.
    """
    options = session.options
    if options.now and "grace-period" in session.given_flags:
        raise UsageError("--now and --grace-period cannot be specified together")
    grace_period = 1 if options.now else int(options.grace_period)
    if grace_period == 0 and not options.force:
        # As in kubectl, a grace period of 0 needs --force. Without it, 1 second is used.
        grace_period = 1
    if options.force and grace_period < 0:
        grace_period = 0
    if options.force and grace_period > 0:
        raise UsageError("--force and --grace-period greater than 0 cannot be specified together")
    return grace_period if grace_period >= 0 else None


async def _delete(delete_project: _DeleteProject, session: Session) -> int:
    options = session.options
    printer = ChangePrinter(session)
    cascade = _PROPAGATION_BY_CASCADE.get(options.cascade)
    if cascade is None:
        raise UsageError(
            f'invalid cascade value ({options.cascade}). Must be "background", "foreground", or "orphan"'
        )
    grace_period = _grace_seconds(session)
    # `with_unreadable` includes a named object whose stored data is corrupt, so that it can still be deleted.
    try:
        found = await find(session, with_unreadable=True, custom=True)
    except ComposeFileGiven as given:
        return await delete_project(session, given, grace_period)
    if options.ignore_not_found or options.all:
        found.ignore_missing()
    if not found.objects and not found.failures:
        session.print_line("No resources found")
        return 0
    if options.force and not printer.is_client_dry_run:
        session.warn(
            "Warning: Immediate deletion does not wait for confirmation that the running resource has been "
            "terminated. The resource may continue to run on the cluster indefinitely."
        )
    _warn_about_nodes(session, found.objects)
    request_slots = asyncio.Semaphore(_CONCURRENT_REQUESTS_MAX)

    async def delete_in_order(obj: ApiObject) -> bool:
        """Deletes an object. Returns whether it is gone already, and not just terminating."""
        if kind_of(obj) is CUSTOM_RESOURCE_DEFINITION:
            # The CRD's custom objects go first. Otherwise they would vanish with it, and deleting them would
            # fail. A custom object's `resource` is its CRD's name.
            custom_object_deletions = [
                task
                for each, task in deletions_with_objects
                if isinstance(each, ParsedObject) and each.custom_kind.resource == obj.metadata.name
            ]
            await asyncio.gather(*custom_object_deletions, return_exceptions=True)
        async with request_slots:
            return await _delete_object(session, printer, obj, cascade, grace_period)

    deletions = [asyncio.ensure_future(delete_in_order(obj)) for obj in found.objects]
    deletions_with_objects = list(zip(found.objects, deletions, strict=True))

    async def print_deletions() -> None:
        """Prints each successful deletion, in the order in which the objects were named."""
        for obj, deletion in deletions_with_objects:
            await asyncio.wait((deletion,))
            if deletion.exception() is None:
                _print_deleted(session, printer, obj)

    print_error, *results = await asyncio.gather(print_deletions(), *deletions, return_exceptions=True)
    if isinstance(print_error, BaseException):
        raise print_error
    printer.finish()
    failures = [*found.failures]
    terminating = []
    for obj, result in zip(found.objects, results, strict=True):
        if isinstance(result, NotFound) and (options.ignore_not_found or options.all):
            continue
        if isinstance(result, ApiError):
            failures.append(result)
        elif isinstance(result, BaseException):
            raise result
        elif not result and not printer.is_server_dry_run:
            terminating.append(obj)
    if options.wait and terminating:
        await _wait_until_gone(session, terminating)
    if failures:
        raise Reported([line for failure in failures for line in format_error(failure)])
    return 0


def _warn_about_nodes(session: Session, objects: Iterable[ApiObject]) -> None:
    for obj in objects:
        if isinstance(obj, core.Node):
            from orchestra.objects.pods.readiness import deletion_warning

            if warning := deletion_warning(obj):
                session.warn(f"Warning: {warning}")


async def _delete_object(
    session: Session, printer: ChangePrinter, obj: ApiObject, cascade: Propagation, grace_period: int | None
) -> bool:
    """Sends the deletion of one object. Returns whether there is nothing left to wait for."""
    if printer.is_client_dry_run:
        return True
    kind = kind_of(obj)
    _, is_gone = await session.client.delete(
        kind,
        request_namespace(kind, obj.metadata.namespace),
        obj.metadata.name,
        propagation=cascade,
        grace_seconds=grace_period,
        uid=obj.metadata.uid or None,
        dry_run=printer.is_server_dry_run,
    )
    return is_gone


def _print_deleted(session: Session, printer: ChangePrinter, obj: ApiObject) -> None:
    if session.options.output:
        printer.report(obj, "deleted")
    else:
        force = "force " if session.options.force else ""
        printer.line(f'{qualified_kind(kind_of(obj))} "{obj.metadata.name}" {force}deleted')


async def _wait_until_gone(session: Session, objects: list[ApiObject]) -> None:
    timeout_seconds = session.options.timeout or None
    try:
        async with asyncio.timeout(timeout_seconds):
            await asyncio.gather(*(wait_until_deleted(session.client, obj) for obj in objects))
    except TimeoutError:
        raise OrchestraError(
            "timed out waiting for the condition: deleted objects are still stopping"
        ) from None


def command(delete_project: _DeleteProject = refuse_project) -> Command:
    return Command(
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
                implied_value="background",
                usual_values=tuple(_PROPAGATION_BY_CASCADE),
            ),
            DRY_RUN,
            FIELD_SELECTOR,
            FILENAME,
            Flag(
                "force", "Remove the object at once, without waiting for its processes to end.", type="bool"
            ),
            Flag(
                "grace-period",
                "How many seconds the processes get to stop. If negative, it is the object's own setting.",
                type="int",
                default=-1,
                bits=64,
            ),
            Flag("ignore-not-found", "Succeed if a named object does not exist.", type="bool"),
            Flag("now", "The same as --grace-period=1.", type="bool"),
            OUTPUT,
            KUSTOMIZE,
            RECURSIVE,
            SELECTOR,
            Flag("timeout", "How long to wait. 0 means no limit.", type="duration"),
            Flag("wait", "Wait until the objects are gone.", type="bool", default=True),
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
        partial(_delete, delete_project),
    )
