"""Plans the next step for the copies of a volume: moves, snapshots, restores, replicas and failovers.

A failover comes first, then a chore (clean-up), then the user's task, and last the periodic replica.

Three rules keep the data safe. A step is written to the volume's record before any node acts on it. The
volume's node changes only after the new node has installed a whole copy. The old node removes its data only
after that.
"""

from orchestra.control.controllers.storage.plans.copies import cleanup, failovers, replicas, tasks
from orchestra.control.controllers.storage.plans.copies.model import Seen, Step, Wait


def plan(seen: Seen) -> Step:
    """Returns the one step to take now. The caller carries it out, and then plans again."""
    times = []
    for part in (failovers.plan, cleanup.plan, tasks.plan, replicas.plan_copy):
        step = part(seen)
        if not isinstance(step, Wait):
            return step
        if step.until_ns is not None:
            times.append(step.until_ns)
    return Wait(min(times, default=None))
