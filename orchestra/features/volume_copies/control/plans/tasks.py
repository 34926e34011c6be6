"""Plans the task in progress on a volume: a move, a restore, a snapshot or a failover.

A user's request has the stage `ASKED`. Once `admit` has accepted it, it passes through up to three stages:

- `COPYING`, while the pods run. A move makes a first, inconsistent copy (a *draft*) on the task's node, and
  a restore copies the snapshot there. A snapshot task consists of this stage only.
- `STOPPING`: the pods are deleted. A move then copies the changes since the draft.
- `INSTALLING`: the copy becomes the volume's data on the task's node. Any data that was there is kept as a
  snapshot. A failover installs the replica, and `failovers` plans what precedes that.

During the last two stages the volume is *on hold*, so that no pod starts with it. A task that removes a
snapshot has none of these stages: `admit` drops the snapshot from the record, and adds a chore that deletes
its files.

`observed.node` has the volume's data now, and `task.node` is where the task puts its copy. A volume's
directory on a node has subfolders: DATA_FOLDER with the live data, COPY_FOLDER with the last complete copy of
it (such as the replica), and those of the snapshots.
"""

from dataclasses import replace
from functools import partial
from typing import Final

from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.plans.pods import is_deleting
from orchestra.features.volume_copies.control.plans import cleanup, move_groups, replicas
from orchestra.features.volume_copies.control.plans.model import (
    RECONNECT_GRACE_NS,
    CopyStep,
    DeletePods,
    RunCopyCommands,
    VolumeEvent,
    VolumeObserved,
    Wait,
    Write,
)
from orchestra.objects import names
from orchestra.objects.volumes import DATA_FOLDER, HOLD, PROVIDED, is_mirrored
from orchestra.objects.volumes import copies as record
from orchestra.objects.volumes.copies import COPY_FOLDER, REPLICA, Cleanup, Copies, Copy, Task, TaskOutcome
from orchestra.objects.workloads.replacements import why_needs_force
from orchestra.pb import core
from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult

# Begins the id of a move that `handovers` has started.
HANDOVER_PREFIX: Final = "drain-"
_RESCUE_WARNING: Final = "files may be missing, because the file system had failed"
# A task fails after this many consecutive errors that an agent has reported.
AGENT_ERRORS_MAX: Final = 3
# It also fails after this many consecutive failures of any kind.
TRIES_MAX: Final = 10
# How long a task waits for a disconnected node: while the pods still run, and while the volume is on hold.
NODE_TIMEOUT_NS: Final = 600 * NS_PER_SECOND
NODE_TIMEOUT_ON_HOLD_NS: Final = 60 * NS_PER_SECOND


def plan(observed: VolumeObserved, copies: Copies) -> CopyStep:
    """Returns the next step of the volume's task. It may change `copies`, which is the volume's record."""
    task = copies.task
    if task is None:
        # If a volume that shares a pod with this one is being moved, this one gets a move too.
        joined = move_groups.task_to_join(observed)
        return Write(replace(copies, task=joined)) if joined else Wait()
    if task.stage == record.ASKED:
        return admit(observed, copies, task)
    problem, give_up_ns = problem_of(observed, copies, task)
    # In the stage INSTALLING, the data on the task's node may have been replaced already. Giving up is then
    # safe only if the volume's old data is on a different node, and that node is connected.
    replaces_data = task.node == observed.node and not task.folder
    is_irreversible = task.stage == record.INSTALLING and (
        replaces_data or not observed.is_connected(observed.node)
    )
    step = supervise(observed, copies, problem, give_up_ns, is_irreversible=is_irreversible)
    step = step or _advance(observed, copies, task)
    may_give_up_later = give_up_ns is not None and give_up_ns > observed.now_ns
    return Wait(give_up_ns) if step == Wait() and may_give_up_later else step


def supervise(
    observed: VolumeObserved, copies: Copies, problem: str, give_up_ns: int | None, *, is_irreversible: bool
) -> CopyStep | None:
    """Gives up a task that is cancelled or stuck, or records a new problem. Returns None if it may go on.

    `problem` and `give_up_ns` are as `problem_of` returns them.
    """
    task = copies.task
    assert task is not None
    # A stuck task can always be cancelled. Otherwise it would block every other task, such as a restore.
    is_stuck = give_up_ns is not None and give_up_ns <= observed.now_ns
    if task.cancelled and (is_stuck or not is_irreversible):
        return give_up(observed, "it was cancelled")
    if not is_irreversible:
        why = move_groups.why_others_failed(observed, task)
        if why:
            return give_up(observed, why)
    if is_stuck and not is_irreversible:
        return give_up(observed, problem)
    if problem != task.problem:
        task.problem = problem
        return Write(copies)
    return None


def failure_key_of(task: Task) -> str:
    """Returns the key under which the failures of a task's commands are counted."""
    return f"task/{task.id}"


def _incoming_folder(task: Task) -> str:
    """Returns the folder in which the task prepares the new data.

    A restore has a folder of its own, so that the snapshot's old data is not mistaken for the replica.
    """
    return record.RESTORED_FOLDER if task.verb == record.RESTORE else COPY_FOLDER


def _source(observed: VolumeObserved, copies: Copies, task: Task) -> Copy:
    """Returns the data that the task copies: the snapshot of a restore, or else the volume's live data."""
    restored = copies.named(task.name) if task.verb == record.RESTORE else None
    return restored or Copy(name="", node=observed.node, folder=DATA_FOLDER, time=observed.wall_seconds)


def _blocking_chores(copies: Copies, task: Task) -> list[Cleanup]:
    """Returns the chores that must run first, because later they would remove the task's new copy."""
    return [chore for chore in copies.chores if chore.node == task.node and task.stage == record.COPYING]


def problem_of(observed: VolumeObserved, copies: Copies, task: Task) -> tuple[str, int | None]:
    """Returns what blocks the task ("" if nothing does), and the time at which to give the task up."""
    # The node that sends data, in each stage that has one.
    senders = {record.COPYING: _source(observed, copies, task).node}
    if task.verb != record.RESTORE:
        senders[record.STOPPING] = observed.node
    nodes = [task.node, senders.get(task.stage, task.node)]
    if task.folder:
        nodes += [each.node for each in copies.all() if each.folder not in task.carried]
    for chore in _blocking_chores(copies, task):
        nodes += cleanup.required_nodes(observed, chore)
    for node in nodes:
        if (lost_ns := observed.lost_since_ns(node)) is not None:
            timeout_ns = NODE_TIMEOUT_NS if task.stage == record.COPYING else NODE_TIMEOUT_ON_HOLD_NS
            return f'node "{node}" {observed.how_lost(node)}', lost_ns + timeout_ns
    # A failure of the chores on the task's node also counts as a problem of the task.
    failures = observed.failures.get(failure_key_of(task)) or observed.failures.get(
        cleanup.failure_key_of(task.node)
    )
    if failures is None:
        return "", None
    is_permanent = failures.agent_errors >= AGENT_ERRORS_MAX or failures.tries >= TRIES_MAX
    return failures.message, observed.now_ns if is_permanent else None


def _why_rejected(observed: VolumeObserved, copies: Copies, task: Task) -> str:
    """Returns why a requested task is rejected, or "" if it may begin."""
    exists = copies.named(task.name) is not None
    if task.cancelled:
        return "it was cancelled"
    if task.verb not in (record.MOVE, record.SNAPSHOT, record.RESTORE, record.REMOVE, record.CONVERT):
        return "the masters know no such task"
    if task.verb in (record.RESTORE, record.REMOVE) and not exists:
        known = ", ".join(each.name for each in copies.all()) or "none"
        return f'there is no snapshot "{task.name}" (the volume has {known})'
    if task.verb == record.REMOVE:
        return ""
    if why := why_held(observed):
        return why
    if task.verb != record.MOVE and len(copies.snapshots) >= record.SNAPSHOTS_MAX:
        return f"the volume has {len(copies.snapshots)} snapshots: remove some with orchestra volume rm"
    if task.verb == record.SNAPSHOT and (exists or task.name == REPLICA):
        return f'the name "{task.name}" is taken'
    if task.verb == record.SNAPSHOT and names.dns_label(task.name):
        # The check has found that the name is not a DNS label.
        return "a snapshot's name has at most 63 lower-case letters, digits and inner hyphens"
    return (
        _why_node_unsuitable(observed, task)
        or why_pods_block(observed, task)
        or move_groups.why_others_cannot_join(observed, task)
    )


def why_held(observed: VolumeObserved) -> str:
    """Returns a message if the volume is on hold or does not exist on its node yet, or ""."""
    annotations = observed.volume.metadata.annotations
    if HOLD in annotations or PROVIDED not in annotations:
        return f"the volume is on hold: {annotations.get(HOLD, 'its node has not made it yet')}"
    return ""


def _why_node_unsuitable(observed: VolumeObserved, task: Task) -> str:
    """Returns why the task's node is unsuitable, or ""."""
    node = next((each for each in observed.nodes() if each.metadata.name == task.node), None)
    if node is None:
        return f'there is no node "{task.node}"'
    why = observed.why_unfit(node) if task.verb != record.SNAPSHOT and task.node != observed.node else ""
    return f'node "{task.node}" {why}' if why else ""


def why_pods_block(observed: VolumeObserved, task: Task) -> str:
    """Returns a message if the task would delete a pod that no controller replaces, or ""."""
    if task.force or task.verb == record.SNAPSHOT:
        return ""
    reasons = (why_needs_force(pod, observed.job_of(pod)) for pod in observed.pods if pod.spec.nodeName)
    return next(filter(None, reasons), "")


def admit(observed: VolumeObserved, copies: Copies, task: Task) -> CopyStep:
    """Accepts or rejects a task in the stage ASKED."""
    task.node = task.node or observed.node
    if task.verb == record.MOVE and task.node == observed.node and not task.folder:
        outcome = TaskOutcome(task.id, failed=False, message=f"is on node {task.node} already")
        return Write(replace(copies, task=None, ended=outcome))
    lost_ns = observed.lost_since_ns(task.node)
    exists = any(node.metadata.name == task.node for node in observed.nodes())
    if exists and lost_ns is not None and observed.now_ns < lost_ns + RECONNECT_GRACE_NS:
        # The node's agent may just be reconnecting.
        return Wait(lost_ns + RECONNECT_GRACE_NS)
    if why := _why_rejected(observed, copies, task):
        return give_up(observed, why)
    if task.verb != record.REMOVE:
        task.stage = record.COPYING
        return Write(copies)
    removed = copies.named(task.name)
    assert removed is not None
    if removed is copies.replica:
        copies.replica = None
        copies.replica_node = ""
    else:
        copies.snapshots.remove(removed)
    copies.chores.append(Cleanup(removed.node, f"snapshot {removed.name}", [removed.folder]))
    return succeed(copies, task, "SnapshotRemoved", f"no longer has snapshot {task.name}")


def _advance(observed: VolumeObserved, copies: Copies, task: Task) -> CopyStep:
    """Returns the next step within the task's current stage."""
    if _blocking_chores(copies, task):
        return Wait()
    if task.stage == record.INSTALLING:
        # INSTALL renames any existing DATA_FOLDER to `target`, and then `source` to DATA_FOLDER.
        folder = _displaced_data_snapshot(observed, task).folder
        verb = CopyCommand.INSTALL_MIRRORED if is_mirrored(observed.volume) else CopyCommand.INSTALL
        commands = observed.command(
            task.node, verb, task=task.id, source=_incoming_folder(task), target=folder
        )
        return observed.run_or_wait(
            RunCopyCommands(
                failure_key_of(task), [commands], partial(_record_install, observed, copies, task)
            )
        )
    if task.ready == task.stage:
        # Volumes that move together enter each stage together, so wait while this one is ahead of the others.
        return Wait() if move_groups.is_ahead(observed, task) else next_stage(observed, copies, task)
    if step := stop_pods(observed, task):
        return step
    if (task.verb, task.stage) == (record.RESTORE, record.STOPPING):
        return begin_install(copies, task)
    replica = replicas.final_copy_on(observed, task.node)
    if replica and task.id.startswith(HANDOVER_PREFIX):
        # Another copy would build on the draft, which is older, and so send the last changes again.
        return _record_copy(observed, copies, task, CopyResult(checksum=replica.checksum))
    source = _source(observed, copies, task)
    target = _incoming_folder(task)
    if task.verb == record.SNAPSHOT:
        target = observed.new_snapshot(task.name, task.node, task.id).folder
    elif (task.verb, task.stage) == (record.MOVE, record.COPYING):
        # Without a target folder, the receiver keeps the copy as a draft. The copy in the stage STOPPING then
        # has to transfer only the changes, which shortens the time without pods.
        target = ""
    commands = observed.copy_commands(source.node, source.folder, task.node, target)
    return observed.run_or_wait(
        RunCopyCommands(failure_key_of(task), [commands], partial(_record_copy, observed, copies, task))
    )


def stop_pods(observed: VolumeObserved, task: Task) -> CopyStep | None:
    """In the stage STOPPING, returns the step that ends the volume's pods. Returns None if none is left."""
    if task.stage != record.STOPPING:
        return None
    # Wait for the pods that used the volume when the hold began. Newer pods cannot start during the hold, and
    # deleting them would only make their controller create more.
    pods = [
        pod
        for pod in observed.pods
        if (pod.metadata.uid in task.pods or pod.status.phase == "Running")
        and not _is_left_behind(observed, task, pod)
    ]
    if not pods:
        return None
    # A pod may have started during the first copy.
    if why := why_pods_block(replace(observed, pods=pods), task):
        return give_up(observed, why)
    running = [pod for pod in pods if not is_deleting(pod)]
    return DeletePods(running) if running else Wait()


def _is_left_behind(observed: VolumeObserved, task: Task, pod: core.Pod) -> bool:
    """Whether a restore need not wait for a deleted pod, because it is on another, disconnected node."""
    node = pod.spec.nodeName
    return (
        task.verb == record.RESTORE
        and is_deleting(pod)
        and node != task.node
        and observed.disconnected_since_ns(node) is not None
    )


def _record_copy(observed: VolumeObserved, copies: Copies, task: Task, result: CopyResult) -> Write:
    """Records that the copying of the current stage has finished."""
    task.problem = ""
    task.summary = f"checksum {result.checksum[:16]}" if result.checksum else ""
    task.is_rescue |= result.is_rescue and task.verb == record.MOVE
    source = _source(observed, copies, task)
    if task.is_rescue or (result.is_rescue and result.checksum != source.checksum):
        add_to_summary(task, _RESCUE_WARNING)
    if task.verb == record.SNAPSHOT:
        snapshot = observed.new_snapshot(task.name, task.node, task.id)
        copies.snapshots.append(replace(snapshot, size=result.size, checksum=result.checksum))
        return succeed(copies, task, "SnapshotTaken", f"has snapshot {task.name} on node {task.node}")
    if wait_for_group(observed, task):
        return Write(copies)
    # A restore verifies the snapshot's checksum. The replica is exempt, because a periodic copy may have
    # replaced its files before the record was updated.
    if source.name != REPLICA and source.checksum not in ("", result.checksum) and not task.force:
        return give_up(
            observed, "the snapshot's files have changed since it was taken (use --force to take them)"
        )
    return next_stage(observed, copies, task)


def wait_for_group(observed: VolumeObserved, task: Task) -> bool:
    """If other volumes move together with this one, marks the task's stage as done and returns True."""
    others = move_groups.others_to_move(observed, task)
    if others:
        together = f"together with {', '.join(each.claim for each in others)}"
        # Only the move of a mirrored volume has no checksum.
        task.summary = f"{task.summary}; {together}" if task.summary.startswith("checksum") else together
        task.ready = task.stage
    return bool(others)


def next_stage(observed: VolumeObserved, copies: Copies, task: Task) -> Write:
    """Enters the stage STOPPING, or from there the stage INSTALLING."""
    task.ready = ""
    if task.stage == record.STOPPING:
        return begin_install(copies, task)
    # During a long copy, the node may have been cordoned or may have run out of resources.
    if why := _why_node_unsuitable(observed, task):
        return give_up(observed, why)
    task.stage = record.STOPPING
    task.pods = [pod.metadata.uid for pod in observed.pods if pod.spec.nodeName]
    return Write(copies)


def begin_install(copies: Copies, task: Task) -> Write:
    """Enters the stage INSTALLING. A replica on the task's node is dropped from the record."""
    copies.task = task
    task.stage = record.INSTALLING
    task.pods = []
    if copies.replica and copies.replica.node == task.node:
        copies.replica = None
    if copies.replica_node == task.node:
        copies.replica_node = ""
    return Write(copies)


def _displaced_data_snapshot(observed: VolumeObserved, task: Task) -> Copy:
    """Returns the snapshot under which the install keeps any data that is already on the task's node."""
    # A "found" snapshot holds data that was unexpectedly on a node that is not the volume's current one.
    name = "before-restore" if task.node == observed.node else "found"
    return observed.new_snapshot(f"{name}-{task.id}", task.node, task.id)


def _record_install(observed: VolumeObserved, copies: Copies, task: Task, result: CopyResult) -> Write:
    """Finishes the task. If the volume has changed its node, adds the chores for both nodes."""
    # `kept` means that the node had data of the volume, which the install has set aside.
    if result.kept:
        aside = _displaced_data_snapshot(observed, task)
        copies.snapshots.append(aside)
        add_to_summary(task, f"the data that was there is snapshot {aside.name}")
    if task.verb == record.RESTORE and task.node == observed.node:
        return replace(
            succeed(copies, task, "VolumeRestored", f"is restored from {task.name}"), new_data=True
        )
    chore = Cleanup(observed.node, f"the data from before the {record.title(task)}")
    if task.verb != record.MOVE or task.is_rescue:
        chore.keep = observed.new_snapshot(f"before-{task.verb}-{task.id}", observed.node, task.id)
        if task.is_rescue:
            add_to_summary(task, f"the old data becomes snapshot {chore.keep.name} once its disk works")
    elif record.COPY_SECONDS in observed.parameters and not copies.replica and not copies.replica_node:
        # The old data of a moved, replicated volume becomes its replica. Only the StorageClass of a
        # replicated volume has COPY_SECONDS.
        chore.keep = Copy(REPLICA, observed.node, COPY_FOLDER, observed.wall_seconds)
        copies.replica_node = observed.node
    else:
        chore.remove = [DATA_FOLDER]
    copies.chores.append(chore)
    copies.chores.append(Cleanup(task.node, "what was left of earlier copies", [COPY_FOLDER]))
    done = succeed(copies, task, "VolumeMoved", f"has moved from node {observed.node} to {task.node}")
    return replace(done, node=task.node, new_data=True)


def add_to_summary(task: Task, text: str) -> None:
    task.summary = f"{task.summary}; {text}".removeprefix("; ")


def succeed(copies: Copies, task: Task, reason: str, message: str) -> Write:
    """Ends the task, and with it the hold. `message` continues the words "The volume"."""
    if task.summary:
        message += f" ({task.summary})"
    copies.task = None
    copies.ended = TaskOutcome(task.id, failed=False, message=message)
    return Write(copies, [VolumeEvent("Normal", reason, f"The volume {message}")])


def give_up(observed: VolumeObserved, why: str) -> Write:
    """Ends the task as failed, and with it the hold. The volume stays on its node."""
    # This parses the record again, so any changes that the caller has made to its own copy are discarded.
    copies = observed.copies()
    task = copies.task
    assert task is not None
    message = f"{record.title(task)} has failed: {why}"
    # These tasks work on a mirrored volume's image or in another home, and leave no folders in this one.
    is_on_image = is_mirrored(observed.volume) and (task.verb == record.MOVE or task.name == REPLICA)
    works_elsewhere = task.verb == record.CONVERT or is_on_image or task.folder
    if task.carried:
        copies.chores += cleanup.of_abandoned_home(observed, copies, task)
    if task.stage != record.ASKED and not works_elsewhere:
        chore = Cleanup(task.node, f"the unfinished copy of the {record.title(task)}")
        if task.verb == record.SNAPSHOT:
            chore.remove = [observed.new_snapshot(task.name, task.node, task.id).folder]
        elif not copies.replica or copies.replica.node != task.node:
            chore.remove = [COPY_FOLDER]
        if task.verb == record.RESTORE:
            chore.remove.append(record.RESTORED_FOLDER)
        if task.stage == record.INSTALLING:
            # The install may already have set the node's old data aside. The chore then records the snapshot.
            chore.keep = _displaced_data_snapshot(observed, task)
        if chore not in copies.chores:
            copies.chores.append(chore)
    if task.stage == record.INSTALLING and task.node != observed.node and not works_elsewhere:
        # The data on the task's node may be the task's copy or older data, so it is kept as a snapshot.
        kept = observed.new_snapshot(f"unused-{task.id}", task.node, task.id)
        copies.chores.append(Cleanup(task.node, f"the data of the failed {record.title(task)}", keep=kept))
    copies.task = None
    copies.ended = TaskOutcome(task.id, failed=True, message=f"the {message}")
    return Write(copies, [VolumeEvent("Warning", "CopyFailed", f"The {message}")])
