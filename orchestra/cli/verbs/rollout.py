"""`orchestra rollout` shows and manages the rollout of deployments, daemon sets and stateful sets."""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, cast

from orchestra.aio.waiting import first_of
from orchestra.base.errors import OrchestraError, Reported, UsageError
from orchestra.base.units import NS_PER_SECOND
from orchestra.cli.command import Command
from orchestra.cli.flags import DRY_RUN, FIELD_MANAGER, FILENAME, OUTPUT, RECURSIVE, SELECTOR, Flag
from orchestra.cli.printing.descriptions import text_of
from orchestra.cli.printing.output import output_of
from orchestra.cli.printing.tabs import align
from orchestra.cli.printing.words import object_name
from orchestra.cli.resources.changes import Changes
from orchestra.cli.resources.finding import Found, find, target_of
from orchestra.cli.session import Session
from orchestra.cli.why import hints
from orchestra.client.revisions import (
    Revision,
    annotations_after_undo,
    numbered,
    revisions_of,
    running_revision,
)
from orchestra.client.waiting.pulls import Pulls
from orchestra.client.waiting.unready import unready_reasons
from orchestra.client.waiting.watches import changes as changes_of
from orchestra.objects.codec import to_json
from orchestra.objects.kinds import DEPLOYMENT, Kind, kind_of
from orchestra.objects.printers.containers import describe_template
from orchestra.objects.printers.description import Description
from orchestra.objects.selectors import selector_from
from orchestra.objects.workloads.revisions import CHANGE_CAUSE, RESTARTED_AT
from orchestra.objects.workloads.rollouts import ROLLED_OUT, rollout_status
from orchestra.objects.workloads.scale_to_zero import sleep_text
from orchestra.objects.workloads.templates import bare_template, same_template
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import RevisionedObject


async def _workloads(
    session: Session, what: str, kinds: Sequence[Kind] = ROLLED_OUT
) -> "Found[RevisionedObject]":
    if not session.words and not session.options.filename:
        raise UsageError("required resource not specified")
    found = await find(session, need_names=False)
    for obj in found.objects:
        if kind_of(obj) not in kinds:
            raise OrchestraError(
                f"{object_name(obj)}: {what} is for {', '.join(kind.plural for kind in kinds)}"
            )
    return cast("Found[RevisionedObject]", found)


async def _status(session: Session) -> int:
    found = await _workloads(session, "rollout status")
    found.raise_failures()
    if not found.objects:
        raise OrchestraError("no resources found")
    waited = found.objects[0]
    explained: set[str] = set()
    try:
        async with asyncio.timeout(session.options.timeout or None):
            for waited in found.objects:
                explained.clear()
                await _follow(session, waited, explained)
    except TimeoutError:
        raise await _with_reasons(
            session, waited, "timed out waiting for the condition", bool(explained)
        ) from None
    except _Stuck as error:
        raise await _with_reasons(session, waited, str(error), bool(explained)) from None
    return 0


class _Stuck(OrchestraError):
    """The rollout will not end by itself."""


async def _with_reasons(
    session: Session, obj: "RevisionedObject", message: str, is_explained: bool
) -> Reported:
    """The error, with the reasons why pods are not ready, and `why`'s short form if that is new."""
    hint = [] if is_explained else await hints.short_form(session, obj)
    return Reported([f"error: {message}", *await unready_reasons(session.client, obj), *hint])


async def _follow(session: Session, obj: "RevisionedObject", explained: set[str]) -> None:
    """Prints each change of the rollout's status until it is complete. Prints the current one in any case."""
    status, done = await _tell(session, obj, "")
    if done or not session.options.watch:
        return
    labels = str(selector_from(obj.spec.selector))
    pulls = Pulls(session.warn, session.warn).watch(session.client, obj.metadata.namespace, labels)
    await first_of(_until_complete(session, obj, status), pulls, hints.follow(session, obj, explained))


async def _until_complete(session: Session, obj: "RevisionedObject", status: str) -> None:
    async for now in changes_of(session.client, *target_of(obj)):
        if now is None:
            raise OrchestraError(f'object has been deleted: {kind_of(obj).resource} "{obj.metadata.name}"')
        status, done = await _tell(session, now, status)
        if done:
            return


async def _tell(session: Session, now: "RevisionedObject", last: str) -> tuple[str, bool]:
    """Prints the rollout's status unless it is `last`. Returns it, and whether the rollout is complete."""
    pinned = session.options.revision
    if pinned and (revision := await running_revision(session.client, now)) not in (0, pinned):
        raise OrchestraError(
            f"desired revision ({pinned}) is different from the running revision ({revision})"
        )
    try:
        line, done = rollout_status(now)
        if done and (state := sleep_text(now)):
            line = f'{kind_of(now).singular} "{now.metadata.name}" is {state}'
    except ValueError as error:
        raise _Stuck(str(error)) from None
    if line != last:
        session.say(line)
    return line, done


def history_text(revisions: Sequence[Revision]) -> str:
    """The table of revisions with their change causes."""
    rows = ["REVISION\tCHANGE-CAUSE", *(f"{each.number}\t{each.cause or '<none>'}" for each in revisions)]
    return align("\n".join(rows)) + "\n"


def template_text(found: core.PodTemplateSpec, cause: str, now_ns: int) -> str:
    """Describes the pod template of one revision."""
    out = Description(now_ns)
    shown = core.PodTemplateSpec()
    shown.CopyFrom(found)
    if cause:
        shown.metadata.annotations[CHANGE_CAUSE] = cause
    describe_template(out, shown)
    return text_of(out)


async def _history(session: Session) -> int:
    output = output_of(session.options.output)
    found = await _workloads(session, "rollout history")
    revision = session.options.revision
    if revision < 0:
        raise UsageError("revision must be a positive integer")
    for obj in found.objects:
        revisions = await revisions_of(session.client, obj)
        if not output.tabular:
            chosen = [numbered(obj, revisions, revision)] if revision else revisions
            session.write(output.text([each.holder for each in chosen], as_list=not revision))
            continue
        if not revision:
            session.write(f"{object_name(obj)} \n{history_text(revisions)}\n")
            continue
        one = numbered(obj, revisions, revision)
        text = template_text(one.template, one.cause, session.now_ns())
        session.write(f"{object_name(obj)} with revision #{revision}\n{text}\n")
    found.raise_failures()
    return 0


def _rollback_to(obj: "RevisionedObject", revisions: Sequence[Revision], revision: int) -> Revision:
    """The revision to roll back to; 0 means the one before the present template."""
    if revision:
        return numbered(obj, revisions, revision)
    # The controller may not have recorded the present template yet.
    recorded = bool(revisions) and same_template(revisions[-1].template, obj.spec.template)
    earlier = revisions[:-1] if recorded else revisions
    if not earlier:
        raise OrchestraError(f'no rollout history found for {kind_of(obj).singular} "{obj.metadata.name}"')
    return earlier[-1]


def _is_paused(obj: "RevisionedObject") -> bool:
    return isinstance(obj, DEPLOYMENT.message) and obj.spec.paused


async def _undo(session: Session) -> int:
    if session.options.to_revision < 0:
        raise UsageError("revision must be a positive integer")
    changes = Changes(session)
    found = await _workloads(session, "rollout undo")
    for obj in found.objects:
        await _undo_one(session, changes, obj)
    changes.finish()
    found.raise_failures()
    return 0


async def _undo_one(session: Session, changes: Changes, obj: "RevisionedObject") -> None:
    name = obj.metadata.name
    if _is_paused(obj):
        raise OrchestraError(
            f"you cannot rollback a paused deployment; resume it first with "
            f"'orchestra rollout resume deployment/{name}' and try again"
        )
    old = _rollback_to(obj, await revisions_of(session.client, obj), session.options.to_revision)
    template = bare_template(old.template) if kind_of(obj) is DEPLOYMENT else old.template
    if same_template(template, obj.spec.template):
        changes.report(obj, f"skipped rollback (current template already matches revision {old.number})")
        return
    if changes.client_only:
        text = template_text(template, "", session.now_ns())
        session.write(f"{object_name(obj)} {text}")
        return
    patch = [
        {"op": "test", "path": "/metadata/uid", "value": obj.metadata.uid},
        {"op": "replace", "path": "/spec/template", "value": to_json(template, fill_required=False)},
        {"op": "add", "path": "/metadata/annotations", "value": annotations_after_undo(obj, old)},
    ]
    answer = await session.client.patch(*target_of(obj), patch, "json", dry_run=changes.server_only)
    changes.report(answer, "rolled back")


def _patching(
    verb: str,
    done: str,
    kinds: Sequence[Kind],
    refusal: "Callable[[RevisionedObject], str]",
    patch: Callable[[Session], object],
) -> Callable[[Session], Coroutine[Any, Any, int]]:
    """The implementation of pause, resume and restart: checks and patches each workload."""

    async def run(session: Session) -> int:
        changes = Changes(session)
        found = await _workloads(session, f"rollout {verb}", kinds)
        failed = []
        for obj in found.objects:
            reason = refusal(obj)
            if reason:
                failed.append(f'error: {kind_of(obj).resource} "{obj.metadata.name}" {reason}')
                continue
            answer = obj
            if not changes.client_only:
                answer = await session.client.patch(
                    *target_of(obj),
                    patch(session),  # type: ignore[arg-type]
                    dry_run=changes.server_only,
                )
            changes.report(answer, done)
        changes.finish()
        session.warn_all(failed)
        found.raise_failures()
        return 1 if failed else 0

    return run


def _restart_patch(session: Session) -> object:
    now = datetime.fromtimestamp(session.now_ns() // NS_PER_SECOND, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    return {"spec": {"template": {"metadata": {"annotations": {RESTARTED_AT: now}}}}}


_SOME = (FILENAME, RECURSIVE, SELECTOR)
_USAGE = "(TYPE NAME | TYPE/NAME) [options]"
_CHANGING = (*_SOME, DRY_RUN, FIELD_MANAGER, OUTPUT)

COMMANDS = (
    Command(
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
                    *_SOME,
                    Flag("revision", "Fail if another revision is rolled out.", shape="int", bits=64),
                    Flag("timeout", "How long to watch; 0: without a limit.", shape="duration"),
                    Flag("watch", "Watch until the rollout is complete.", "w", shape="bool", default=True),
                ),
                "orchestra rollout status deploy/web --timeout=60s",
                _status,
            ),
            Command(
                "rollout history",
                "View the revisions of a workload.",
                _USAGE,
                (
                    *_SOME,
                    OUTPUT,
                    Flag("revision", "Show this revision's pod template.", shape="int", bits=64),
                ),
                "orchestra rollout history deploy/web --revision=2",
                _history,
            ),
            Command(
                "rollout undo",
                "Go back to an earlier revision.",
                _USAGE,
                (*_CHANGING, Flag("to-revision", "The revision; 0: the previous one.", shape="int", bits=64)),
                "orchestra rollout undo deploy/web\norchestra rollout undo deploy/web --to-revision=3",
                _undo,
            ),
            Command(
                "rollout pause",
                "Pause a deployment. Later changes of the template are rolled out together at resume.",
                _USAGE,
                _CHANGING,
                "orchestra rollout pause deploy/web",
                _patching(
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
                _CHANGING,
                "orchestra rollout resume deploy/web",
                _patching(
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
                _CHANGING,
                "orchestra rollout restart deploy/web",
                _patching(
                    "restart",
                    "restarted",
                    ROLLED_OUT,
                    lambda obj: (
                        "can't restart paused deployment (run rollout resume first)"
                        if _is_paused(obj)
                        else ""
                    ),
                    _restart_patch,
                ),
            ),
        ),
    ),
)
