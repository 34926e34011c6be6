"""Combines the per-node plans of a DaemonSet into its next actions and its status.

`daemon_sets.plan` decides for one node which pods to create or delete. `DaemonRollout` caches these plans,
and applies the limit of a rolling update (maxUnavailable or maxSurge) across nodes. It keeps running sums, so
a change on one node needs no pass over the others. The DaemonSet controller marks nodes as *stale* when they
or their pods change, and then plans them again.

The parameter `name` is a node's name. Times are monotonic, except for `wall_ns` and `available_at_ns`.
"""

from bisect import bisect_left, insort
from collections import Counter, OrderedDict
from collections.abc import Iterable, Sequence
from itertools import islice
from typing import TypeVar

from orchestra.control.controllers.plans.ownership import OwnershipPlan
from orchestra.control.controllers.plans.pods import PodActions
from orchestra.control.controllers.workloads.plans import backoff, daemon_sets
from orchestra.control.controllers.workloads.plans.daemon_sets import DaemonNodePlan, DaemonSetGeneration
from orchestra.control.controllers.workloads.plans.replica_sets import (
    PODS_PER_RECONCILE_MAX,
    ReplicaFailure,
    copy_conditions,
)
from orchestra.objects import intstr
from orchestra.pb import apps, core

T = TypeVar("T")


class DaemonRollout:
    """The state of one generation of a DaemonSet on all nodes.

    It stores at most one plan, one timer and one back-off state for each node. A timer is the time at which
    the plan becomes stale by itself, for example because a back-off wait ends.
    """

    def __init__(self, daemon: DaemonSetGeneration, nodes: Iterable[str]) -> None:
        self.daemon = daemon
        # The number of pods for each template hash. The controller keeps the ControllerRevisions of these.
        self.revisions: Counter[str] = Counter()
        self._plans: dict[str, DaemonNodePlan] = {}
        # The nodes whose plans have to be computed again.
        self._stale = set(nodes)
        # The number of nodes for each counter field of DaemonSetStatus, such as "numberReady".
        self._counts: Counter[str] = Counter()
        # The number of nodes that count against maxUnavailable or maxSurge.
        self._in_update = 0
        # Two queues: the nodes whose plans have actions, and the nodes whose old pod waits to be replaced.
        # Planning a node again does not change its position. So if creating or deleting a pod times out, the
        # next reconcile picks the same node. Picking another one could exceed maxUnavailable or maxSurge,
        # because the request that timed out may still take effect.
        self._plans_with_actions: OrderedDict[str, DaemonNodePlan] = OrderedDict()
        self._outdated: OrderedDict[str, core.Pod] = OrderedDict()
        # For nodes whose pods keep failing: the delay of the next replacement.
        self._backoffs: dict[str, backoff.BackoffState] = {}
        # The `cause` of each node that is in a back-off and whose plan is `in_update` or has an `outdated`
        # pod. `status` reports one of them.
        self._causes: dict[str, str] = {}
        # The timers as a sorted list of (time, node), and the same times by node.
        self._timers: list[tuple[int, str]] = []
        self._timer_of: dict[str, int] = {}

    def __len__(self) -> int:
        """Returns the number of nodes that have a stored plan."""
        return len(self._plans)

    def mark_stale(self, name: str) -> None:
        """Marks a node's plan as stale, because the node or a pod on it has changed."""
        self._stale.add(name)

    def count_early_end(self, name: str, cause: str, now_ns: int) -> bool:
        """Records that a node's pod was deleted, or reached the phase Succeeded, soon after its creation.

        Returns whether a back-off wait begins.
        """
        before = self._backoffs.get(name, backoff.NO_BACKOFF)
        after = backoff.after_early_end(before, desired_replicas=1, cause=cause, now_ns=now_ns)
        self._backoffs[name] = after
        self.mark_stale(name)
        return after.round > before.round

    def count_failure(self, name: str, age_ns: int, cause: str, now_ns: int) -> bool:
        """Counts a pod that has failed at this age. Returns whether its replacement has to wait."""
        before = self._backoffs.get(name, backoff.NO_BACKOFF)
        after = self._backoffs[name] = backoff.after_failure(before, age_ns, cause, now_ns)
        self.mark_stale(name)
        return after.until_ns > now_ns

    def stale_nodes(self, now_ns: int) -> list[str]:
        """Returns the nodes to plan again, including those whose timer has expired."""
        due = self._timers[: bisect_left(self._timers, (now_ns + 1, ""))]
        # The set is rebuilt, because an emptied set keeps its capacity and stays slow to iterate over.
        self._stale = {*self._stale, *(name for _, name in due)}
        return sorted(self._stale)

    def next_change_ns(self) -> int | None:
        """Returns the next time at which a timer makes a plan stale, or None."""
        return self._timers[0][0] if self._timers else None

    def plan(
        self, name: str, node: core.Node | None, pods: Sequence[core.Pod], now_ns: int, wall_ns: int
    ) -> None:
        """Computes the plan of one node, and updates the sums and the node's timer."""
        state = (
            backoff.NO_BACKOFF
            if node is None
            else backoff.state_at(self._backoffs.get(name, backoff.NO_BACKOFF), now_ns)
        )
        node_plan = daemon_sets.plan(self.daemon, node, pods, wall_ns, held=bool(state.held))
        self._add_to_sums(self._plans.get(name, DaemonNodePlan()), -1)
        self._add_to_sums(node_plan, 1)
        _put(self._plans, name, node_plan if node_plan.status_counters or pods else None)
        _put(self._plans_with_actions, name, node_plan if node_plan.has_actions else None)
        _put(self._outdated, name, node_plan.outdated)
        _put(self._backoffs, name, None if state is backoff.NO_BACKOFF else state)
        _put(
            self._causes,
            name,
            state.cause if state.round and (node_plan.in_update or node_plan.outdated) else None,
        )
        available_ns = (
            None if node_plan.available_at_ns is None else now_ns + node_plan.available_at_ns - wall_ns
        )
        times = [at for at in (available_ns, backoff.next_change_ns(state)) if at is not None]
        self._set_timer(name, min(times, default=None))
        self._stale.discard(name)

    def _add_to_sums(self, plan: DaemonNodePlan, sign: int) -> None:
        """Adds a node's plan to the running sums, or with `sign` -1 subtracts it. Zero counts are dropped."""
        self._in_update += sign * plan.in_update
        for counter, keys in ((self._counts, plan.status_counters), (self.revisions, plan.revisions)):
            for key in keys:
                _put(counter, key, (counter[key] + sign) or None)

    def _set_timer(self, name: str, at_ns: int | None) -> None:
        if name in self._timer_of:
            del self._timers[bisect_left(self._timers, (self._timer_of[name], name))]
        _put(self._timer_of, name, at_ns)
        if at_ns is not None:
            insort(self._timers, (at_ns, name))

    def update_budget(self) -> int:
        """Returns how many more nodes may begin their update within maxSurge or maxUnavailable."""
        rolling = self.daemon.owner.spec.updateStrategy.rollingUpdate
        configured_limit = rolling.maxSurge if self.daemon.uses_surge else rolling.maxUnavailable
        limit = intstr.resolve(configured_limit, self._counts["desiredNumberScheduled"], round_up=True)
        return max(0, limit - self._in_update)

    def actions(self) -> PodActions:
        """Returns the next actions, for a limited number of nodes.

        The resulting pod changes trigger another reconcile, which handles the next nodes.
        """
        plans = dict(islice(self._plans_with_actions.items(), PODS_PER_RECONCILE_MAX))
        create = [name for name, plan in plans.items() if plan.create]
        delete = [pod for plan in plans.values() for pod in plan.delete]
        starting_update = (
            dict(islice(self._outdated.items(), min(self.update_budget(), PODS_PER_RECONCILE_MAX)))
            if self._outdated
            else {}
        )
        if self.daemon.uses_surge:
            create += starting_update
        else:
            delete += starting_update.values()
        # Of the changes to the pods' ownerReferences, this class plans only the removals (`release`).
        return PodActions(
            OwnershipPlan(
                adopt=(), release=tuple(pod for plan in plans.values() for pod in plan.release), owned=()
            ),
            create=tuple(map(self.daemon.pod_for, create)),
            delete=tuple(delete),
            remove=tuple(pod for plan in plans.values() for pod in plan.remove),
            reset_ready=tuple(pod for plan in plans.values() for pod in plan.reset_ready),
        )

    def status(
        self, old: apps.DaemonSetStatus, failure: ReplicaFailure | None, wall_ns: int
    ) -> apps.DaemonSetStatus:
        """Returns the new status, which equals `old` if nothing has changed.

        `failure` is why the last actions failed, if they did. Unlike Kubernetes, Orchestra reports that in a
        ReplicaFailure condition for DaemonSets too.
        """
        new = apps.DaemonSetStatus(
            observedGeneration=self.daemon.owner.metadata.generation,
            currentNumberScheduled=0,
            desiredNumberScheduled=0,
            numberMisscheduled=0,
            numberReady=0,
        )
        for field_name, count in self._counts.items():
            setattr(new, field_name, count)
        if failure is None and self._causes:
            # A back-off is reported as a failure with the reason BackOff.
            cause = next(iter(self._causes.values()))
            failure = ReplicaFailure(backoff.REASON, backoff.message_of(cause))
        copy_conditions(new, old, failure, wall_ns)
        return new


def _put(table: dict[str, T], key: str, value: T | None) -> None:
    """Sets an entry, or removes it if `value` is None."""
    if value is None:
        table.pop(key, None)
    else:
        table[key] = value
