"""Decides which pods a DaemonSet creates and deletes on one node.

`daemon_set_rollouts` combines the nodes' plans, and decides when it is a node's *turn* in a rolling update,
that is, when maxUnavailable or maxSurge lets the node replace its *old* pod, the one with an earlier
template.

Source: Kubernetes' pkg/controller/daemon. Unlike in Kubernetes, a node that is not ready gets no pod whatever
the template tolerates, so that a dead machine does not hold up later updates.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from orchestra.control.controllers.node.plans import lifecycle
from orchestra.control.controllers.plans.failover import tolerates
from orchestra.control.controllers.plans.ownership import plan_ownership
from orchestra.control.controllers.plans.pods import (
    is_active,
    is_available,
    is_deleting,
    is_finished,
    pod_from_template,
)
from orchestra.control.controllers.workloads.plans.replica_sets import next_available_at, ready_in_future
from orchestra.objects.pods.admission.default_tolerations import NOT_READY_TAINT, UNREACHABLE_TAINT
from orchestra.objects.pods.placement import pin_to_node, selects_node
from orchestra.objects.pods.readiness import is_marked_node_lost, is_ready
from orchestra.objects.strategies.daemon_set import GENERATION_LABEL, uses_surge
from orchestra.objects.times import ns_of
from orchestra.objects.workloads.controller_revisions import REVISION_LABEL, revision_of
from orchestra.pb import apps, core

_NO_NETWORK_TAINT = lifecycle.PRESSURE_TAINTS["NetworkUnavailable"]
# The taints, as (key, effect), that daemon pods tolerate. No other node can take over such a pod, so it stays
# when its own node has a problem. Only a hostNetwork pod tolerates _NO_NETWORK_TAINT.
_TOLERATED = (
    (NOT_READY_TAINT, lifecycle.NO_EXECUTE),
    (UNREACHABLE_TAINT, lifecycle.NO_EXECUTE),
    (lifecycle.UNSCHEDULABLE_TAINT, lifecycle.NO_SCHEDULE),
    *((key, lifecycle.NO_SCHEDULE) for key in lifecycle.PRESSURE_TAINTS.values()),
)


class DaemonSetGeneration:
    """One generation of a DaemonSet: the pods that it creates, and the nodes that it runs on."""

    def __init__(self, owner: apps.DaemonSet, revision: str) -> None:
        self.owner = owner
        # The hash of the DaemonSet's template.
        self.revision = revision
        self.is_rolling_update = owner.spec.updateStrategy.type == "RollingUpdate"
        # Whether maxSurge is set, so that a node's new pod starts before its old pod is deleted.
        self.uses_surge = uses_surge(owner)
        self._generation = str(owner.metadata.generation)
        self._pod = pod_from_template(owner)
        self._pod.metadata.labels.update({REVISION_LABEL: revision, GENERATION_LABEL: self._generation})
        _add_tolerations(self._pod.spec)

    def pod_for(self, node: str) -> core.Pod:
        """Builds a pod for a node. The scheduler binds it, and so checks the node's resources and ports."""
        pod = core.Pod()
        pod.CopyFrom(self._pod)
        pin_to_node(pod.spec, node)
        return pod

    def is_current(self, pod: core.Pod) -> bool:
        """Whether a pod has the current template."""
        return revision_of(pod) == self.revision

    def has_created(self, pod: core.Pod) -> bool:
        """Whether this generation created the pod, that is, the DaemonSet's spec has not changed since."""
        return pod.metadata.labels.get(GENERATION_LABEL) == self._generation

    def may_stay_on(self, node: core.Node) -> bool:
        """Whether an existing pod may keep running on the node."""
        return selects_node(self._pod.spec, node) and self._tolerates(node, lifecycle.NO_EXECUTE)

    def may_start_on(self, node: core.Node) -> bool:
        """Whether the node should have a pod, so that one is created if it has none."""
        return is_ready(node) and self._tolerates(node, lifecycle.NO_SCHEDULE) and self.may_stay_on(node)

    def _tolerates(self, node: core.Node, effect: str) -> bool:
        taints = (taint for taint in node.spec.taints if taint.effect == effect)
        return all(any(tolerates(each, taint) for each in self._pod.spec.tolerations) for taint in taints)


def _add_tolerations(spec: core.PodSpec) -> None:
    added = [(key, effect) for key, effect in _TOLERATED if key != _NO_NETWORK_TAINT or spec.hostNetwork]
    own = [each for each in spec.tolerations if (each.key, each.effect) not in added]
    del spec.tolerations[:]
    spec.tolerations.extend(own)
    spec.tolerations.extend(
        core.Toleration(key=key, operator="Exists", effect=effect) for key, effect in added
    )


def is_relevant_node_change(old: core.Node | None, new: core.Node | None) -> bool:
    """Whether a change of a node can change which daemons it runs."""
    if old is None or new is None:
        return True
    return (
        is_ready(old) != is_ready(new)
        or old.spec.taints != new.spec.taints
        or old.metadata.labels != new.metadata.labels
    )


@dataclass(slots=True)
class DaemonNodePlan:
    """The plan for one node: what to do now, what to do in its turn, and how the node is counted."""

    # Whether to create a pod on the node.
    create: bool = False
    # The active pods to delete gracefully.
    delete: tuple[core.Pod, ...] = ()
    # The finished pods to delete. The controller records an Event that says whether each has failed.
    remove: tuple[core.Pod, ...] = ()
    # The pods that the selector no longer matches. They lose their owner reference.
    release: tuple[core.Pod, ...] = ()
    # The pods whose Ready condition has a time in the future, due to clock skew. It is reset to the present.
    reset_ready: tuple[core.Pod, ...] = ()
    # The available old pod that a rolling update replaces when it is this node's turn.
    outdated: core.Pod | None = None
    # Whether the node counts against maxUnavailable or maxSurge.
    in_update: bool = False
    # The names of the counters in the DaemonSet's status that include this node.
    status_counters: tuple[str, ...] = ()
    # The template hashes of the node's pods. Their ControllerRevisions are kept when the history is pruned.
    revisions: tuple[str, ...] = ()
    # The next wall time at which a ready pod has been ready for minReadySeconds, and so becomes available.
    available_at_ns: int | None = None

    @property
    def has_actions(self) -> bool:
        """Whether there is anything to do."""
        return bool(self.create or self.delete or self.remove or self.release or self.reset_ready)


def plan(
    daemon: DaemonSetGeneration,
    node: core.Node | None,
    pods: Sequence[core.Pod],
    now_ns: int,
    *,
    held: bool = False,
) -> DaemonNodePlan:
    """Plans for one node. `node` is None if the Node does not exist.

    `pods` are the DaemonSet's pods on that node, and `now_ns` is wall time. `held` means that the node is in
    a back-off and gets no new pod yet, because its last pod failed, or was gone soon after its creation.
    """
    ownership = plan_ownership(daemon.owner, pods)
    min_ready_seconds = daemon.owner.spec.minReadySeconds
    active = sorted(filter(is_active, ownership.owned), key=_rank)
    available = [pod for pod in active if is_available(pod, min_ready_seconds, now_ns)]
    is_eligible = node is not None and daemon.may_start_on(node)
    if is_eligible and any(map(is_marked_node_lost, active)):
        # The control plane marked a pod as not ready when it lost contact with the node. The node is back,
        # and the pod probably works, so wait for the node to report its status. Otherwise a rolling update
        # would take an old pod for broken and replace it at once, regardless of maxUnavailable.
        node_plan = DaemonNodePlan(in_update=True)
    elif is_eligible:
        has_terminating_pod = any(is_deleting(pod) and not is_finished(pod) for pod in ownership.owned)
        plan_eligible_node = _plan_with_surge if daemon.uses_surge else _plan_without_surge
        node_plan = plan_eligible_node(daemon, active, available, has_terminating_pod)
    elif node is not None and daemon.may_stay_on(node):
        # The node keeps its pods but gets no new one, for example because it is not ready. The updated daemon
        # may be what broke the node, as a faulty network plugin would. So while an updated pod is unavailable
        # here, the node counts against maxUnavailable or maxSurge, and the update does not spread.
        node_plan = DaemonNodePlan(
            in_update=any(daemon.has_created(pod) and pod not in available for pod in active)
        )
    else:
        node_plan = DaemonNodePlan(delete=tuple(active))
    if held and is_eligible:
        # Finished pods are not removed yet, so that the user can read their status and logs. The node goes on
        # counting against maxUnavailable or maxSurge, so a bad update stops here.
        node_plan.in_update |= node_plan.outdated is not None
        node_plan.create = False
        node_plan.outdated = None
    else:
        node_plan.remove = tuple(pod for pod in ownership.owned if is_finished(pod) and not is_deleting(pod))
    node_plan.release = ownership.release
    node_plan.reset_ready = ready_in_future(active, min_ready_seconds, now_ns)
    # The status counts a terminating pod until it has ended, as in Kubernetes.
    running = [pod for pod in ownership.owned if not is_finished(pod)]
    node_plan.status_counters = _status_counters(
        daemon, is_eligible, running, any(is_available(pod, min_ready_seconds, now_ns) for pod in running)
    )
    node_plan.revisions = tuple(map(revision_of, ownership.owned))
    node_plan.available_at_ns = next_available_at(active, min_ready_seconds, now_ns)
    return node_plan


def _rank(pod: core.Pod) -> tuple[bool, bool, int, str]:
    """Returns a sort key for the pods of one node, by which the pod to keep comes first."""
    return not is_ready(pod), not pod.spec.nodeName, ns_of(pod.metadata.creationTimestamp), pod.metadata.name


def _plan_without_surge(
    daemon: DaemonSetGeneration, active: list[core.Pod], available: list[core.Pod], has_terminating_pod: bool
) -> DaemonNodePlan:
    """Plans a node without surge: the new pod is created only once the old one is gone."""
    if not active:
        return DaemonNodePlan(create=not has_terminating_pod, in_update=True)
    kept = (available or active)[0]
    is_old = daemon.is_rolling_update and not daemon.is_current(kept)
    if is_old and not available:
        return DaemonNodePlan(delete=tuple(active), in_update=True)
    surplus = tuple(pod for pod in active if pod is not kept)
    return DaemonNodePlan(delete=surplus, outdated=kept if is_old else None, in_update=not available)


def _plan_with_surge(
    daemon: DaemonSetGeneration, active: list[core.Pod], available: list[core.Pod], has_terminating_pod: bool
) -> DaemonNodePlan:
    """Plans a node with surge: an available old pod is deleted only once the new one is available."""
    new = next((pod for pod in (*available, *active) if daemon.is_current(pod)), None)
    old = None if new in available else next((pod for pod in available if not daemon.is_current(pod)), None)
    surplus = tuple(pod for pod in active if pod is not new and pod is not old)
    # Whether the node has an extra pod that must be gone before a new one may start beside the old one.
    crowded = has_terminating_pod or bool(surplus)
    awaits_turn = new is None and old is not None and not crowded
    return DaemonNodePlan(
        create=new is None and old is None,
        delete=surplus,
        outdated=old if awaits_turn else None,
        in_update=crowded or not (awaits_turn or new in available),
    )


def _status_counters(
    daemon: DaemonSetGeneration, is_eligible: bool, pods: Sequence[core.Pod], has_available_pod: bool
) -> tuple[str, ...]:
    """Returns the names of the status counters that include a node with these pods."""
    if not is_eligible:
        return ("numberMisscheduled",) if pods else ()
    fields = {
        "desiredNumberScheduled": True,
        "currentNumberScheduled": bool(pods),
        "updatedNumberScheduled": bool(pods) and all(map(daemon.is_current, pods)),
        "numberReady": any(map(is_ready, pods)),
        "numberAvailable": has_available_pod,
        "numberUnavailable": not has_available_pod,
    }
    return tuple(name for name, counts in fields.items() if counts)
