"""Plans the next step for the copies of a volume: moves, snapshots, restores, replicas and failovers.

The volume copy controller (`storage.volume_copies`) calls `plan`, which is pure. In order of priority, a step
belongs to a failover, to the clean-up of old copies, to a task that a user has requested, or to the periodic
replication.

Three rules keep the data safe:

1. An operation is recorded in an annotation of the PersistentVolume before any node acts on it.
2. The volume's node changes only after the new node has a complete copy in place as the volume's data.
3. The old node removes its data only after that change.
"""

from orchestra.control.controllers.storage.plans.copies import cleanup, failovers, replicas, tasks
from orchestra.control.controllers.storage.plans.copies.model import CopyStep, VolumeObserved, Wait


def plan(observed: VolumeObserved) -> CopyStep:
    """Returns the one step to take now. The caller carries it out, and then plans again."""
    wake_times_ns = []
    for plan_part in (failovers.plan, cleanup.plan, tasks.plan, replicas.plan_copy):
        step = plan_part(observed)
        if not isinstance(step, Wait):
            return step
        if step.until_ns is not None:
            wake_times_ns.append(step.until_ns)
    return Wait(min(wake_times_ns, default=None))
