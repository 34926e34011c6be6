"""The plan of a node, and the disruption of a cluster."""

from dataclasses import replace

import pytest

from orchestra.control.controllers.node.plans import lifecycle as plans
from orchestra.control.controllers.node.plans.lifecycle import AgentState, Disruption, NodeObserved, NodePlan
from orchestra.control.controllers.plans.failover import FailoverPolicy
from orchestra.control.controllers.plans.node_shutdown import ShutdownDeadlines
from orchestra.objects.nodes.agent_failure import AGENT_FAILING
from orchestra.objects.nodes.reboots import FAILED, REBOOTING, Reboot, write_reboot
from orchestra.objects.pods.admission.default_tolerations import NOT_READY_TAINT, UNREACHABLE_TAINT
from orchestra.objects.pods.fencing import AT_MOST_ONE
from orchestra.objects.temporary_replicas import NODE_SILENT, VOLUME_FAILOVER
from orchestra.pb import core

S = 10**9
WALL = 1_700_000_000 * S
GRACE = S // 2
FAST = FailoverPolicy(evict_after_ns=0)
STATELESS = FailoverPolicy(NODE_SILENT)


def node(
    *taints: tuple[str, str], ready: str = "True", reason: str = "AgentReady", cordoned: bool = False
) -> core.Node:
    made = core.Node()
    made.metadata.name = "n1"
    for key, effect in taints:
        made.spec.taints.add(key=key, effect=effect)
    if cordoned:
        made.spec.unschedulable = True
    made.status.conditions.add(
        type="Ready", status=ready, reason=reason, message="the agent's session is open"
    )
    return made


def pod(
    name: str = "p", *, tolerates: int | None = None, for_ever: bool = False, leaving: bool = False
) -> core.Pod:
    made = core.Pod()
    made.metadata.name = made.metadata.uid = name
    made.status.phase = "Running"
    made.status.conditions.add(type="Ready", status="True")
    if tolerates is not None or for_ever:
        toleration = made.spec.tolerations.add(key=UNREACHABLE_TAINT, operator="Exists", effect="NoExecute")
        if tolerates is not None:
            toleration.tolerationSeconds = tolerates
    if leaving:
        made.metadata.deletionTimestamp.seconds = 1
    return made


def observe(agent: AgentState, *pods: core.Pod, of: core.Node | None = None, disruption: Disruption = Disruption.NONE,
            awaited: int | None = None, turn: int = 0, policy: FailoverPolicy = FAST) -> NodeObserved:  # fmt: skip
    return NodeObserved(
        node=of or node(), agent=agent, pods=pods, eviction_grace_ns=GRACE, disruption=disruption,
        lost_at_ns=10 * S, awaited_until_ns=awaited, evict_not_before_ns=turn,
        policies={each.metadata.uid: policy for each in pods},
    )  # fmt: skip


def planned(observed: NodeObserved, now: int = 10 * S) -> NodePlan:
    plan = plans.plan(observed, now, WALL)
    if not plans.needs_pods(observed.node, observed.agent):
        assert plan == plans.plan(replace(observed, pods=()), now, WALL)
    return plan


@pytest.mark.parametrize(
    ("total", "lost", "expected"),
    [
        (3, 0, Disruption.NONE), (3, 1, Disruption.NONE), (3, 2, Disruption.PARTIAL), (3, 3, Disruption.FULL),
        (1, 1, Disruption.FULL), (2, 1, Disruption.NONE), (2, 2, Disruption.FULL),
        (20, 10, Disruption.NONE), (20, 11, Disruption.PARTIAL), (0, 0, Disruption.NONE),
    ],
)  # fmt: skip
def test_disruption(total: int, lost: int, expected: Disruption) -> None:
    assert plans.disruption_of(total, lost) is expected


def test_a_failing_agents_node_is_not_ready_but_keeps_its_pods() -> None:
    failing = node()
    failing.status.conditions.add(type=AGENT_FAILING, status="True", reason="Hung", message="it hangs")
    leased = pod()
    leased.metadata.annotations[AT_MOST_ONE] = "true"
    plan = planned(observe(AgentState.CONNECTED, leased, of=failing), 9000 * S)
    assert (plan.condition.status, plan.condition.reason, plan.condition.message) == (
        "False",
        "Hung",
        "it hangs",
    )
    assert [(each.key, each.effect) for each in plan.taints] == [(NOT_READY_TAINT, "NoSchedule")]
    assert (plan.evict, plan.replaceable) == ((), ())


@pytest.mark.parametrize("agent", [AgentState.SHUTTING_DOWN, AgentState.LOST])
@pytest.mark.parametrize("stage", [REBOOTING, FAILED])
def test_the_pods_that_a_reboot_has_left_stay_until_it_fails(agent: AgentState, stage: str) -> None:
    rebooted = node()
    write_reboot(rebooted, Reboot("1", stage))
    observed = replace(observe(agent, pod(), of=rebooted), shutdown=ShutdownDeadlines(900 * S, 990 * S))
    assert bool(planned(observed, 800 * S).evict) == (stage == FAILED)


def test_a_connected_node_stays_as_it_is() -> None:
    assert planned(observe(AgentState.CONNECTED, pod())) == NodePlan()


@pytest.mark.parametrize(
    ("agent", "before", "status", "reason"),
    [
        (AgentState.CONNECTED, node(ready="Unknown", reason="NodeStatusUnknown"), "True", "AgentReady"),
        (AgentState.LOST, node(), "Unknown", "NodeStatusUnknown"),
        (AgentState.RESTARTING, node(), "Unknown", "AgentRestarting"),
    ],
)
def test_conditions(agent: AgentState, before: core.Node, status: str, reason: str) -> None:
    condition = planned(observe(agent, of=before)).condition
    assert condition is not None
    assert (condition.status, condition.reason) == (status, reason)


LOST = ((UNREACHABLE_TAINT, "NoSchedule"), (UNREACHABLE_TAINT, "NoExecute"))


@pytest.mark.parametrize(
    ("agent", "before", "expected"),
    [
        (AgentState.LOST, node(), list(LOST)),
        (AgentState.LOST, node(("mine", "NoSchedule")), [("mine", "NoSchedule"), *LOST]),
        (AgentState.CONNECTED, node(("mine", "NoSchedule"), *LOST), [("mine", "NoSchedule")]),
        (AgentState.CONNECTED, node(cordoned=True), [(plans.UNSCHEDULABLE_TAINT, "NoSchedule")]),
        (AgentState.CONNECTED, node((plans.UNSCHEDULABLE_TAINT, "NoSchedule")), []),
        (AgentState.RESTARTING, node(), [(NOT_READY_TAINT, "NoSchedule")]),
        (AgentState.AWAITED, node(*LOST), None),
        (AgentState.AWAITED, node(), None),
        (AgentState.LOST, node(*LOST), None),
    ],
)  # fmt: skip
def test_taints(agent: AgentState, before: core.Node, expected: list[tuple[str, str]] | None) -> None:
    taints = planned(observe(agent, of=before)).taints
    assert (None if taints is None else [(t.key, t.effect) for t in taints]) == expected


@pytest.mark.parametrize("policy", [FailoverPolicy(needs_proof=True), FailoverPolicy(delays_successor=True)])
def test_an_unready_pod_is_marked_once_if_its_successor_must_wait(policy: FailoverPolicy) -> None:
    unready = pod()
    unready.status.conditions[0].status = "False"
    assert not planned(observe(AgentState.LOST, unready, policy=FailoverPolicy())).unready
    assert planned(observe(AgentState.LOST, unready, policy=policy)).unready == (unready,)
    unready.status.conditions[0].reason = "NodeNotReady"
    assert not planned(observe(AgentState.LOST, unready, policy=policy)).unready


def test_pods_of_a_lost_node_become_unready_at_once_and_are_evicted_after_the_grace() -> None:
    plan = planned(observe(AgentState.LOST, pod()))
    assert [p.metadata.name for p in plan.unready] == ["p"]
    assert (plan.evict, plan.requeue_at_ns) == ((), 10 * S + GRACE)
    plan = planned(observe(AgentState.LOST, pod()), 10 * S + GRACE)
    assert [(e.pod.metadata.name, e.force) for e in plan.evict] == [("p", True)]
    assert plan.requeue_at_ns is None


@pytest.mark.parametrize(
    ("made", "at", "evicted"),
    [
        (pod(tolerates=30), 39 * S, False), (pod(tolerates=30), 40 * S, True), (pod(tolerates=0), 11 * S, True),
        (pod(for_ever=True), 10**6 * S, False), (pod(for_ever=True, leaving=True), 11 * S, True),
    ],
)  # fmt: skip
def test_tolerations(made: core.Pod, at: int, evicted: bool) -> None:
    assert bool(planned(observe(AgentState.LOST, made), at).evict) is evicted


@pytest.mark.parametrize(("first", "second", "due_s"), [(None, 5, None), (60, 5, 70), (5, None, 15)])
def test_only_the_first_toleration_of_a_taint_counts(
    first: int | None, second: int | None, due_s: int | None
) -> None:
    made = pod()
    made.spec.tolerations.add(operator="Exists", effect="NoExecute", tolerationSeconds=first)
    made.spec.tolerations.add(
        key=UNREACHABLE_TAINT, operator="Exists", effect="NoExecute", tolerationSeconds=second
    )
    assert planned(observe(AgentState.LOST, made)).requeue_at_ns == (None if due_s is None else due_s * S)


def test_at_most_one_pods_are_evicted_when_the_lease_has_certainly_ended() -> None:
    for single in (pod(), pod(leaving=True), pod(tolerates=5)):
        single.metadata.annotations[AT_MOST_ONE] = "true"
        observed = replace(observe(AgentState.LOST, single, pod("other")), lease_ns=20 * S)
        early = planned(observed, 31 * S)
        assert [each.pod.metadata.name for each in early.evict] == ["other"]
        # The lease, 2 % for the clocks, and 2 s to kill the pod.
        assert early.requeue_at_ns == 10 * S + 20 * S + 20 * S // 50 + 2 * S
        forced = [each.force for each in planned(observed, early.requeue_at_ns).evict]
        assert forced == [single.metadata.HasField("deletionTimestamp"), True]


def test_a_stateless_pod_is_replaceable_after_the_grace_and_evicted_after_the_toleration() -> None:
    observed = observe(AgentState.LOST, pod(), policy=STATELESS)
    assert not planned(observed).replaceable
    plan = planned(observed, 10 * S + GRACE)
    assert (plan.replaceable, plan.evict, plan.requeue_at_ns) == ((pod(),), (), 310 * S)
    assert planned(observed, 310 * S).evict
    assert not planned(replace(observed, resumed_ns=None), 1000 * S).evict
    assert planned(replace(observed, resumed_ns=900 * S), 1000 * S).requeue_at_ns == 1200 * S


def test_pods_that_stop_with_their_agent_are_evicted_at_once_unless_they_need_proof() -> None:
    for policy in (FailoverPolicy(), FailoverPolicy(needs_proof=True)):
        observed = replace(observe(AgentState.LOST, pod(), policy=policy), has_stopped=True)
        assert bool(planned(observed, 11 * S).evict) != policy.needs_proof


def test_a_mirrored_volume_may_fail_over_unless_a_toleration_or_a_cut_holds_its_pod() -> None:
    policy = FailoverPolicy(VOLUME_FAILOVER)
    observed = observe(AgentState.LOST, pod(), pod("patient", tolerates=60), policy=policy)
    plan = planned(observed, 11 * S)
    assert (plan.replaceable, plan.evict) == ((pod(),), ())
    assert not planned(replace(observed, held_until_ns=900 * S), 11 * S).replaceable


def test_a_restarting_or_awaited_agent_keeps_its_pods() -> None:
    for agent in (AgentState.RESTARTING, AgentState.AWAITED):
        plan = planned(observe(agent, pod(), awaited=20 * S))
        assert (plan.unready, plan.evict, plan.requeue_at_ns) == ((), (), 20 * S)


def test_a_pod_is_not_ready_once_its_lease_has_run_out_without_an_agent() -> None:
    leased = pod("leased")
    leased.metadata.annotations["orchestra.dev/at-most-one"] = "true"
    observed = observe(AgentState.RESTARTING, pod(), leased, awaited=70 * S)
    observed = replace(observed, disconnected_at_ns=10 * S, lease_ns=30 * S)
    assert (planned(observed, 39 * S).lease_lost, planned(observed, 39 * S).requeue_at_ns) == ((), 40 * S)
    assert planned(observed, 40 * S).lease_lost == (leased,)
    assert planned(replace(observed, agent=AgentState.CONNECTED), 40 * S).lease_lost == ()
    assert plans.mark_lease_lost(leased, WALL)
    assert (planned(observed, 40 * S).lease_lost, planned(observed, 40 * S).evict) == ((), ())


def test_a_disrupted_cluster_evicts_one_node_after_another() -> None:
    waiting = observe(AgentState.LOST, pod(), disruption=Disruption.PARTIAL, turn=25 * S)
    assert planned(waiting, 24 * S).evict == ()
    assert planned(waiting, 24 * S).requeue_at_ns == 25 * S
    assert len(planned(waiting, 25 * S).evict) == 1
    assert planned(waiting).unready


def test_while_all_nodes_are_lost_a_pod_becomes_unready_and_gets_a_replica_five_minutes_later() -> None:
    replica = pod()
    lost = observe(AgentState.LOST, replica, disruption=Disruption.FULL, turn=25 * S, policy=STATELESS)
    plan = planned(lost, 24 * S)
    assert (plan.unready, plan.evict, plan.requeue_at_ns) == ((), (), 25 * S)
    plan = planned(lost, 25 * S)
    assert (plan.unready, plan.evict, plan.requeue_at_ns) == ((replica,), (), 325 * S)
    assert planned(lost, 325 * S).replaceable == (replica,)


def test_while_all_nodes_are_lost_no_pod_is_evicted() -> None:
    plan = planned(observe(AgentState.LOST, pod(), disruption=Disruption.FULL), 86_400 * S)
    assert (plan.evict, plan.requeue_at_ns) == ((), None)


def test_the_loss_of_all_nodes_does_not_hold_up_what_a_user_has_asked_for() -> None:
    deleted = observe(AgentState.LOST, pod(leaving=True), disruption=Disruption.FULL, turn=25 * S)
    assert planned(deleted, 24 * S).evict == ()
    assert len(planned(deleted, 25 * S).evict) == 1
    switched_off = node()
    switched_off.spec.taints.add(key="node.kubernetes.io/out-of-service", effect="NoExecute")
    confirmed = observe(AgentState.LOST, pod(), of=switched_off, disruption=Disruption.FULL, turn=25 * S)
    assert len(planned(confirmed).evict) == 1


def test_a_taint_of_a_user_evicts_gracefully() -> None:
    tainted = node(("maintenance", "NoExecute"))
    plan = planned(observe(AgentState.CONNECTED, pod("gone"), pod("leaving", leaving=True), of=tainted))
    assert [(e.pod.metadata.name, e.force) for e in plan.evict] == [("gone", False)]
