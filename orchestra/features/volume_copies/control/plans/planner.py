"""Plans the next step in copying the data of a PersistentVolume, which is stored on one node's disk.

`plan` asks five planners for a step, in order of priority: for a failover, for the clean-up of outdated data
on nodes, for a task, for a handover, and for the periodic replication.

Three rules keep the data safe:

1. A task or a failover is recorded in an annotation of the PersistentVolume before any node acts on it.
2. The volume is assigned to a new node only after that node has a complete copy, ready for pods to mount.
3. The old node removes its data only after that change.
"""

from orchestra.features.volume_copies.control.plans import cleanup, failovers, handovers, replicas, tasks
from orchestra.features.volume_copies.control.plans.model import CopyStep, VolumeObserved, Wait
from orchestra.objects import volumes
from orchestra.objects.volumes import links
from orchestra.objects.volumes.copies import ASKED, CONVERT, INSTALLING, MOVE, RECLASS, RESTORE, Task


def _relocates(observed: VolumeObserved, task: Task) -> bool:
    """A restore counts only if it leaves a node on which the pods of the links could be placed again."""
    if task.verb == RESTORE:
        return task.node not in ("", observed.node) and observed.is_connected(observed.node)
    return task.verb in (MOVE, CONVERT, RECLASS)


def _plan_task(observed: VolumeObserved) -> CopyStep:
    copies = observed.copies()
    task = copies.task
    if failovers.is_stopping_pods(task):
        return failovers.plan_hold(observed, copies)
    if task is not None and task.verb in (MOVE, RESTORE, CONVERT, RECLASS):
        if task.stage == ASKED and _relocates(observed, task) and links.why_fixed(observed.volume):
            return tasks.give_up(observed, links.why_fixed(observed.volume))
        # A claim may also be deleted during the copy. In the stage INSTALLING, the pods have stopped already.
        why = observed.why_pods_must_stay(observed.pods)
        # A conversion that has begun gives up by itself, because it must drop its mirror too.
        if why and task.stage != INSTALLING and (task.verb != CONVERT or task.stage == ASKED):
            return tasks.give_up(observed, why)
    if task is not None and task.verb in (MOVE, RECLASS) and task.name:
        from orchestra.features.volume_copies.control.plans import class_moves

        return (class_moves.admit if task.stage == ASKED else class_moves.plan)(observed, copies, task)
    if task is not None and task.verb == CONVERT:
        from orchestra.features.volume_copies.control.plans import conversion

        return conversion.plan(observed, copies, task)
    if task is not None and task.verb in (MOVE, RESTORE) and volumes.is_mirrored(observed.volume):
        from orchestra.features.volume_copies.control.plans import drbd_tasks

        return drbd_tasks.plan(observed, copies, task)
    return tasks.plan(observed, copies)


def plan(observed: VolumeObserved) -> CopyStep:
    """Returns the one step to take now. The caller carries it out, and then plans again."""
    wake_times_ns = []
    for plan_part in (failovers.plan, cleanup.plan, _plan_task, handovers.plan, replicas.plan_copy):
        step = plan_part(observed)
        if not isinstance(step, Wait):
            return step
        if step.until_ns is not None:
            wake_times_ns.append(step.until_ns)
    return Wait(min(wake_times_ns, default=None))
