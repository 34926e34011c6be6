"""Decides a node's Ready condition, its taints, and what happens to its pods.

A node is *lost* as soon as its session ends. It gets the `unreachable` taint, and its pods become unready.
The next steps follow each pod's `FailoverPolicy`: after a short grace the pod may be marked as replaceable,
and when its toleration ends it is evicted.

A connected node whose agent reports AgentFailing is not ready and gets no new pods. It is not lost: its pods
may be running, and it still renews their leases.

When most nodes are lost at once, the master or the network is probably at fault. The loss of at least 55 % of
the nodes is a partial *disruption*, during which the pods of one node at a time are replaced. During a full
one, such as a slow boot of the only node, nothing is evicted. Temporary replicas are still created after five
minutes, because the node autoscaler adds a node only for pending pods.

A lost node is *cut off* while it is in `CutOffNodes`, and *held* while its site may only have lost its link.

All times are monotonic, except for `wall_ns`.
Source: Kubernetes' pkg/controller/nodelifecycle and tainteviction.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum

from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.control.controllers.plans.failover import FailoverPolicy, tolerates
from orchestra.control.controllers.plans.node_shutdown import ShutdownDeadlines, pods_to_evict
from orchestra.control.controllers.plans.pods import is_deleting, is_finished
from orchestra.objects.nodes.agent_failure import AGENT_RESTARTING, agent_failure
from orchestra.objects.nodes.disk_failure import disk_failure
from orchestra.objects.nodes.out_of_service import is_out_of_service
from orchestra.objects.nodes.reboots import is_rebooting
from orchestra.objects.pods.admission import default_tolerations
from orchestra.objects.pods.admission.default_tolerations import NOT_READY_TAINT, UNREACHABLE_TAINT
from orchestra.objects.pods.fencing import (
    LEASE_LOST,
    LEASE_MS,
    is_fenced,
    needs_lease,
    needs_long_lease,
    safe_after_ns,
)
from orchestra.objects.pods.readiness import (
    AGENT_TOO_OLD,
    SITE_CUT_OFF,
    is_marked_cut_off,
    is_marked_node_lost,
    is_ready,
)
from orchestra.objects.temporary_replicas import VOLUME_FAILOVER, why_replaceable
from orchestra.objects.times import format_duration, time_from_ns
from orchestra.pb import core

UNSCHEDULABLE_TAINT = "node.kubernetes.io/unschedulable"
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
# As in Kubernetes, a partial disruption suspends evictions only if at least this many nodes are lost.
_SUSPENDING_NODES_MIN = 3
_DEFAULT_TOLERATION_NS = default_tolerations.DEFAULT_SECONDS * NS_PER_SECOND
# A pod on a cut-off node is not marked as unready if it will be written within this time anyway.
_IMMINENT_WRITE_NS = 2 * NS_PER_SECOND
_UNREACHABLE = core.Taint(key=UNREACHABLE_TAINT, effect=NO_EXECUTE)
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
    # Disconnected after telling the master that it will restart, or refused as too old, and its time to
    # reconnect is not over.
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
    # The minimum time from the loss of a node to the replacement of its pods.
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
    # For a lost node: the policy of each pod, by its uid.
    policies: Mapping[str, FailoverPolicy] = field(default_factory=dict)
    # When evictions were last resumed, which starts tolerations again. None while they are suspended.
    resumed_ns: int | None = 0
    is_long_lease_over: bool = False
    # Whether the agent's last message was that it stops together with its pods.
    has_stopped: bool = False
    # In the state RESTARTING: why the agent is refused as too old, or "".
    refusal: str = ""
    # In the state RESTARTING: when its last session ended. No lease has been renewed since.
    disconnected_at_ns: int | None = None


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
    # The ready pods that the spawner has stopped, because their lease ran out while the agent was away.
    lease_lost: tuple[core.Pod, ...] = ()
    # The pods to mark as replaceable, which also makes them unready.
    replaceable: tuple[core.Pod, ...] = ()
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


def suspends_evictions(disruption: Disruption, lost: int) -> bool:
    """Whether so many nodes are lost that tolerations do not run out."""
    return disruption is Disruption.FULL or (
        disruption is Disruption.PARTIAL and lost >= _SUSPENDING_NODES_MIN
    )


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
    return is_tainted or agent in (AgentState.LOST, AgentState.SHUTTING_DOWN, AgentState.RESTARTING)


def plan(observed: NodeObserved, now_ns: int, wall_ns: int) -> NodePlan:
    """Plans the actions for one node. `wall_ns` is used only for the timestamps that are written."""
    evictions = _evictions(observed, now_ns)
    marks = _replaceable(observed, now_ns)
    times_ns = [observed.awaited_until_ns, observed.held_until_ns, _ready_until_ns(observed)]
    lease_ends = _lease_ends(observed)
    times_ns += [at_ns for at_ns, _ in (*evictions, *marks, *lease_ends)]
    evict = tuple(each for at_ns, each in evictions if at_ns <= now_ns)
    evicted = {each.pod.metadata.uid for each in evict}
    written_soon: set[str] = set()
    if observed.is_cut_off:
        removals = [
            (at, each.pod) for at, each in evictions if each.force and not each.pod.metadata.finalizers
        ]
        written_soon = {
            pod.metadata.uid for at, pod in (*removals, *marks) if at <= now_ns + _IMMINENT_WRITE_NS
        }
    return NodePlan(
        condition=_condition(observed, wall_ns),
        taints=_taints(observed, wall_ns),
        unready=tuple(pod for pod in _unready(observed, now_ns) if pod.metadata.uid not in written_soon),
        lease_lost=tuple(pod for at_ns, pod in lease_ends if at_ns <= now_ns),
        replaceable=tuple(pod for at_ns, pod in marks if at_ns <= now_ns and pod.metadata.uid not in evicted),
        evict=evict,
        requeue_at_ns=min((at for at in times_ns if at is not None and at > now_ns), default=None),
    )


# The status, reason and message of the Ready condition in each state.
_CONDITIONS: Mapping[AgentState, tuple[str, str, str]] = {
    AgentState.CONNECTED: ("True", "AgentReady", "the agent's session is open"),
    AgentState.SHUTTING_DOWN: ("False", "NodeShutdown", "the machine is shutting down"),
    AgentState.RESTARTING: (
        "Unknown",
        AGENT_RESTARTING,
        "the agent restarts, its pods keep running",
    ),
    AgentState.LOST: ("Unknown", "NodeStatusUnknown", "the agent has no open session"),
}


def _condition(observed: NodeObserved, wall_ns: int) -> core.NodeCondition | None:
    if observed.agent is AgentState.AWAITED:
        return None
    status, reason, message = _CONDITIONS[observed.agent]
    failure = agent_failure(observed.node)
    if observed.agent is AgentState.CONNECTED and failure is not None:
        status = "False"
        reason = failure.reason
        message = failure.message
    if observed.agent is AgentState.RESTARTING and observed.refusal:
        reason = AGENT_TOO_OLD
        message = observed.refusal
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
    # A failed disk shares the taint of a full one, which other controllers already know.
    disk_taint = (PRESSURE_TAINTS["DiskPressure"], NO_SCHEDULE)
    if disk_failure(observed.node) and disk_taint not in wanted:
        wanted.append(disk_taint)
    if observed.agent is AgentState.LOST:
        wanted += [(UNREACHABLE_TAINT, NO_SCHEDULE), (UNREACHABLE_TAINT, NO_EXECUTE)]
    elif observed.agent in (AgentState.RESTARTING, AgentState.SHUTTING_DOWN):
        wanted.append((NOT_READY_TAINT, NO_SCHEDULE))
    elif observed.agent is AgentState.AWAITED:
        # The present taints stay until the agent connects or is lost.
        wanted += [(t.key, t.effect) for t in spec.taints if t.key in (NOT_READY_TAINT, UNREACHABLE_TAINT)]
    elif agent_failure(observed.node):
        wanted.append((NOT_READY_TAINT, NO_SCHEDULE))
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
        return tuple(pod for pod in observed.pods if not is_finished(pod) and not is_marked_cut_off(pod))
    return tuple(pod for pod in observed.pods if needs_lost_mark(pod, observed.policies[pod.metadata.uid]))


def _lease_ends(observed: NodeObserved) -> list[tuple[int, core.Pod]]:
    """Returns the ready pods with the short lease of an absent agent, each with the end of that lease."""
    if observed.agent is not AgentState.RESTARTING or observed.disconnected_at_ns is None:
        return []
    at_ns = observed.disconnected_at_ns + observed.lease_ns
    return [(at_ns, pod) for pod in observed.pods if needs_lease(pod) and is_ready(pod)]


def mark_lease_lost(pod: core.Pod, wall_ns: int) -> bool:
    """Makes a pod of `NodePlan.lease_lost` not ready. Returns whether it has changed."""
    ready = next((each for each in pod.status.conditions if each.type == READY), None)
    if ready is None or ready.status != "True":
        return False
    ready.status = "False"
    ready.reason = LEASE_LOST
    ready.message = f"its lease has run out while the agent of node {pod.spec.nodeName} is away"
    ready.lastTransitionTime.CopyFrom(time_from_ns(wall_ns))
    return True


def needs_lost_mark(pod: core.Pod, policy: FailoverPolicy) -> bool:
    """Whether the Ready condition of a lost node's pod has yet to name that loss."""
    if is_ready(pod):
        return True
    # The mark also tells a ReplicaSet that a terminating pod may still be running.
    holds_back_successor = policy.needs_proof or policy.delays_successor
    return holds_back_successor and not (is_fenced(pod) or is_marked_node_lost(pod))


def _grace_ends_ns(observed: NodeObserved) -> int:
    return max(observed.lost_at_ns + observed.eviction_grace_ns, observed.evict_not_before_ns)


def _replaceable(observed: NodeObserved, now_ns: int) -> list[tuple[int, core.Pod]]:
    """Returns the pods that have yet to be marked as replaceable, each with the time for that."""
    if observed.agent is not AgentState.LOST:
        return []
    marks = []
    for pod in observed.pods:
        reason = observed.policies[pod.metadata.uid].replaceable
        if not reason or is_deleting(pod) or why_replaceable(pod):
            continue
        at_ns: int | None = _grace_ends_ns(observed)
        if reason == VOLUME_FAILOVER:
            # The failover will evict the pod.
            at_ns = _lost_eviction_ns(observed, pod, FailoverPolicy(evict_after_ns=0), now_ns)
        elif observed.disruption is Disruption.FULL:
            at_ns = max(_grace_ends_ns(observed) + _DEFAULT_TOLERATION_NS, _ready_until_ns(observed))
        elif observed.held_until_ns is not None:
            # The loss of a whole site is an expected disruption, and its sessions have had a longer timeout.
            at_ns = observed.lost_at_ns
        if at_ns is not None:
            marks.append((at_ns, pod))
    return marks


def _evictions(observed: NodeObserved, now_ns: int) -> list[tuple[int, Eviction]]:
    """Returns the present and future evictions, each with the time at which it is due."""
    if is_rebooting(observed.node) and not is_out_of_service(observed.node):
        # The drain has left these pods here on purpose. A reboot that takes too long fails, which ends this.
        return []
    if observed.agent is AgentState.SHUTTING_DOWN:
        if observed.shutdown is None:
            return []
        evicted = pods_to_evict(observed.pods, observed.shutdown, now_ns)
        return [(0, Eviction(pod, force=False, grace_s=grace_s)) for pod, grace_s in evicted]
    evictions = []
    for pod in observed.pods:
        at_ns = None
        force = False
        if observed.agent is AgentState.LOST:
            at_ns = _lost_eviction_ns(observed, pod, observed.policies[pod.metadata.uid], now_ns)
            # A leased pod is deleted gracefully first. If its agent reconnects before the forced deletion, it
            # sees the deletionTimestamp, and does not start the pod again.
            force = is_deleting(pod) or not (needs_lease(pod) or needs_long_lease(pod))
        elif not is_deleting(pod):
            seen_ns = observed.taints_seen_ns or {}
            at_ns = tolerated_until_ns(pod.spec.tolerations, _other_taints(observed.node), seen_ns, now_ns)
        if at_ns is not None:
            evictions.append((at_ns, Eviction(pod, force)))
    return evictions


def _other_taints(node: core.Node) -> list[core.Taint]:
    """Returns the NoExecute taints that do not follow from the node's Ready condition."""
    taints = (taint for taint in node.spec.taints[:] if taint.effect == NO_EXECUTE)
    return [taint for taint in taints if taint.key not in (UNREACHABLE_TAINT, NOT_READY_TAINT)]


def _lost_eviction_ns(
    observed: NodeObserved, pod: core.Pod, policy: FailoverPolicy, now_ns: int
) -> int | None:
    """Returns when to evict a pod from a lost node, or None if it stays until something changes."""
    is_dead = is_out_of_service(observed.node)
    if observed.has_stopped or is_dead:
        policy = policy._replace(evict_after_ns=0, delays_successor=False)
    at_ns: int | None = 0
    if not is_deleting(pod):
        at_ns = _toleration_ends_ns(observed, pod, policy, now_ns)
    elif policy.delays_successor:
        at_ns = observed.lost_at_ns + _DEFAULT_TOLERATION_NS
    if at_ns is None or is_dead:
        return at_ns
    if policy.needs_proof and not (needs_long_lease(pod) and observed.is_long_lease_over):
        return None
    if not is_deleting(pod):
        if observed.disruption is Disruption.FULL:
            return None
        at_ns = max(at_ns, observed.held_until_ns or 0)
    if needs_lease(pod):
        at_ns = max(at_ns, observed.lost_at_ns + safe_after_ns(observed.lease_ns))
    return max(at_ns, _grace_ends_ns(observed))


def _toleration_ends_ns(
    observed: NodeObserved, pod: core.Pod, policy: FailoverPolicy, now_ns: int
) -> int | None:
    """Returns until when a pod tolerates the taints of its lost node, or None if there is no limit now."""
    taints = _other_taints(observed.node)
    seen_ns = dict(observed.taints_seen_ns or {})
    default_ns = _DEFAULT_TOLERATION_NS
    if policy.evict_after_ns is not None:
        default_ns = policy.evict_after_ns
        taints.append(_UNREACHABLE)
        seen_ns[UNREACHABLE_TAINT, ""] = observed.lost_at_ns
    elif observed.resumed_ns is not None:
        taints.append(_UNREACHABLE)
        seen_ns[UNREACHABLE_TAINT, ""] = max(observed.lost_at_ns, observed.resumed_ns)
    default = core.Toleration(key=UNREACHABLE_TAINT, tolerationSeconds=default_ns // NS_PER_SECOND)
    return tolerated_until_ns([*default_tolerations.own_tolerations(pod), default], taints, seen_ns, now_ns)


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
