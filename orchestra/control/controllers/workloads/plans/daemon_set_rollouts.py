"""Combines the plans for a DaemonSet's nodes into its next actions and its status.

It keeps running sums, so a change on one node needs no pass over the others. Times named *_ns are monotonic,
except for `wall_ns`.
"""

from bisect import bisect_left, insort
from collections import Counter, OrderedDict
from collections.abc import Iterable, Sequence
from itertools import islice
from typing import TypeVar

from orchestra.control.controllers.plans.ownership import OwnershipPlan
from orchestra.control.controllers.plans.pods import PodActions
from orchestra.control.controllers.workloads.plans import backoff, daemon_sets
from orchestra.control.controllers.workloads.plans.daemon_sets import Daemon, DaemonPlan
from orchestra.control.controllers.workloads.plans.replica_sets import (
    BURST_MAX,
    ReplicaFailure,
    copy_conditions,
)
from orchestra.objects import intstr
from orchestra.pb import apps, core

T = TypeVar("T")


class DaemonRollout:
    """The state of one generation of a DaemonSet on all nodes.

    Bound: one plan, one timer and one back-off for each node.
    """

    def __init__(self, daemon: Daemon, nodes: Iterable[str]) -> None:
        self.daemon = daemon
        # The number of pods for each hash of a template.
        self.revisions: Counter[str] = Counter()
        self._plans: dict[str, DaemonPlan] = {}
        self._stale = set(nodes)
        self._counts: Counter[str] = Counter()
        self._in_update = 0
        # A node keeps its place in these, so a write with an unknown outcome is repeated for the same node.
        self._acting: OrderedDict[str, DaemonPlan] = OrderedDict()
        self._outdated: OrderedDict[str, core.Pod] = OrderedDict()
        self._backoffs: dict[str, backoff.BackoffState] = {}
        self._causes: dict[str, str] = {}
        self._timers: list[tuple[int, str]] = []
        self._timer_of: dict[str, int] = {}

    def __len__(self) -> int:
        return len(self._plans)

    def changed(self, name: str) -> None:
        """Marks a node's plan as stale, because the node or a pod on it has changed."""
        self._stale.add(name)

    def ended_early(self, name: str, cause: str, now_ns: int) -> bool:
        """Counts a new pod that was deleted or has succeeded. Returns whether its node begins to wait."""
        before = self._backoffs.get(name, backoff.NONE)
        after = self._backoffs[name] = backoff.after_early_end(before, 1, cause, now_ns)
        self.changed(name)
        return after.round > before.round

    def failed(self, name: str, age_ns: int, cause: str, now_ns: int) -> bool:
        """Counts a pod that has failed at this age. Returns whether its replacement has to wait."""
        before = self._backoffs.get(name, backoff.NONE)
        after = self._backoffs[name] = backoff.after_failure(before, age_ns, cause, now_ns)
        self.changed(name)
        return after.until_ns > now_ns

    def stale(self, now_ns: int) -> list[str]:
        """The nodes to plan again."""
        due = self._timers[: bisect_left(self._timers, (now_ns + 1, ""))]
        # The set is rebuilt, because an emptied set keeps its capacity and stays slow to iterate over.
        self._stale = {*self._stale, *(name for _, name in due)}
        return sorted(self._stale)

    def next_ns(self) -> int | None:
        """Returns the next time at which a timer makes a plan stale, or None."""
        return self._timers[0][0] if self._timers else None

    def plan(
        self, name: str, node: core.Node | None, pods: Sequence[core.Pod], now_ns: int, wall_ns: int
    ) -> None:
        """Replaces the plan of one node."""
        state = backoff.NONE if node is None else backoff.at(self._backoffs.get(name, backoff.NONE), now_ns)
        made = daemon_sets.plan(self.daemon, node, pods, wall_ns, held=bool(state.held))
        self._sum(self._plans.get(name, DaemonPlan()), -1)
        self._sum(made, 1)
        _put(self._plans, name, made if made.counted or pods else None)
        _put(self._acting, name, made if made.acts else None)
        _put(self._outdated, name, made.outdated)
        _put(self._backoffs, name, None if state is backoff.NONE else state)
        _put(self._causes, name, state.cause if state.round and (made.in_update or made.outdated) else None)
        available_ns = None if made.available_at_ns is None else now_ns + made.available_at_ns - wall_ns
        times = [at for at in (available_ns, backoff.next_ns(state)) if at is not None]
        self._set_timer(name, min(times, default=None))
        self._stale.discard(name)

    def _sum(self, plan: DaemonPlan, sign: int) -> None:
        self._in_update += sign * plan.in_update
        for counter, keys in ((self._counts, plan.counted), (self.revisions, plan.revisions)):
            for key in keys:
                _put(counter, key, counter[key] + sign or None)

    def _set_timer(self, name: str, at_ns: int | None) -> None:
        if name in self._timer_of:
            del self._timers[bisect_left(self._timers, (self._timer_of[name], name))]
        _put(self._timer_of, name, at_ns)
        if at_ns is not None:
            insort(self._timers, (at_ns, name))

    def free_turns(self) -> int:
        """How many more nodes may begin their update."""
        rolling = self.daemon.owner.spec.updateStrategy.rollingUpdate
        share = rolling.maxSurge if self.daemon.surges else rolling.maxUnavailable
        limit = intstr.resolve(share, self._counts["desiredNumberScheduled"], round_up=True)
        return max(0, limit - self._in_update)

    def actions(self) -> PodActions:
        """Returns the next actions, for a limited number of nodes.

        The changes of pods that they cause lead to another reconcile, which handles the next nodes.
        """
        acting = dict(islice(self._acting.items(), BURST_MAX))
        create = [name for name, plan in acting.items() if plan.create]
        delete = [pod for plan in acting.values() for pod in plan.delete]
        turns = (
            dict(islice(self._outdated.items(), min(self.free_turns(), BURST_MAX))) if self._outdated else {}
        )
        if self.daemon.surges:
            create += turns
        else:
            delete += turns.values()
        return PodActions(
            OwnershipPlan((), tuple(pod for plan in acting.values() for pod in plan.release), ()),
            create=tuple(map(self.daemon.pod_for, create)),
            delete=tuple(delete),
            remove=tuple(pod for plan in acting.values() for pod in plan.remove),
            reset_ready=tuple(pod for plan in acting.values() for pod in plan.reset_ready),
        )

    def status(
        self, old: apps.DaemonSetStatus, failure: ReplicaFailure | None, wall_ns: int
    ) -> apps.DaemonSetStatus:
        """Returns the new status, which equals `old` if nothing has changed.

        `failure` says why the last actions failed, if they did.
        """
        new = apps.DaemonSetStatus(
            observedGeneration=self.daemon.owner.metadata.generation,
            currentNumberScheduled=0,
            desiredNumberScheduled=0,
            numberMisscheduled=0,
            numberReady=0,
        )
        for name, count in self._counts.items():
            setattr(new, name, count)
        if failure is None and self._causes:
            failure = ReplicaFailure(backoff.REASON, backoff.message_of(next(iter(self._causes.values()))))
        copy_conditions(new, old, failure, wall_ns)
        return new


def _put(table: dict[str, T], key: str, value: T | None) -> None:
    if value is None:
        table.pop(key, None)
    else:
        table[key] = value
