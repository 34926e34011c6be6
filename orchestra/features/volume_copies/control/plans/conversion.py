"""Plans the conversion of a volume to a mirrored one.

The task has the stages that `tasks.py` describes. `orchestra/objects/volumes/drbd.py` defines the terms.

- COPYING: the node measures the data. The volume then gets a mirror's record with `is_converting`, so the
  controller of mirrored volumes creates two empty copies. The data is copied into their file system.
- STOPPING: the pods are deleted, and the last changes are copied. One write then clears `is_converting`.
- INSTALLING: a chore keeps the plain folder as a snapshot, and the node puts a symlink in its place.

Until that one write, pods use the plain folder, and nothing else changes it. So a failure only has to drop
the mirror's record and delete the copies. After the write, the conversion cannot fail.
"""

from dataclasses import replace
from functools import partial
from typing import Final

from orchestra.control.controllers.plans.pods import is_deleting
from orchestra.features.volume_copies.control.plans import cleanup, drbd_state, tasks
from orchestra.features.volume_copies.control.plans.model import (
    CopyStep,
    DeletePods,
    RunCopyCommands,
    VolumeObserved,
    Write,
)
from orchestra.objects import volumes
from orchestra.objects.pods.fencing import needs_lease
from orchestra.objects.volumes import DATA_FOLDER
from orchestra.objects.volumes import copies as record
from orchestra.objects.volumes.copies import COPY_FOLDER, Cleanup, Copies, Task
from orchestra.objects.volumes.drbd import MIRROR_FOLDER, MIRRORED_DATA_FOLDER, SIZE_MAX, Mirror, read_mirror
from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult

# The data may take this share of the claim's size. ext4 needs up to about 10% of a small volume for itself.
_DATA_PERCENT_MAX: Final = 90
_MIB: Final = 1 << 20


def plan(observed: VolumeObserved, copies: Copies, task: Task) -> CopyStep:
    """Returns the next step of the volume's task, which must be a conversion."""
    if task.stage == record.ASKED:
        return _admit(observed, copies, task)
    if task.stage == record.INSTALLING:
        return _finish(observed, copies, task)
    why = observed.why_pods_must_stay(observed.pods)
    step = tasks.give_up(observed, why) if why else _copy(observed, copies, task)
    has_failed = isinstance(step, Write) and step.copies.task is None
    if isinstance(step, Write) and has_failed and volumes.is_mirrored(observed.volume):
        for node in (observed.node, *read_mirror(observed.volume).other_nodes()):
            step.copies.chores.append(Cleanup(node, "the copy of the failed conversion", [MIRROR_FOLDER]))
        return replace(step, drops_mirror=True)
    return step


def _admit(observed: VolumeObserved, copies: Copies, task: Task) -> CopyStep:
    if volumes.is_mirrored(observed.volume):
        ended = record.TaskOutcome(task.id, failed=False, message="is mirrored already")
        return Write(replace(copies, task=None, ended=ended))
    # An unfinished clean-up would delete a new copy. That of a deleted node never runs, and is dropped.
    existing = {node.metadata.name for node in observed.nodes()}
    unfinished = [chore for chore in copies.chores if MIRROR_FOLDER in chore.remove]
    for chore in unfinished:
        if chore.node in existing:
            why = f"node {chore.node} has yet to delete the copy of an earlier conversion"
            return tasks.give_up(observed, why)
        copies.chores.remove(chore)
    if volumes.storage_bytes(observed.volume.spec.capacity) > SIZE_MAX:
        return tasks.give_up(observed, f"a mirrored volume can have at most {SIZE_MAX >> 30}Gi")
    task.node = observed.node
    why = drbd_state.why_no_new_mirror(observed, observed.node)
    return tasks.give_up(observed, why) if why else tasks.admit(observed, copies, task)


def _copy(observed: VolumeObserved, copies: Copies, task: Task) -> CopyStep:
    """Plans the stages COPYING and STOPPING."""
    mirror = read_mirror(observed.volume) if volumes.is_mirrored(observed.volume) else None
    problem, give_up_ns = tasks.problem_of(observed, copies, task)
    lost_ns = observed.lost_since_ns(observed.node)
    if lost_ns is not None:
        # A replicated volume cannot fail over until the conversion has been given up.
        give_up_ns = lost_ns + tasks.NODE_TIMEOUT_ON_HOLD_NS
    if record.NO_ROOM in problem:
        return tasks.give_up(observed, f"{problem}. Raise the claim's size first")
    why = "" if mirror is None else _why_no_copies(observed, mirror)
    if why:
        return tasks.give_up(observed, why)
    # Once the pods are being stopped, one copy is better than a longer outage.
    is_waiting = mirror is not None and not mirror.is_in_sync and task.stage == record.COPYING
    if is_waiting and not problem:
        problem = drbd_state.why_waiting(observed)
    if step := tasks.supervise(observed, copies, problem, give_up_ns, is_irreversible=False):
        return step
    if is_waiting or lost_ns is not None:
        return drbd_state.check_again(observed)
    if step := tasks.stop_pods(observed, task):
        return step
    if task.ready == task.stage:
        assert mirror is not None
        is_last = task.stage == record.STOPPING
        return (
            _switch(observed, copies, task, mirror) if is_last else tasks.next_stage(observed, copies, task)
        )
    if mirror is None:
        commands = observed.command(observed.node, CopyCommand.MEASURE)
        on_success = partial(_begin_mirror, observed, copies)
    else:
        commands = observed.copy_commands(observed.node, DATA_FOLDER, observed.node, MIRRORED_DATA_FOLDER)
        on_success = partial(_record_copy, copies, task)
    return observed.run_or_wait(RunCopyCommands(tasks.failure_key_of(task), [commands], on_success))


def _why_no_copies(observed: VolumeObserved, mirror: Mirror) -> str:
    """Returns why the two copies cannot be created, once every possible node has been tried, or ""."""
    untried = drbd_state.possible_peers(observed, observed.node) - {mirror.peer, *mirror.former_peers}
    why = drbd_state.why_copy_failed(observed, observed.node)
    return why if why or untried else drbd_state.why_copy_failed(observed, mirror.peer)


def _begin_mirror(observed: VolumeObserved, copies: Copies, measured: CopyResult) -> Write:
    capacity = observed.volume.spec.capacity
    needed = measured.size * 100 // _DATA_PERCENT_MAX
    if needed > volumes.storage_bytes(capacity):
        return tasks.give_up(
            observed,
            f"a mirrored volume cannot exceed its claim's size of {capacity['storage'].string}, and the "
            f"data takes {measured.size // _MIB}Mi. Raise spec.resources.requests.storage of the claim to "
            f"more than {needed // _MIB + 1}Mi first",
        )
    return Write(copies, mirror=Mirror(is_converting=True))


def _record_copy(copies: Copies, task: Task, result: CopyResult) -> Write:
    """Records that a stage's copy is done.

    The next step is a write of its own, because the mirror's record may have changed during the copy.
    """
    task.problem = ""
    task.summary = f"checksum {result.checksum[:16]}"
    task.ready = task.stage
    return Write(copies)


def _switch(observed: VolumeObserved, copies: Copies, task: Task, mirror: Mirror) -> Write:
    """Makes the mirrored file system the volume's data."""
    old = observed.new_snapshot(f"{record.BEFORE_CONVERSION}{task.id}", observed.node, task.id)
    copies.chores.append(Cleanup(observed.node, "the data from before the conversion", keep=old))
    for node in sorted({copies.replica_node, copies.replica.node if copies.replica else ""} - {""}):
        copies.chores.append(Cleanup(node, "the periodic replica", [COPY_FOLDER]))
    copies.replica = None
    copies.replica_node = ""
    copies.problem = ""
    task.summary += f"; the former folder is snapshot {old.name}"
    task.ready = ""
    task.stage = record.INSTALLING
    # A StatefulSet has created these pods for a replicated volume, so they would stop without the masters.
    # It pins their replacements instead.
    task.pods = [pod.metadata.uid for pod in observed.pods if needs_lease(pod)]
    converted = replace(mirror, serial=mirror.serial + 1, is_converting=False)
    return Write(copies, mirror=converted, new_data=True)


def _finish(observed: VolumeObserved, copies: Copies, task: Task) -> CopyStep:
    outdated = [
        pod
        for pod in observed.pods
        if pod.metadata.uid in task.pods
        and any(owner.controller for owner in pod.metadata.ownerReferences)
        and not is_deleting(pod)
    ]
    if outdated:
        return DeletePods(outdated)
    # The hold does not wait for a chore that is held up. The node itself starts no pod on the plain folder.
    is_chore_due = (
        observed.is_connected(task.node) and cleanup.failure_key_of(task.node) not in observed.failures
    )
    if is_chore_due and any(chore.node == task.node and chore.keep for chore in copies.chores):
        return drbd_state.check_again(observed)
    return tasks.succeed(copies, task, "VolumeConverted", "is mirrored")
