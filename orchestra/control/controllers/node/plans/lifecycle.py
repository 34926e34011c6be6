"""Decides a node's Ready condition, its taints, and which of its pods to evict.

These are pure functions, which the node lifecycle and taint eviction controllers call. The controllers run on
the leading *master* (control plane server). Each node's *agent* (its daemon, like the kubelet) keeps a
connection to that master open, its *session*.

A node is *lost* as soon as the connection of its agent closes. Its Ready condition becomes Unknown, it gets
the `unreachable` taint, and its pods become unready. After a short grace period they are evicted, so that
they are replaced elsewhere.

When most nodes are lost at once, the master or the network is probably at fault. The loss of at least 55 % of
all nodes is a partial *disruption*, and the loss of all nodes is a full one. (Kubernetes has these states for
each zone.) Unlike in Kubernetes, this also holds in small clusters, as when two of three nodes are lost.
During a disruption, the pods of only one node are evicted at a time. When a disruption ends, evictions from
the nodes that are still lost wait for a further grace period.

During a full disruption, such as a slow boot of the only node, no node could run a replacement. So pods
stay ready until their eviction would be due, and then only become unready. Pods with a controller are evicted
five minutes later, because the node autoscaler adds a node only for pending pods. Other pods stay.

While many nodes are lost (16 or more by default), but not all, the lost nodes are *cut off*. The
EndpointSlice controller then treats their pods as not ready, without waiting for each pod's status to be
written.

In a cluster of several sites, a lost node may be *held*: only the link to its site may be down, so its pods
are marked as not ready, but are not evicted (see `framework/sites.py`).

A StatefulSet's pod must not be replaced while it may still run on a lost node. The pod's annotation
`orchestra.dev/at-most-one` selects one of two protections:

- "true": the pod *needs a lease*. It runs only while the master keeps confirming its agent's heartbeats. (No
  Lease object is involved.) The agent stops the pod when the last confirmation is `lease_ns` old, and the pod
  is evicted only after that.
- "pinned": the pod has its data on its node, and is never evicted from a lost node.

All times are monotonic, except for `wall_ns`.
Source: Kubernetes' pkg/controller/nodelifecycle and tainteviction.
"""

from collections.abc import Iterable, Mapping, Sequence
from enum import Enum

from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.control.controllers.plans.node_shutdown import ShutdownDeadlines, pods_to_evict
from orchestra.control.controllers.plans.ownership import controller_of
from orchestra.control.controllers.plans.pods import is_deleting, is_finished, is_ready
from orchestra.objects.nodes.out_of_service import is_out_of_service
from orchestra.objects.pods.admission import default_tolerations
from orchestra.objects.pods.fencing import LEASE_MS, is_pinned, needs_lease, safe_after_ns
from orchestra.objects.pods.readiness import SITE_CUT_OFF, is_marked_cut_off
from orchestra.objects.times import format_duration, time_from_ns
from orchestra.pb import core

NOT_READY_TAINT = default_tolerations.NOT_READY_TAINT
UNREACHABLE_TAINT = default_tolerations.UNREACHABLE_TAINT
UNSCHEDULABLE_TAINT = "node.kubernetes.io/unschedulable"
# The reason of the Ready condition while a node's agent restarts.
RESTARTING = "AgentRestarting"
# The taint that corresponds to each node condition that agents report.
PRESSURE_TAINTS: Mapping[str, str] = {
    "MemoryPressure": "node.kubernetes.io/memory-pressure",
    "DiskPressure": "node.kubernetes.io/disk-pressure",
    "PIDPressure": "node.kubernetes.io/pid-pressure",
    "NetworkUnavailable": "node.kubernetes.io/network-unavailable",
}
MANAGED_TAINTS = (NOT_READY_TAINT, UNREACHABLE_TAINT, UNSCHEDULABLE_TAINT, *PRESSURE_TAINTS.values())

NO_SCHEDULE = "NoSchedule"
NO_EXECUTE = "NoExecute"

READY = "Ready"
# The share of lost nodes at which a partial disruption begins.
_DISRUPTION_PERCENT = 55
# How much longer a full disruption delays evictions than a partial one.
_FULL_DISRUPTION_DELAY_NS = 300 * NS_PER_SECOND
# A pod on a node that is cut off is not marked as unready if it will be removed within this time. That saves
# a write, and the pod gets no traffic anyway.
_IMMINENT_REMOVAL_NS = 2 * NS_PER_SECOND
# A *wave* is a period in which at least this share of all nodes is lost. The master notices losses one by
# one, so a wave may be the beginning of a disruption.
_WAVE_PERCENT = 20
# During a wave, evictions from cut-off nodes wait until no further node has been lost for this long.
_WAVE_QUIET_NS = NS_PER_SECOND
# But they wait at most this long after the loss of their own node.
_WAVE_LIMIT_NS = 10 * NS_PER_SECOND


class AgentState(Enum):
    """The state of a node's agent, as the leading master sees it."""

    CONNECTED = "connected"
    # Connected, and its machine is shutting down.
    SHUTTING_DOWN = "shutting-down"
    # Not connected since this master started, but its grace period for connecting is not over.
    AWAITED = "awaited"
    # Disconnected after telling the master that it will restart, and its time to reconnect is not over.
    RESTARTING = "restarting"
    LOST = "lost"


class Disruption(Enum):
    """How much of the cluster is lost."""

    NONE = "none"
    PARTIAL = "partial"
    FULL = "full"


@dataclass(frozen=True, slots=True)
class NodeObserved:
    """The inputs of a plan: a node, the state of its agent, and its pods."""

    node: core.Node
    agent: AgentState
    # May be empty if `needs_pods` is False.
    pods: Sequence[core.Pod]
    # The minimum time from the loss of a node to the eviction of its pods.
    eviction_grace_ns: int
    disruption: Disruption = Disruption.NONE
    # When the node was lost. Meaningful only in the state LOST.
    lost_at_ns: int = 0
    # For AWAITED and RESTARTING, the agent's deadline for connecting. For SHUTTING_DOWN, when the pods with a
    # system-critical priority are evicted. None in the other states. The node is reconciled at that time.
    awaited_until_ns: int | None = None
    # The time until which a lost node keeps its pods because of a disruption or a wave.
    evict_not_before_ns: int = 0
    # How long the agent may run the pods that need a lease after its last confirmed heartbeat.
    lease_ns: int = LEASE_MS * NS_PER_MS
    # When each NoExecute taint was first seen, by (key, value). tolerationSeconds count from that time.
    taints_seen_ns: Mapping[tuple[str, str], int] | None = None
    # In the state SHUTTING_DOWN: when to evict the pods with a system-critical priority, and when the machine
    # will be down. It is None, and nothing is evicted, if no other node could take the pods.
    shutdown: ShutdownDeadlines | None = None
    # Whether the EndpointSlice controller already treats all of the node's pods as not ready.
    is_cut_off: bool = False
    # For a lost node that is held: when the hold ends. Otherwise None.
    held_until_ns: int | None = None
    # The site's name if the node is held and its whole site is disconnected. Otherwise "".
    cut_off_site: str = ""


@dataclass(frozen=True, slots=True)
class Eviction:
    """A pod to delete."""

    pod: core.Pod
    # Whether to delete it without a grace period, because no agent is there to confirm its termination.
    force: bool
    # The grace period in seconds, or None for the pod's own.
    grace_s: int | None = None


@dataclass(frozen=True, slots=True)
class NodePlan:
    """The actions for one node."""

    # The new Ready condition, or None if it stays as it is.
    condition: core.NodeCondition | None = None
    # All taints that the node should have, or None if they stay as they are.
    taints: tuple[core.Taint, ...] | None = None
    # The pods whose Ready condition becomes False.
    unready: tuple[core.Pod, ...] = ()
    evict: tuple[Eviction, ...] = ()
    # When to reconcile the node again, even if nothing changes.
    requeue_at_ns: int | None = None


def disruption_of(total: int, lost: int) -> Disruption:
    """Returns the disruption state while `lost` of `total` nodes are lost."""
    if lost == 0 or total == 0:
        return Disruption.NONE
    if lost >= total:
        return Disruption.FULL
    return Disruption.PARTIAL if lost * 100 >= total * _DISRUPTION_PERCENT else Disruption.NONE


def wave_ends_ns(total: int, lost: int, lost_at_ns: int, last_loss_ns: int) -> int:
    """Returns the time until which a cut-off node keeps its pods during a wave, or 0 if there is no wave.

    `lost_at_ns` is when this node was lost, and `last_loss_ns` is the latest loss of any node.
    """
    if lost * 100 < total * _WAVE_PERCENT:
        return 0
    return min(last_loss_ns + _WAVE_QUIET_NS, lost_at_ns + _WAVE_LIMIT_NS)


def ready_condition(node: core.Node) -> core.NodeCondition | None:
    """Returns the node's Ready condition, or None if it has none."""
    return next((found for found in node.status.conditions if found.type == READY), None)


def needs_pods(node: core.Node, agent: AgentState) -> bool:
    """Whether the plan depends on the node's pods.

    The caller skips fetching the pods otherwise, because decoding them from the informer's cache is slow.
    """
    is_tainted = any(taint.effect == NO_EXECUTE for taint in node.spec.taints)
    return is_tainted or agent in (AgentState.LOST, AgentState.SHUTTING_DOWN)


def plan(observed: NodeObserved, now_ns: int, wall_ns: int) -> NodePlan:
    """Plans the actions for one node. `wall_ns` is used only for the timestamps that are written."""
    evict, evict_at = _evictions(observed, now_ns)
    times_ns = (evict_at, observed.awaited_until_ns, observed.held_until_ns, _ready_until_ns(observed))
    deadlines_ns = [at for at in times_ns if at is not None and at > now_ns]
    return NodePlan(
        condition=_condition(observed, wall_ns),
        taints=_taints(observed, wall_ns),
        unready=_unready(observed, now_ns),
        evict=evict,
        requeue_at_ns=min(deadlines_ns, default=None),
    )


# The status, reason and message of the Ready condition in each state.
_CONDITIONS: Mapping[AgentState, tuple[str, str, str]] = {
    AgentState.CONNECTED: ("True", "AgentReady", "the agent's session is open"),
    AgentState.SHUTTING_DOWN: ("False", "NodeShutdown", "the machine is shutting down"),
    AgentState.RESTARTING: (
        "Unknown",
        RESTARTING,
        "the agent restarts, its pods keep running",
    ),
    AgentState.LOST: ("Unknown", "NodeStatusUnknown", "the agent has no open session"),
}


def _condition(observed: NodeObserved, wall_ns: int) -> core.NodeCondition | None:
    if observed.agent is AgentState.AWAITED:
        return None
    status, reason, message = _CONDITIONS[observed.agent]
    if observed.cut_off_site and observed.held_until_ns is not None:
        reason = SITE_CUT_OFF
        timeout = format_duration(observed.held_until_ns - observed.lost_at_ns)
        message = (
            f'no node of site "{observed.cut_off_site}" is connected. Its pods are kept for up to {timeout}, '
            "because only the link to the site may be down"
        )
    before = ready_condition(observed.node)
    if before is not None and (before.status, before.reason, before.message) == (status, reason, message):
        return None
    now = time_from_ns(wall_ns)
    return core.NodeCondition(
        type=READY,
        status=status,
        reason=reason,
        message=message,
        lastHeartbeatTime=now,
        lastTransitionTime=before.lastTransitionTime if before and before.status == status else now,
    )


def _taints(observed: NodeObserved, wall_ns: int) -> tuple[core.Taint, ...] | None:
    spec = observed.node.spec
    wanted: list[tuple[str, str]] = []
    if spec.unschedulable:
        wanted.append((UNSCHEDULABLE_TAINT, NO_SCHEDULE))
    wanted += [
        (PRESSURE_TAINTS[condition.type], NO_SCHEDULE)
        for condition in observed.node.status.conditions
        if condition.type in PRESSURE_TAINTS and condition.status == "True"
    ]
    if observed.agent is AgentState.LOST:
        wanted += [(UNREACHABLE_TAINT, NO_SCHEDULE), (UNREACHABLE_TAINT, NO_EXECUTE)]
    elif observed.agent in (AgentState.RESTARTING, AgentState.SHUTTING_DOWN):
        wanted.append((NOT_READY_TAINT, NO_SCHEDULE))
    elif observed.agent is AgentState.AWAITED:
        # The present taints stay until the agent connects or is lost.
        wanted += [(t.key, t.effect) for t in spec.taints if t.key in (NOT_READY_TAINT, UNREACHABLE_TAINT)]
    present = {(t.key, t.effect): t for t in spec.taints if t.key in MANAGED_TAINTS}
    if set(present) == set(wanted):
        return None
    result = [taint for taint in spec.taints if taint.key not in MANAGED_TAINTS]
    for key, effect in wanted:
        taint = present.get((key, effect))
        if taint is None:
            taint = core.Taint(key=key, effect=effect)
            if effect == NO_EXECUTE:
                taint.timeAdded.CopyFrom(time_from_ns(wall_ns))
        result.append(taint)
    return tuple(result)


def _ready_until_ns(observed: NodeObserved) -> int:
    """Returns the time until which a full disruption keeps the node's pods ready, or 0 if there is none."""
    if observed.disruption is not Disruption.FULL:
        return 0
    return max(observed.evict_not_before_ns, observed.held_until_ns or 0)


def _unready(observed: NodeObserved, now_ns: int) -> tuple[core.Pod, ...]:
    if observed.agent is not AgentState.LOST or now_ns < _ready_until_ns(observed):
        return ()
    if observed.held_until_ns is not None:
        # Unready pods are marked too, so that their ReplicaSets start temporary replicas.
        return tuple(pod for pod in observed.pods if not is_finished(pod) and not is_marked_cut_off(pod))
    leaving = _evictions(observed, now_ns + _IMMINENT_REMOVAL_NS)[0] if observed.is_cut_off else ()
    removed = {each.pod.metadata.uid for each in leaving if each.force and not each.pod.metadata.finalizers}
    return tuple(pod for pod in observed.pods if pod.metadata.uid not in removed and is_ready(pod))


def _evictions(observed: NodeObserved, now_ns: int) -> tuple[tuple[Eviction, ...], int | None]:
    """Returns the evictions that are due now, and the time at which the next one is due, if any."""
    if observed.agent is AgentState.SHUTTING_DOWN:
        if observed.shutdown is None:
            return (), None
        # Pods with a system-critical priority are evicted after all others, or at their deadline if sooner.
        evicted = pods_to_evict(observed.pods, observed.shutdown, now_ns)
        return tuple(Eviction(pod, force=False, grace_s=grace_s) for pod, grace_s in evicted), None
    lost = observed.agent is AgentState.LOST
    seen = dict(observed.taints_seen_ns or {})
    taints = [
        taint
        for taint in observed.node.spec.taints
        if taint.effect == NO_EXECUTE and taint.key not in (UNREACHABLE_TAINT, NOT_READY_TAINT)
    ]
    if lost:
        taints.append(core.Taint(key=UNREACHABLE_TAINT, effect=NO_EXECUTE))
        seen[UNREACHABLE_TAINT, ""] = observed.lost_at_ns
    if not taints:
        return (), None
    # With the taint out-of-service, an administrator has confirmed that the machine is switched off.
    may_be_running = lost and not is_out_of_service(observed.node)
    not_before_ns = 0
    if may_be_running:
        not_before_ns = max(observed.lost_at_ns + observed.eviction_grace_ns, observed.evict_not_before_ns)
    due: list[Eviction] = []
    next_ns: int | None = None
    for pod in observed.pods:
        if lost and is_pinned(pod):
            continue
        if not lost and is_deleting(pod):
            # Its agent will finish the deletion.
            continue
        # Tolerations do not keep a pod that is being deleted.
        until_ns: int | None = 0
        if not is_deleting(pod):
            # As in Kubernetes, admission gives pods a default toleration of 300 s for the `unreachable`
            # taint. `effective_tolerations` omits it, because Orchestra waits `eviction_grace_ns` instead.
            until_ns = tolerated_until_ns(
                default_tolerations.effective_tolerations(pod), taints, seen, now_ns
            )
        if until_ns is None:
            continue
        at_ns = max(until_ns, not_before_ns)
        if may_be_running and observed.disruption is Disruption.FULL and not is_deleting(pod):
            if controller_of(pod.metadata) is None:
                continue
            at_ns = max(at_ns, not_before_ns + _FULL_DISRUPTION_DELAY_NS)
        if observed.held_until_ns is not None and not is_deleting(pod):
            at_ns = max(at_ns, observed.held_until_ns)
        if may_be_running and needs_lease(pod):
            # This waits for the lease's duration, plus margins for clock drift and for killing the pod.
            at_ns = max(at_ns, observed.lost_at_ns + safe_after_ns(observed.lease_ns))
        if at_ns <= now_ns:
            # On a lost node, a pod that needs a lease is deleted in two steps. A graceful deletion sets its
            # deletionTimestamp, and the node's next reconciliation force-deletes it. If the agent reconnects
            # in between, it sees the deletionTimestamp, and does not restart the pod.
            due.append(Eviction(pod, force=lost and (is_deleting(pod) or not needs_lease(pod))))
        elif next_ns is None or at_ns < next_ns:
            next_ns = at_ns
    return tuple(due), next_ns


def tolerates(toleration: core.Toleration, taint: core.Taint) -> bool:
    """Whether a toleration covers a taint."""
    if toleration.effect and toleration.effect != taint.effect:
        return False
    if toleration.key and toleration.key != taint.key:
        return False
    if toleration.operator == "Exists":
        return True
    return bool(toleration.key) and toleration.value == taint.value


def tolerated_until_ns(
    pod_tolerations: Iterable[core.Toleration],
    taints: Sequence[core.Taint],
    seen_ns: Mapping[tuple[str, str], int],
    now_ns: int,
) -> int | None:
    """Returns the time until which a pod tolerates all the taints: 0 if not at all, and None if forever.

    `seen_ns` has the time at which each taint was first seen, by its key and value.
    """
    tolerations = list(pod_tolerations)
    until: int | None = None
    for taint in taints:
        # As in Kubernetes, only the first toleration that matches a taint counts.
        toleration = next((each for each in tolerations if tolerates(each, taint)), None)
        if toleration is None:
            return 0
        if not toleration.HasField("tolerationSeconds"):
            continue
        since = seen_ns.get((taint.key, taint.value), now_ns)
        at = since + max(0, toleration.tolerationSeconds) * NS_PER_SECOND
        until = at if until is None else min(until, at)
    return until
