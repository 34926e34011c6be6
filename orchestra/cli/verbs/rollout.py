"""Implements `orchestra rollout` for Deployments, DaemonSets and StatefulSets, like `kubectl rollout`.

Beyond kubectl, `rollout status` also prints the progress of image pulls, and explains why pods cannot be
scheduled or are not ready.
"""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol, cast

from orchestra.aio.waiting import first_of
from orchestra.base.errors import OrchestraError, Reported, UsageError
from orchestra.base.units import NS_PER_SECOND
from orchestra.cli.command import Command
from orchestra.cli.flags import DRY_RUN, FIELD_MANAGER, FILENAME, KUSTOMIZE, OUTPUT, RECURSIVE, SELECTOR, Flag
from orchestra.cli.printing.descriptions import format_description
from orchestra.cli.printing.names import object_name
from orchestra.cli.printing.output import parse_output_format
from orchestra.cli.printing.tabs import align
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.resources.finding import FoundObjects, find, target_of
from orchestra.cli.session import Session
from orchestra.client.revisions import (
    Revision,
    annotations_after_undo,
    find_revision,
    revisions_of,
    running_revision,
)
from orchestra.client.waiting.pulls import PullReporter
from orchestra.client.waiting.unready import unready_reasons
from orchestra.client.waiting.watches import object_changes
from orchestra.objects.codec import to_json
from orchestra.objects.kinds import DEPLOYMENT, ApiObject, Kind, kind_of
from orchestra.objects.printers.containers import describe_template
from orchestra.objects.printers.description import Description
from orchestra.objects.selectors import selector_from
from orchestra.objects.workloads.revisions import CHANGE_CAUSE, RESTARTED_AT
from orchestra.objects.workloads.rollouts import ROLLOUT_KINDS, rollout_status
from orchestra.objects.workloads.scale_to_zero import sleep_text
from orchestra.objects.workloads.templates import bare_template, same_template
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import RevisionedObject


class SchedulingHints(Protocol):
    """Explains why the pods of a workload cannot be scheduled."""

    async def scheduling_hint(self, session: Session, obj: ApiObject) -> list[str]: ...

    async def print_scheduling_hints(self, session: Session, obj: ApiObject, explained: set[str]) -> None:
        """Prints hints until it is cancelled, and adds the scheduler's messages to `explained`."""


async def _find_workloads(
    session: Session, command_name: str, kinds: Sequence[Kind] = ROLLOUT_KINDS
) -> "FoundObjects[RevisionedObject]":
    """Fetches the named workloads. Raises OrchestraError if one is of none of these kinds."""
    if not session.arguments and not session.options.filename:
        raise UsageError("required resource not specified")
    # A TYPE argument without a NAME selects all objects of that kind.
    found = await find(session, need_names=False)
    for obj in found.objects:
        if kind_of(obj) not in kinds:
            raise OrchestraError(
                f"{object_name(obj)}: {command_name} is for {', '.join(kind.plural for kind in kinds)}"
            )
    return cast("FoundObjects[RevisionedObject]", found)


async def _status(hints: SchedulingHints | None, session: Session) -> int:
    found = await _find_workloads(session, "rollout status")
    found.raise_failures()
    if not found.objects:
        raise OrchestraError("no resources found")
    # The workload that is being waited for, which the error after a timeout explains.
    current = found.objects[0]
    # The scheduler's messages that have been explained on stderr: why pods of `current` cannot be scheduled.
    # If there are any, the final error does not explain that again.
    explained: set[str] = set()
    try:
        async with asyncio.timeout(session.options.timeout or None):
            for current in found.objects:
                explained.clear()
                await _follow_rollout(session, current, hints, explained)
    except TimeoutError:
        raise await _error_with_reasons(
            session, current, "timed out waiting for the condition", None if explained else hints
        ) from None
    except _RolloutStuck as error:
        raise await _error_with_reasons(session, current, str(error), None if explained else hints) from None
    return 0


class _RolloutStuck(OrchestraError):
    """The rollout will never complete without a change, for example after its progress deadline."""


async def _error_with_reasons(
    session: Session, obj: "RevisionedObject", message: str, hints: SchedulingHints | None
) -> Reported:
    """Returns an error whose lines are `message`, and then each reason why pods are not ready.

    With `hints`, it adds why pods cannot be scheduled.
    """
    hint = await hints.scheduling_hint(session, obj) if hints else []
    return Reported([f"error: {message}", *await unready_reasons(session.client, obj), *hint])


async def _follow_rollout(
    session: Session, obj: "RevisionedObject", hints: SchedulingHints | None, explained: set[str]
) -> None:
    """Prints the rollout's current status, and with --watch each change until the rollout is complete."""
    status, done = await _print_status(session, obj, last_line="")
    if done or not session.options.watch:
        return
    selector = str(selector_from(obj.spec.selector))
    # Both the progress and the failures of image pulls go to standard error, through `session.warn`.
    pull_progress = PullReporter(show=session.warn, failed=session.warn).watch(
        session.client, obj.metadata.namespace, selector
    )
    hinting = [hints.print_scheduling_hints(session, obj, explained)] if hints else []
    await first_of(_until_complete(session, obj, status), pull_progress, *hinting)


async def _until_complete(session: Session, obj: "RevisionedObject", status: str) -> None:
    async for latest in object_changes(session.client, *target_of(obj)):
        if latest is None:
            raise OrchestraError(f'object has been deleted: {kind_of(obj).resource} "{obj.metadata.name}"')
        status, done = await _print_status(session, latest, status)
        if done:
            return


async def _print_status(session: Session, obj: "RevisionedObject", last_line: str) -> tuple[str, bool]:
    """Prints the status line unless it is `last_line`. Returns it, and whether the rollout is complete."""
    if expected_revision := session.options.revision:
        # `running_revision` returns 0 until the controller has given the new revision a number.
        revision = await running_revision(session.client, obj)
        if revision not in (0, expected_revision):
            raise OrchestraError(
                f"desired revision ({expected_revision}) is different from the running revision ({revision})"
            )
    try:
        line, done = rollout_status(obj)
        sleep_state = sleep_text(obj) if done else ""
        if sleep_state:
            line = f'{kind_of(obj).singular} "{obj.metadata.name}" is {sleep_state}'
    except ValueError as error:
        raise _RolloutStuck(str(error)) from None
    if line != last_line:
        session.print_line(line)
    return line, done


def _history_table(revisions: Sequence[Revision]) -> str:
    """Returns the table of revisions with their change causes."""
    rows = ["REVISION\tCHANGE-CAUSE", *(f"{each.number}\t{each.cause or '<none>'}" for each in revisions)]
    return align("\n".join(rows)) + "\n"


def _describe_template(template: core.PodTemplateSpec, cause: str, now_ns: int) -> str:
    """Describes the pod template of one revision."""
    description = Description(now_ns)
    shown = core.PodTemplateSpec()
    shown.CopyFrom(template)
    if cause:
        shown.metadata.annotations[CHANGE_CAUSE] = cause
    describe_template(description, shown)
    return format_description(description)


async def _history(session: Session) -> int:
    output = parse_output_format(session.options.output)
    found = await _find_workloads(session, "rollout history")
    revision = session.options.revision
    if revision < 0:
        raise UsageError("revision must be a positive integer")
    for obj in found.objects:
        revisions = await revisions_of(session.client, obj)
        if not output.is_table:
            chosen = [find_revision(obj, revisions, revision)] if revision else revisions
            session.write(output.text([each.holder for each in chosen], as_list=not revision))
            continue
        if not revision:
            session.write(f"{object_name(obj)} \n{_history_table(revisions)}\n")
            continue
        requested = find_revision(obj, revisions, revision)
        text = _describe_template(requested.template, requested.cause, session.now_ns())
        session.write(f"{object_name(obj)} with revision #{revision}\n{text}\n")
    found.raise_failures()
    return 0


def _choose_rollback_revision(
    obj: "RevisionedObject", revisions: Sequence[Revision], revision: int
) -> Revision:
    """Returns the revision to roll back to. The number 0 means the one before the current template."""
    if revision:
        return find_revision(obj, revisions, revision)
    # The controller may not have recorded the present template yet.
    is_recorded = bool(revisions) and same_template(revisions[-1].template, obj.spec.template)
    earlier = revisions[:-1] if is_recorded else revisions
    if not earlier:
        raise OrchestraError(f'no rollout history found for {kind_of(obj).singular} "{obj.metadata.name}"')
    return earlier[-1]


def _is_paused(obj: "RevisionedObject") -> bool:
    return isinstance(obj, DEPLOYMENT.message) and obj.spec.paused


async def _undo(session: Session) -> int:
    if session.options.to_revision < 0:
        raise UsageError("revision must be a positive integer")
    changes = ChangePrinter(session)
    found = await _find_workloads(session, "rollout undo")
    for obj in found.objects:
        await _roll_back(session, changes, obj)
    changes.finish()
    found.raise_failures()
    return 0


async def _roll_back(session: Session, changes: ChangePrinter, obj: "RevisionedObject") -> None:
    name = obj.metadata.name
    if _is_paused(obj):
        raise OrchestraError(
            f"you cannot rollback a paused deployment; resume it first with "
            f"'orchestra rollout resume deployment/{name}' and try again"
        )
    old = _choose_rollback_revision(obj, await revisions_of(session.client, obj), session.options.to_revision)
    # A ReplicaSet's template has the label pod-template-hash, which must not get into the Deployment.
    template = bare_template(old.template) if kind_of(obj) is DEPLOYMENT else old.template
    if same_template(template, obj.spec.template):
        changes.report(obj, f"skipped rollback (current template already matches revision {old.number})")
        return
    if changes.is_client_dry_run:
        text = _describe_template(template, cause="", now_ns=session.now_ns())
        session.write(f"{object_name(obj)} {text}")
        return
    annotations = annotations_after_undo(obj, old)
    # By default, `to_json` would write zero values for required fields that are unset.
    template_json = to_json(template, fill_required=False)
    patch = [
        {"op": "test", "path": "/metadata/uid", "value": obj.metadata.uid},
        {"op": "replace", "path": "/spec/template", "value": template_json},
        {"op": "add", "path": "/metadata/annotations", "value": annotations},
    ]
    updated = await session.client.patch(
        *target_of(obj), patch, type="json", dry_run=changes.is_server_dry_run
    )
    changes.report(updated, "rolled back")


def _make_patch_handler(
    verb: str,
    past_tense: str,
    kinds: Sequence[Kind],
    why_refused: "Callable[[RevisionedObject], str]",
    build_patch: Callable[[Session], dict[str, Any]],
) -> Callable[[Session], Coroutine[Any, Any, int]]:
    """Returns the function that runs `rollout pause`, `resume` or `restart`, by patching each workload.

    `why_refused` returns the reason why a workload must not be patched, or "".
    """

    async def run(session: Session) -> int:
        changes = ChangePrinter(session)
        found = await _find_workloads(session, f"rollout {verb}", kinds)
        error_lines = []
        for obj in found.objects:
            reason = why_refused(obj)
            if reason:
                error_lines.append(f'error: {kind_of(obj).resource} "{obj.metadata.name}" {reason}')
                continue
            if changes.is_client_dry_run:
                from orchestra.cli.verbs.patch import patch_locally

                updated = patch_locally(obj, build_patch(session), patch_type="merge")
            else:
                updated = await session.client.patch(
                    *target_of(obj), build_patch(session), dry_run=changes.is_server_dry_run
                )
            changes.report(updated, past_tense)
        changes.finish()
        session.warn_all(error_lines)
        found.raise_failures()
        return 1 if error_lines else 0

    return run


def _restart_patch(session: Session) -> dict[str, Any]:
    now = datetime.fromtimestamp(session.now_ns() // NS_PER_SECOND, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    return {"spec": {"template": {"metadata": {"annotations": {RESTARTED_AT: now}}}}}


_SELECTION_FLAGS = (FILENAME, KUSTOMIZE, RECURSIVE, SELECTOR)
_USAGE = "(TYPE NAME | TYPE/NAME) [options]"
_CHANGE_FLAGS = (*_SELECTION_FLAGS, DRY_RUN, FIELD_MANAGER, OUTPUT)


def command(hints: SchedulingHints | None = None) -> Command:
    return Command(
        "rollout",
        "Manage the rollout of a deployment, a daemon set or a stateful set.",
        "SUBCOMMAND [options]",
        examples="""
        # Wait until it is complete
        orchestra rollout status deploy/web
        # List the revisions, and go back to one
        orchestra rollout history deploy/web
        orchestra rollout undo deploy/web --to-revision=1
        """,
        commands=(
            Command(
                "rollout status",
                "Show the status of a rollout until it is complete.",
                _USAGE,
                (
                    *_SELECTION_FLAGS,
                    Flag(
                        "revision",
                        "Fail if the workload's current revision is not this one. 0 accepts any.",
                        type="int",
                        bits=64,
                    ),
                    Flag("timeout", "How long to watch. 0 means no limit.", type="duration"),
                    Flag("watch", "Watch until the rollout is complete.", "w", type="bool", default=True),
                ),
                "orchestra rollout status deploy/web --timeout=60s",
                partial(_status, hints),
            ),
            Command(
                "rollout history",
                "View the revisions of a workload.",
                _USAGE,
                (
                    *_SELECTION_FLAGS,
                    OUTPUT,
                    Flag("revision", "Show this revision's pod template.", type="int", bits=64),
                ),
                "orchestra rollout history deploy/web --revision=2",
                _history,
            ),
            Command(
                "rollout undo",
                "Go back to an earlier revision.",
                _USAGE,
                (
                    *_CHANGE_FLAGS,
                    Flag(
                        "to-revision",
                        "The revision to go back to. 0 means the previous one.",
                        type="int",
                        bits=64,
                    ),
                ),
                "orchestra rollout undo deploy/web\norchestra rollout undo deploy/web --to-revision=3",
                _undo,
            ),
            Command(
                "rollout pause",
                "Pause a deployment. Later changes of the template are rolled out together at resume.",
                _USAGE,
                _CHANGE_FLAGS,
                "orchestra rollout pause deploy/web",
                _make_patch_handler(
                    "pause",
                    "paused",
                    (DEPLOYMENT,),
                    lambda obj: "is already paused" if _is_paused(obj) else "",
                    lambda _: {"spec": {"paused": True}},
                ),
            ),
            Command(
                "rollout resume",
                "Resume a paused deployment.",
                _USAGE,
                _CHANGE_FLAGS,
                "orchestra rollout resume deploy/web",
                _make_patch_handler(
                    "resume",
                    "resumed",
                    (DEPLOYMENT,),
                    lambda obj: "" if _is_paused(obj) else "is not paused",
                    lambda _: {"spec": {"paused": None}},
                ),
            ),
            Command(
                "rollout restart",
                "Replace all pods by new ones with the same template.",
                _USAGE,
                _CHANGE_FLAGS,
                "orchestra rollout restart deploy/web",
                _make_patch_handler(
                    "restart",
                    "restarted",
                    ROLLOUT_KINDS,
                    lambda obj: (
                        "can't restart paused deployment (run rollout resume first)"
                        if _is_paused(obj)
                        else ""
                    ),
                    _restart_patch,
                ),
            ),
        ),
    )
