"""The plan of a node: its Ready condition, its taints, and which of its pods to evict.

A node is lost as soon as the connection of its agent closes. Its Ready condition becomes Unknown, it gets the
taint unreachable, and its pods become unready. After a short grace they are evicted, so that they are
replaced elsewhere.

When most nodes are lost at once, the master or the network is probably at fault. As in the zones of
Kubernetes, 55 % of all nodes or more are a partial disruption, and all nodes a full one. Kubernetes makes an
exception for up to two lost nodes; here there is none, so that two of three nodes are a disruption, and the
only node of a cluster too. During a disruption one node is evicted at a time. During a full one pods stay
ready as well. After it the nodes that are still lost get some time to return.

While many nodes are lost, they are cut off: their pods leave all Services without being written. A pod that
is about to be removed then does not become unready first, which halves the writes before its replacement.

Times named *_ns are monotonic unless they are wall time.
Source: Kubernetes' pkg/controller/nodelifecycle and tainteviction.
"""

from collections.abc import Iterable, Mapping, Sequence
from enum import Enum

from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.control.controllers.plans.node_shutdown import ShutdownDeadlines, pods_to_evict
from orchestra.control.controllers.plans.pods import is_deleting, is_ready
from orchestra.objects.pods.admission import default_tolerations
from orchestra.objects.pods.fencing import LEASE_MS, is_pinned, needs_lease, safe_after_ns
from orchestra.objects.times import time_from_ns
from orchestra.pb import core

NOT_READY_TAINT = default_tolerations.NOT_READY_TAINT
UNREACHABLE_TAINT = default_tolerations.UNREACHABLE_TAINT
UNSCHEDULABLE_TAINT = "node.kubernetes.io/unschedulable"
# The reason of the condition Ready while a node's agent restarts.
RESTARTING = "AgentRestarting"
# The taint of each condition that agents report.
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
_MOST_PERCENT = 55
# A pod on a node that is cut off is not made unready if it is removed within this time.
_SOON_NS = 2 * NS_PER_SECOND
# Losses of this share of all nodes may be the beginning of a disruption, since they are noticed one by one.
_WAVE_PERCENT = 20
# Evictions then wait until no node has been lost for the first time span, but no longer than the second.
_WAVE_QUIET_NS = NS_PER_SECOND
_WAVE_LIMIT_NS = 10 * NS_PER_SECOND


class AgentState(Enum):
    """The state of a node's agent, as the leading master sees it."""

    CONNECTED = "connected"
    # Connected, and its machine is shutting down.
    SHUTTING_DOWN = "shutting-down"
    # Not connected since this master started, and its startup grace is not over.
    AWAITED = "awaited"
    # Disconnected with a promise to be back, and its time is not over.
    RESTARTING = "restarting"
    LOST = "lost"


class Disruption(Enum):
    """How much of the cluster is lost."""

    NONE = "none"
    PARTIAL = "partial"
    FULL = "full"


@dataclass(frozen=True, slots=True)
class NodeObserved:
    """A node, the state of its agent, and its pods.

    lost_at_ns: since when the agent is LOST. awaited_until_ns: when another state than LOST and CONNECTED
    ends. evict_not_before_ns: until when the node keeps its pods because of a disruption. lease_ns: the lease
    of the node's agent. taints_seen_ns: when each NoExecute taint (key, value) was first seen, for
    tolerationSeconds. shutdown: of a node that is SHUTTING_DOWN; None if no other node can take its pods.
    """

    node: core.Node
    agent: AgentState
    pods: Sequence[core.Pod]
    eviction_grace_ns: int
    disruption: Disruption = Disruption.NONE
    lost_at_ns: int = 0
    awaited_until_ns: int | None = None
    evict_not_before_ns: int = 0
    lease_ns: int = LEASE_MS * NS_PER_MS
    taints_seen_ns: Mapping[tuple[str, str], int] | None = None
    shutdown: ShutdownDeadlines | None = None
    # Whether Services have dropped the node's pods already.
    is_cut_off: bool = False


@dataclass(frozen=True, slots=True)
class Eviction:
    """A pod to delete. force: at once, since its agent is lost. grace_s: None for the pod's own."""

    pod: core.Pod
    force: bool
    grace_s: int | None = None


@dataclass(frozen=True, slots=True)
class NodePlan:
    """The actions for one node. condition and taints are None if they stay.

    unready: pods whose Ready condition becomes False. requeue_at_ns: when to reconcile the node again.
    """

    condition: core.NodeCondition | None = None
    taints: tuple[core.Taint, ...] | None = None
    unready: tuple[core.Pod, ...] = ()
    evict: tuple[Eviction, ...] = ()
    requeue_at_ns: int | None = None


def disruption_of(total: int, lost: int) -> Disruption:
    """The disruption while `lost` of `total` nodes are lost."""
    if lost == 0 or total == 0:
        return Disruption.NONE
    if lost >= total:
        return Disruption.FULL
    return Disruption.PARTIAL if lost * 100 >= total * _MOST_PERCENT else Disruption.NONE


def wave_ends_ns(total: int, lost: int, lost_at_ns: int, last_loss_ns: int) -> int:
    """Returns until when one of many lost nodes keeps its pods, because a disruption may be under way."""
    if lost * 100 < total * _WAVE_PERCENT:
        return 0
    return min(last_loss_ns + _WAVE_QUIET_NS, lost_at_ns + _WAVE_LIMIT_NS)


def ready_condition(node: core.Node) -> core.NodeCondition | None:
    """The node's Ready condition, None if it has none."""
    return next((found for found in node.status.conditions if found.type == READY), None)


def needs_pods(node: core.Node, agent: AgentState) -> bool:
    """Whether the plan depends on the node's pods. A new leader plans every node, and must not decode all."""
    is_tainted = any(taint.effect == NO_EXECUTE for taint in node.spec.taints)
    return is_tainted or agent in (AgentState.LOST, AgentState.SHUTTING_DOWN)


def plan(observed: NodeObserved, now_ns: int, wall_ns: int) -> NodePlan:
    """Plans the actions for one node. now_ns: monotonic; wall_ns: for times in the Node."""
    evict, evict_at = _evictions(observed, now_ns)
    waits = [at for at in (evict_at, observed.awaited_until_ns) if at is not None and at > now_ns]
    return NodePlan(
        condition=_condition(observed, wall_ns),
        taints=_taints(observed, wall_ns),
        unready=_unready(observed, now_ns),
        evict=evict,
        requeue_at_ns=min(waits, default=None),
    )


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


def _unready(observed: NodeObserved, now_ns: int) -> tuple[core.Pod, ...]:
    if observed.agent is not AgentState.LOST or observed.disruption is Disruption.FULL:
        return ()
    leaving = _evictions(observed, now_ns + _SOON_NS)[0] if observed.is_cut_off else ()
    removed = {each.pod.metadata.uid for each in leaving if each.force and not each.pod.metadata.finalizers}
    return tuple(pod for pod in observed.pods if pod.metadata.uid not in removed and is_ready(pod))


def _evictions(observed: NodeObserved, now_ns: int) -> tuple[tuple[Eviction, ...], int | None]:
    """The pods to evict now, and when the next one is due."""
    if observed.agent is AgentState.SHUTTING_DOWN:
        if observed.shutdown is None:
            return (), None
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
    floor_ns = observed.lost_at_ns + observed.eviction_grace_ns if lost else 0
    if lost:
        floor_ns = max(floor_ns, observed.evict_not_before_ns)
    due: list[Eviction] = []
    next_ns: int | None = None
    for pod in observed.pods:
        if is_pinned(pod) if lost else is_deleting(pod):
            continue
        # Tolerations do not keep a pod that is being deleted.
        until_ns: int | None = 0
        if not is_deleting(pod):
            until_ns = tolerated_until_ns(
                default_tolerations.effective_tolerations(pod), taints, seen, now_ns
            )
        if until_ns is None:
            continue
        at_ns = max(until_ns, floor_ns)
        if lost and needs_lease(pod):
            at_ns = max(at_ns, observed.lost_at_ns + safe_after_ns(observed.lease_ns))
        if at_ns <= now_ns:
            # A leased pod is marked first: an agent that returns at this moment must not start it again.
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
    of_pod: Iterable[core.Toleration],
    taints: Sequence[core.Taint],
    seen_ns: Mapping[tuple[str, str], int],
    now_ns: int,
) -> int | None:
    """Until when a pod tolerates the taints: 0 if not at all, None without limit."""
    known = list(of_pod)
    until: int | None = None
    for taint in taints:
        covering = [toleration for toleration in known if tolerates(toleration, taint)]
        if not covering:
            return 0
        limits = [t.tolerationSeconds for t in covering if t.HasField("tolerationSeconds")]
        if not limits:
            continue
        since = seen_ns.get((taint.key, taint.value), now_ns)
        at = since + max(0, min(limits)) * NS_PER_SECOND
        until = at if until is None else min(until, at)
    return until
