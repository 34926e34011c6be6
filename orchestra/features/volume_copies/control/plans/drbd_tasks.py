"""Plans the move and the restore of a mirrored volume.

These tasks have the stages that `tasks.py` describes, and share its code where they do the same.
`orchestra/objects/volumes/drbd.py` defines the terms.

- A move copies nothing itself. The controller of mirrored volumes sees the task, makes the task's node the
  peer during COPYING, and swaps the two roles during INSTALLING.
- A restore of a snapshot replaces the files in the mounted file system. If it is to another node, or if the
  primary's copy is unusable, it first begins a new pair of empty copies.
- A restore of the *replica* makes another node's copy the primary, although that copy is out of date.

A copy that a restore replaces as a whole is *superseded*: its node keeps the image under another name.
"""

from dataclasses import replace

from orchestra.features.volume_copies.control.plans import drbd_state, move_groups, tasks
from orchestra.features.volume_copies.control.plans.model import CopyStep, VolumeObserved, Wait, Write
from orchestra.objects import volumes
from orchestra.objects.volumes import copies as record
from orchestra.objects.volumes.copies import Copies, Task
from orchestra.objects.volumes.drbd import ALONE, MIRROR_FOLDER, Mirror, read_mirror


def plan(observed: VolumeObserved, copies: Copies, task: Task) -> CopyStep:
    """Returns the next step of a mirrored volume's task, which must be a move or a restore."""
    if task.verb == record.MOVE:
        return _plan_move(observed, copies, task)
    if task.name == record.REPLICA:
        return _plan_promotion(observed, copies, task)
    return _plan_restore(observed, copies, task)


def _plan_move(observed: VolumeObserved, copies: Copies, task: Task) -> CopyStep:
    if task.stage == record.ASKED:
        why = drbd_state.why_node_unsupported(observed, task.node) if task.node != observed.node else ""
        task.origin = observed.node
        return tasks.give_up(observed, why) if why else tasks.admit(observed, copies, task)
    if observed.node == task.node:
        # Usually the handover has led here. A failover can, in any stage.
        return tasks.succeed(copies, task, "VolumeMoved", f"has moved from node {task.origin} to {task.node}")
    mirror = read_mirror(observed.volume)
    is_synced = mirror.peer == task.node and mirror.is_in_sync
    problem, give_up_ns = tasks.problem_of(observed, copies, task)
    if not is_synced and task.stage != record.COPYING:
        # The pods must not wait for a resynchronization.
        return tasks.give_up(observed, f"the copy on node {task.node} is no longer up to date")
    if why := drbd_state.why_copy_failed(observed, task.node):
        return tasks.give_up(observed, why)
    if not problem and not is_synced:
        problem = drbd_state.why_waiting(observed)
    if step := tasks.supervise(observed, copies, problem, give_up_ns, is_irreversible=False):
        return step
    if problem or task.stage == record.INSTALLING:
        return drbd_state.check_again(observed)
    if step := tasks.stop_pods(observed, task):
        return step
    if task.ready != task.stage and tasks.wait_for_group(observed, task):
        return Write(copies)
    return Wait() if move_groups.is_ahead(observed, task) else tasks.next_stage(observed, copies, task)


def _plan_restore(observed: VolumeObserved, copies: Copies, task: Task) -> CopyStep:
    if task.stage == record.INSTALLING:
        return _install(observed, copies, task)
    needs_new_copies = task.node not in ("", observed.node) or drbd_state.has_primary_failed(observed)
    if task.stage != record.ASKED and task.node == task.origin != observed.node:
        return tasks.give_up(observed, f"the volume has gone to node {observed.node} meanwhile: try again")
    step = tasks.plan(observed, observed.copies())
    next_task = step.copies.task if isinstance(step, Write) else None
    if not isinstance(step, Write) or next_task is None or next_task.stage == task.stage:
        return step
    # The task is about to enter its next stage.
    why = drbd_state.why_no_new_mirror(observed, next_task.node) if needs_new_copies else ""
    if why:
        return tasks.give_up(observed, why)
    if task.stage == record.ASKED:
        next_task.origin = observed.node
    if next_task.stage != record.INSTALLING:
        return step
    if not needs_new_copies:
        return step if drbd_state.is_mounted(observed) else drbd_state.check_again(observed)
    mirror = read_mirror(observed.volume)
    old_nodes = {observed.node, *mirror.other_nodes()}
    empty = replace(_next_record(observed, mirror, task.node, old_nodes), is_formatted=False, verified_at=0)
    next_task.summary += f"; the nodes that had a copy keep it as {_kept_image(observed)}"
    return replace(step, mirror=empty, node=task.node, new_data=True)


def _install(observed: VolumeObserved, copies: Copies, task: Task) -> CopyStep:
    """Plans the stage INSTALLING of a restore. The volume's node is the task's node by now."""
    failures = observed.failures.get(tasks.failure_key_of(task))
    if failures is not None and record.NO_ROOM in failures.message:
        # After this error, the node has undone the install.
        return tasks.give_up(observed, failures.message)
    if drbd_state.is_mounted(observed) or not observed.is_connected(observed.node):
        return tasks.plan(observed, copies)
    if not drbd_state.report_of(observed, observed.node).serial:
        return drbd_state.check_again(observed)
    # Nothing can write to the volume now, so the task counts as stuck, and may be cancelled.
    problem = drbd_state.why_waiting(observed)
    step = tasks.supervise(observed, copies, problem, observed.now_ns, is_irreversible=True)
    return step or drbd_state.check_again(observed)


def _next_record(observed: VolumeObserved, mirror: Mirror, primary: str, superseded: set[str]) -> Mirror:
    """Returns the record of a new link without a peer, in which the copies of some nodes are superseded."""
    # A node has used a higher link than the record's if the store was restored from a backup.
    link = max(mirror.link, drbd_state.report_of(observed, primary).used_link) + 1
    return replace(
        mirror,
        serial=mirror.serial + 1,
        state=ALONE,
        link=link,
        peer="",
        peer_since_link=0,
        endpoints={},
        attempts=0,
        former_peers=sorted(set(mirror.former_peers) - superseded - {primary}),
        superseded=sorted({*mirror.superseded, *superseded} - {""}),
        wants_verification=False,
        may_verify=False,
        failing_node="",
    )


def _kept_image(observed: VolumeObserved) -> str:
    """Returns a pattern for the path of a superseded copy."""
    # The number is that of the link in which a node learns of the change, and so is not known yet.
    return f"{volumes.home_of(observed.volume)}/{MIRROR_FOLDER}-before-*/image"


def _plan_promotion(observed: VolumeObserved, copies: Copies, task: Task) -> CopyStep:
    """Plans the restore of the replica."""
    mirror = read_mirror(observed.volume)
    if task.stage == record.INSTALLING:
        return _finish_promotion(observed, copies, task)
    if task.cancelled:
        return tasks.give_up(observed, "it was cancelled")
    if drbd_state.is_mounted(observed):
        why = f"the volume works on node {observed.node}. To change its node, use orchestra volume move"
        return tasks.give_up(observed, why)
    task.node = task.node or mirror.peer or observed.node
    has_reported = not observed.is_connected(task.node) or drbd_state.report_of(observed, task.node).serial
    is_member = task.node in (observed.node, mirror.peer, *mirror.former_peers)
    if not drbd_state.has_primary_failed(observed) or (is_member and not has_reported):
        return drbd_state.check_again(observed)
    if why := _why_not_promoted(observed, mirror, task):
        return tasks.give_up(observed, why)
    if task.stage == record.ASKED:
        why = tasks.why_held(observed) or tasks.why_pods_block(observed, task)
        return tasks.give_up(observed, why) if why else tasks.next_stage(observed, copies, task)
    if step := tasks.stop_pods(observed, task):
        return step
    promoted = _next_record(observed, mirror, task.node, {observed.node, mirror.peer} - {task.node})
    if task.force:
        promoted = replace(promoted, forced_link=promoted.link)
    task.summary = f"the writes that had not reached node {task.node} are lost"
    if task.node != observed.node:
        task.summary += f"; node {observed.node} keeps its copy as {_kept_image(observed)}"
    return replace(tasks.begin_install(copies, task), mirror=promoted, node=task.node, new_data=True)


def _why_not_promoted(observed: VolumeObserved, mirror: Mirror, task: Task) -> str:
    """Returns why the copy on the task's node cannot become the primary, or ""."""
    report = drbd_state.report_of(observed, task.node)
    if not observed.is_connected(task.node):
        return f'node "{task.node}" is not connected'
    is_member = task.node in (observed.node, mirror.peer, *mirror.former_peers)
    # A copy that has never been connected is empty.
    if not (is_member and mirror.is_formatted and report.used_link):
        return f'node "{task.node}" has no copy of the volume: restore a snapshot or a backup'
    # A former peer does not know the state of its copy, because DRBD does not have it.
    if not (report.is_consistent or task.force or task.node in mirror.former_peers):
        return (
            f"the copy on node {task.node} is unreadable or was being resynchronized, so its files may be "
            "damaged: restore a snapshot or a backup, or use --force to take it anyway"
        )
    return ""


def _finish_promotion(observed: VolumeObserved, copies: Copies, task: Task) -> CopyStep:
    if drbd_state.is_mounted(observed):
        return tasks.succeed(copies, task, "VolumeRestored", f"continues from its copy on node {task.node}")
    if drbd_state.has_primary_failed(observed) or task.cancelled:
        problem = drbd_state.report_of(observed, task.node).problem or "it has not mounted the volume"
        return tasks.give_up(observed, f"node {task.node} is the volume's node now, but {problem}")
    return drbd_state.check_again(observed)
