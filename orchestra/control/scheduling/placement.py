"""Chooses the node for one pending pod, like kube-scheduler's scheduling cycle.

It collects the constraints of the pod's PersistentVolumeClaims ("claims"), ResourceClaims and
NetworkPolicies, runs the filters and scores of `algorithm/`, and plans a preemption if no node fits. It
writes nothing to the store.
"""

from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from orchestra.base.clock import Clock
from orchestra.control.home.applications import Standing
from orchestra.control.home.tracker import Home
from orchestra.control.scheduling.algorithm.preemption import Preemption
from orchestra.control.scheduling.cache import SchedulerCache
from orchestra.control.scheduling.model.pod_shape import PodShape, as_placed, shape_of
from orchestra.control.scheduling.preemptor import Preemptor
from orchestra.control.scheduling.volume_constraints import PodClaims, VolumeNeeds
from orchestra.informers.storage_capacity import CapacityTracker
from orchestra.objects.traffic.selecting import PolicySelections
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.control.scheduling.device_claims import DeviceClaims
    from orchestra.control.scheduling.devices.constraints import DeviceNeeds

# After this many units of work, of about a microsecond each, DecisionPaused interrupts the attempt. The pod
# is queued again, and its next attempt reuses the cached results so far.
WORK_BUDGET_UNITS = 1500


class Attempt(NamedTuple):
    """The result of trying to place one pod."""

    # The node on which the pod is now reserved, or None.
    node: str | None
    # The constraints of the pod's claims. If no node fits without preemption, `needs.obstacle` says why.
    needs: VolumeNeeds
    # The victims that have to leave `node` first, or None.
    preemption: Preemption | None
    # If all nodes were filtered out and preemption does not help: the shape, with its volume constraints.
    rejected_shape: PodShape | None
    # The constraints of the pod's ResourceClaims, or None if it needs none.
    devices: "DeviceNeeds | None"


class Placer:
    """Places pods in a scheduler's cache. `space` tracks the free space on the nodes' disks."""

    def __init__(
        self,
        cache: SchedulerCache,
        claims: PodClaims,
        selections: PolicySelections,
        home: Home,
        preemptor: Preemptor,
        space: CapacityTracker,
        clock: Clock,
    ) -> None:
        self._cache = cache
        self._claims = claims
        self._selections = selections
        self._home = home
        self._preemptor = preemptor
        self._space = space
        self._clock = clock

    def place(self, key: str, uid: str, pod: core.Pod, device_claims: "DeviceClaims | None") -> Attempt:
        """Chooses a node for a pod, and reserves the pod there in the view. Raises: DecisionPaused.

        After a preemption the pod does not fit yet, but its reservation keeps other pods from taking the
        resources that its victims free.
        """
        cache = self._cache
        view = cache.view
        cycle = cache.cycle
        shape = shape_of(pod)
        policy = self._selections.first_of(pod)
        previous_name = view.node_of(uid) or cache.previous_nodes.get(uid)
        if previous_name:
            cache.previous_nodes[uid] = previous_name
        view.release(uid)
        cache.reserved.pop(uid, None)
        needs = self._claims.needs(pod)
        constrained = shape
        if (confinement := self._home.confinement(pod)) is not None:
            needs.is_too_new = confinement.standing is Standing.TOO_NEW
            if confinement.standing.stays_at_home:
                constrained = replace(shape, home_nodes=confinement.standing.spread_nodes(confinement.nodes))
                needs.nodes.append((confinement.nodes, confinement.standing.rejection_reason))
            elif not needs.selected_node:
                needs.avoided |= view.nodes.keys() - confinement.nodes
        node = None
        preemption = None
        rejected_shape = None
        devices = None
        if needs.nodes or policy:
            constrained = replace(
                constrained,
                claim_constraints=tuple(needs.nodes),
                claim_scores=tuple(needs.scores),
                policy=policy,
            )
        if device_claims is not None and not needs.obstacle:
            with view.node_index.work_budget.limited(WORK_BUDGET_UNITS):
                devices = device_claims.needs(pod, constrained)
            if devices is not None:
                needs.obstacle = devices.obstacle
                constrained = devices.constrain(constrained)
        if not needs.obstacle:
            # The node of an earlier attempt is kept if it fits, because volumes may be provisioned there.
            previous = view.nodes.get(previous_name or needs.selected_node or pod.status.nominatedNodeName)
            with view.node_index.work_budget.limited(WORK_BUDGET_UNITS):
                if needs.avoided:
                    constrained = cycle.preferring(constrained, view.nodes.keys() - needs.avoided)
                if previous is not None and cycle.rejection_reason(constrained, previous) is None:
                    node = previous.name
                else:
                    decision = cycle.choose(constrained)
                    node = decision.node
                    needs.obstacle = "" if decision.node else decision.message
                if node is None:
                    preemption = self._preemptor.plan(cache, pod, constrained)
            if node is None:
                # Retry the pod once a disk that was too full for its claims has enough space.
                self._space.notify_when_satisfiable(needs.refused)
                if preemption:
                    node = preemption.node
                else:
                    rejected_shape = constrained
        elif needs.exclusive_users:
            preemption = self._preemptor.plan_for_claim(cache, pod, constrained, needs.exclusive_users)
            node = preemption.node if preemption else None
        cache.previous_nodes.pop(uid, None)
        if node is not None:
            view.place(uid, node, as_placed(shape))
            cache.reserved[uid] = key
        if previous_name not in (None, node):
            # The pod has given up a reservation, which other pods may need.
            cache.queue.retry_unschedulable(self._clock.monotonic_ns())
        return Attempt(node, needs, preemption, rejected_shape, devices)
