"""Plans a task on a volume: a move, a restore, a snapshot or a failover.

A task passes through up to three stages. In the last two the volume is on hold, so no pod starts with it.

          copying                    stopping                           installing
move      a draft, while pods run    pods end; the last difference      the copy becomes the data
restore   the snapshot               pods end                           the same; the old data is kept
snapshot  all of it
failover                                                                the replica becomes the data
"""

from dataclasses import replace
from functools import partial
from typing import Final

from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.plans.pods import is_deleting
from orchestra.control.controllers.storage.plans.copies import cleanup, move_groups
from orchestra.control.controllers.storage.plans.copies.model import (
    ARRIVAL_NS,
    Event,
    Run,
    Seen,
    Step,
    Stop,
    Wait,
    Write,
)
from orchestra.objects import names
from orchestra.objects.volumes import DATA_FOLDER, HOLD, PROVIDED
from orchestra.objects.volumes import copies as record
from orchestra.objects.volumes.copies import COPY_FOLDER, REPLICA, Cleanup, Copies, Copy, Task, TaskOutcome
from orchestra.pb import core
from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult

REFUSALS_MAX: Final = 3
TRIES_MAX: Final = 10
# How long a task waits for a lost node: while the pods still run, and while the volume is on hold.
PATIENCE_NS: Final = 600 * NS_PER_SECOND
HELD_PATIENCE_NS: Final = 60 * NS_PER_SECOND


def plan(seen: Seen) -> Step:
    """The next step of the volume's task."""
    copies = seen.copies()
    task = copies.task
    if task is None:
        joined = move_groups.joined(seen)
        return Write(replace(copies, task=joined)) if joined else Wait()
    if task.stage == record.ASKED:
        return _admit(seen, copies, task)
    problem, give_up_ns = _problem(seen, copies, task)
    # Once an install may have begun, there is a way back only if the data is untouched on a connected node.
    is_final = task.stage == record.INSTALLING and (task.node == seen.node or not seen.is_up(seen.node))
    # A user may still cancel such a task if it is stuck, in order to restore a snapshot elsewhere.
    is_stuck = give_up_ns is not None and give_up_ns <= seen.now_ns
    if task.cancelled and (is_stuck or not is_final):
        return give_up(seen, "it was cancelled")
    if not is_final and (why := move_groups.failure(seen, task)):
        return give_up(seen, why)
    if is_stuck and not is_final:
        return give_up(seen, problem)
    if problem != task.problem:
        task.problem = problem
        return Write(copies)
    step = _advance(seen, copies, task)
    return Wait(give_up_ns) if step == Wait() and not is_stuck else step


def _job(task: Task) -> str:
    return f"task/{task.id}"


def _incoming(task: Task) -> str:
    """Returns the folder in which the task prepares the new data.

    A restore has a folder of its own, so that the snapshot's old data is not mistaken for the replica.
    """
    return record.RESTORED_FOLDER if task.verb == record.RESTORE else COPY_FOLDER


def _source(seen: Seen, copies: Copies, task: Task) -> Copy:
    restored = copies.named(task.name) if task.verb == record.RESTORE else None
    return restored or Copy("", seen.node, DATA_FOLDER, seen.time)


def _in_the_way(copies: Copies, task: Task) -> list[Cleanup]:
    """Returns the chores that must run first, because later they would remove the task's new copy."""
    return [chore for chore in copies.chores if chore.node == task.node and task.stage == record.COPYING]


def _problem(seen: Seen, copies: Copies, task: Task) -> tuple[str, int | None]:
    """Returns what blocks the task ("" if nothing does), and the time at which to give the task up."""
    senders = {record.COPYING: _source(seen, copies, task).node}
    if task.verb != record.RESTORE:
        senders[record.STOPPING] = seen.node
    needed = [task.node, senders.get(task.stage, task.node)]
    for node in needed + [
        node for chore in _in_the_way(copies, task) for node in cleanup.needed(seen, chore)
    ]:
        if (lost_ns := seen.lost_ns(node)) is not None:
            patience_ns = PATIENCE_NS if task.stage == record.COPYING else HELD_PATIENCE_NS
            return f'node "{node}" is not connected', lost_ns + patience_ns
    trouble = seen.troubles.get(_job(task)) or seen.troubles.get(cleanup.job_of(task.node))
    if trouble is None:
        return "", None
    is_lasting = trouble.refusals >= REFUSALS_MAX or trouble.tries >= TRIES_MAX
    return trouble.message, seen.now_ns if is_lasting else None


def _refusal(seen: Seen, copies: Copies, task: Task) -> str:
    annotations = seen.volume.metadata.annotations
    exists = copies.named(task.name) is not None
    if task.cancelled:
        return "it was cancelled"
    if task.verb not in (record.MOVE, record.SNAPSHOT, record.RESTORE, record.REMOVE):
        return "the masters know no such task"
    if task.verb in (record.RESTORE, record.REMOVE) and not exists:
        known = ", ".join(each.name for each in copies.all()) or "none"
        return f'there is no snapshot "{task.name}" (the volume has {known})'
    if task.verb == record.REMOVE:
        return ""
    if HOLD in annotations or PROVIDED not in annotations:
        return f"the volume is on hold: {annotations.get(HOLD, 'its node has not made it yet')}"
    if task.verb != record.MOVE and len(copies.snapshots) >= record.SNAPSHOTS_MAX:
        return f"the volume has {len(copies.snapshots)} snapshots: remove some with orchestra volume rm"
    if task.verb == record.SNAPSHOT and (exists or task.name == REPLICA):
        return f'the name "{task.name}" is taken'
    if task.verb == record.SNAPSHOT and names.dns_label(task.name):
        return "a snapshot's name has at most 63 lower-case letters, digits and inner hyphens"
    return _place_refusal(seen, task) or _pod_refusal(seen, task) or move_groups.refusal(seen, task)


def _place_refusal(seen: Seen, task: Task) -> str:
    node = next((each for each in seen.nodes() if each.metadata.name == task.node), None)
    if node is None:
        return f'there is no node "{task.node}"'
    why = seen.why_unfit(node) if task.verb != record.SNAPSHOT and task.node != seen.node else ""
    return why and f'node "{task.node}" {why}'


def _pod_refusal(seen: Seen, task: Task) -> str:
    for pod in () if task.force or task.verb == record.SNAPSHOT else seen.pods:
        is_replaced = any(owner.controller for owner in pod.metadata.ownerReferences)
        if pod.spec.nodeName and not is_replaced and not is_deleting(pod):
            return f'pod "{pod.metadata.name}" has no controller to start it again (use --force to delete it)'
    return ""


def _admit(seen: Seen, copies: Copies, task: Task) -> Step:
    task.node = task.node or seen.node
    if task.verb == record.MOVE and task.node == seen.node:
        return Write(
            replace(copies, task=None, ended=TaskOutcome(task.id, False, f"is on node {task.node} already"))
        )
    lost_ns = seen.lost_ns(task.node)
    exists = any(node.metadata.name == task.node for node in seen.nodes())
    if exists and lost_ns is not None and seen.now_ns < lost_ns + ARRIVAL_NS:
        return Wait(lost_ns + ARRIVAL_NS)
    if why := _refusal(seen, copies, task):
        return give_up(seen, why)
    if task.verb != record.REMOVE:
        task.stage = record.COPYING
        return Write(copies)
    doomed = copies.named(task.name)
    assert doomed is not None
    if doomed is copies.replica:
        copies.replica = None
        copies.replica_node = ""
    else:
        copies.snapshots.remove(doomed)
    copies.chores.append(Cleanup(doomed.node, f"snapshot {doomed.name}", [doomed.folder]))
    return _succeed(copies, task, "SnapshotRemoved", f"no longer has snapshot {task.name}")


def _advance(seen: Seen, copies: Copies, task: Task) -> Step:
    if _in_the_way(copies, task):
        return Wait()
    if task.stage == record.INSTALLING:
        folder = _aside(seen, task).folder
        commands = seen.on(
            task.node, CopyCommand.INSTALL, task=task.id, source=_incoming(task), target=folder
        )
        return seen.when_due(Run(_job(task), [commands], partial(_installed, seen, copies, task)))
    if task.ready == task.stage:
        return Wait() if move_groups.is_ahead(seen, task) else _next_stage(seen, copies, task)
    if task.stage == record.STOPPING:
        # Later pods wait for the hold's end. Deleting those would only make their controller create more.
        if pods := [
            pod
            for pod in seen.pods
            if (pod.metadata.uid in task.pods or pod.status.phase == "Running")
            and not _is_left_behind(seen, task, pod)
        ]:
            running = [pod for pod in pods if not is_deleting(pod)]
            return Stop(running) if running else Wait()
        if task.verb == record.RESTORE:
            return begin_install(copies, task)
    source = _source(seen, copies, task)
    target = _incoming(task)
    if task.verb == record.SNAPSHOT:
        target = seen.snapshot(task.name, task.node, task.id).folder
    elif (task.verb, task.stage) == (record.MOVE, record.COPYING):
        target = ""
    commands = seen.copying(source.node, source.folder, task.node, target)
    return seen.when_due(Run(_job(task), [commands], partial(_copied, seen, copies, task)))


def _is_left_behind(seen: Seen, task: Task, pod: core.Pod) -> bool:
    """Whether a deleted pod is on a lost node that a restore leaves. It cannot reach the restored data."""
    node = pod.spec.nodeName
    return task.verb == record.RESTORE and is_deleting(pod) and node != task.node and not seen.is_up(node)


def _copied(seen: Seen, copies: Copies, task: Task, result: CopyResult) -> Write:
    task.problem = ""
    task.summary = f"checksum {result.checksum[:16]}"
    if task.verb == record.SNAPSHOT:
        made = seen.snapshot(task.name, task.node, task.id)
        copies.snapshots.append(replace(made, size=result.size, checksum=result.checksum))
        return _succeed(copies, task, "SnapshotTaken", f"has snapshot {task.name} on node {task.node}")
    if followers := move_groups.followers(seen, task):
        task.summary += f"; together with {', '.join(each.claim for each in followers)}"
        task.ready = task.stage
        return Write(copies)
    source = _source(seen, copies, task)
    # The replica may be newer than its record.
    if source.name != REPLICA and source.checksum not in ("", result.checksum) and not task.force:
        return give_up(
            seen, "the snapshot's files have changed since it was taken (use --force to take them)"
        )
    return _next_stage(seen, copies, task)


def _next_stage(seen: Seen, copies: Copies, task: Task) -> Write:
    task.ready = ""
    if task.stage == record.STOPPING:
        return begin_install(copies, task)
    # A long copy leaves time for the node to be cordoned, or to fill up.
    if why := _place_refusal(seen, task):
        return give_up(seen, why)
    task.stage = record.STOPPING
    task.pods = [pod.metadata.uid for pod in seen.pods if pod.spec.nodeName]
    return Write(copies)


def begin_install(copies: Copies, task: Task) -> Write:
    """Enters the last stage, which uses up a replica on the task's node."""
    copies.task = task
    task.stage = record.INSTALLING
    task.pods = []
    if copies.replica and copies.replica.node == task.node:
        copies.replica = None
    if copies.replica_node == task.node:
        copies.replica_node = ""
    return Write(copies)


def _aside(seen: Seen, task: Task) -> Copy:
    """Describes the snapshot that keeps any data which the install finds in its way."""
    name = "before-restore" if task.node == seen.node else "found"
    return seen.snapshot(f"{name}-{task.id}", task.node, task.id)


def _installed(seen: Seen, copies: Copies, task: Task, result: CopyResult) -> Write:
    if result.kept:
        copies.snapshots.append(aside := _aside(seen, task))
        task.summary += f"; the data that was there is snapshot {aside.name}"
    if task.verb == record.RESTORE and task.node == seen.node:
        return replace(
            _succeed(copies, task, "VolumeRestored", f"is restored from {task.name}"), new_data=True
        )
    chore = Cleanup(seen.node, f"the data from before the {record.title(task)}")
    if task.verb != record.MOVE:
        chore.keep = seen.snapshot(f"before-{task.verb}-{task.id}", seen.node, task.id)
    elif record.COPY_SECONDS in seen.parameters and not copies.replica and not copies.replica_node:
        chore.keep = Copy(REPLICA, seen.node, COPY_FOLDER, seen.time)
        copies.replica_node = seen.node
    else:
        chore.remove = [DATA_FOLDER]
    copies.chores.append(chore)
    copies.chores.append(Cleanup(task.node, "what was left of earlier copies", [COPY_FOLDER]))
    done = _succeed(copies, task, "VolumeMoved", f"has moved from node {seen.node} to {task.node}")
    return replace(done, node=task.node, new_data=True)


def _succeed(copies: Copies, task: Task, reason: str, message: str) -> Write:
    message += f" ({task.summary})" if task.summary else ""
    copies.task, copies.ended = None, TaskOutcome(task.id, False, message)
    return Write(copies, [Event("Normal", reason, f"The volume {message}")])


def give_up(seen: Seen, why: str) -> Write:
    """Ends the task and the hold. The volume stays where it is."""
    copies = seen.copies()
    task = copies.task
    assert task is not None
    message = f"{record.title(task)} has failed: {why}"
    if task.stage != record.ASKED:
        chore = Cleanup(task.node, f"the unfinished copy of the {record.title(task)}")
        if task.verb == record.SNAPSHOT:
            chore.remove = [seen.snapshot(task.name, task.node, task.id).folder]
        elif not copies.replica or copies.replica.node != task.node:
            chore.remove = [COPY_FOLDER]
        if task.verb == record.RESTORE:
            chore.remove.append(record.RESTORED_FOLDER)
        if task.stage == record.INSTALLING:
            chore.keep = _aside(seen, task)
        if chore not in copies.chores:
            copies.chores.append(chore)
    if task.stage == record.INSTALLING and task.node != seen.node:
        # It is unknown whether the data there is the task's copy or older data, so it is kept.
        kept = seen.snapshot(f"unused-{task.id}", task.node, task.id)
        copies.chores.append(Cleanup(task.node, f"the data of the failed {record.title(task)}", keep=kept))
    copies.task, copies.ended = None, TaskOutcome(task.id, True, f"the {message}")
    return Write(copies, [Event("Warning", "CopyFailed", f"The {message}")])
