"""The next step for a volume's copies: of a failover, a chore, a task or the replica, in this order.

Three rules keep the data. A step is in the record before any node acts on it. The volume's node changes only
after the new one has installed a whole copy. The old node removes its data only after that.
"""

from orchestra.control.controllers.plans.copies import chores, replicas, tasks
from orchestra.control.controllers.plans.copies.model import Seen, Step, Wait


def plan(seen: Seen) -> Step:
    """One step. The caller looks again after it."""
    times = []
    for part in (replicas.plan_failover, chores.plan, tasks.plan, replicas.plan_copy):
        step = part(seen)
        if not isinstance(step, Wait):
            return step
        if step.until_ns is not None:
            times.append(step.until_ns)
    return Wait(min(times, default=None))
