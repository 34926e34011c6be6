"""Which pods a node that is shutting down loses, and in which order."""

import pytest

from orchestra.control.controllers.node.plans import lifecycle
from orchestra.control.controllers.node.plans.lifecycle import AgentState, NodeObserved
from orchestra.control.controllers.plans.node_shutdown import ShutdownDeadlines, pods_to_evict
from orchestra.objects.pods.admission.default_tolerations import NOT_READY_TAINT
from orchestra.objects.pods.critical import CRITICAL_PRIORITY
from orchestra.objects.pods.static_pods import MIRROR
from orchestra.pb import core

S = 10**9
DEADLINES = ShutdownDeadlines(critical_at_ns=50 * S, ends_ns=60 * S)


def pod(name: str, *, priority: int = 0, grace_s: int = 30, leaving: bool = False) -> core.Pod:
    made = core.Pod()
    made.metadata.name = name
    made.spec.priority = priority
    made.spec.terminationGracePeriodSeconds = grace_s
    made.status.phase = "Running"
    if leaving:
        made.metadata.deletionTimestamp.seconds = 1
    return made


WEB, SLOW, GOING = pod("web"), pod("slow", grace_s=600), pod("going", leaving=True)
DNS = pod("dns", priority=CRITICAL_PRIORITY)


@pytest.mark.parametrize(
    ("pods", "now_s", "expected"),
    [
        ([WEB, SLOW, DNS], 0, {"web": 30, "slow": 50}),
        ([WEB, DNS], 45, {"web": 5}),
        # Critical pods wait for the others, until critical_at_ns at the latest.
        ([GOING, DNS], 10, {}),
        ([GOING, DNS], 50, {"dns": 10}),
        ([DNS], 10, {"dns": 30}),
        ([WEB], 99, {"web": 1}),
        ([GOING], 10, {}),
    ],
)
def test_critical_pods_are_evicted_last(pods: list[core.Pod], now_s: int, expected: dict[str, int]) -> None:
    found = pods_to_evict(pods, DEADLINES, now_s * S)
    assert {each.metadata.name: grace_s for each, grace_s in found} == expected


def test_static_and_finished_pods_are_not_evicted() -> None:
    mirror, over = pod("mirror"), pod("over")
    mirror.metadata.annotations[MIRROR] = "hash"
    over.status.phase = "Failed"
    assert pods_to_evict([mirror, over], DEADLINES, 0) == ()


def test_a_node_that_shuts_down_is_tainted_and_keeps_its_pods_if_there_is_no_other() -> None:
    node = core.Node()
    node.metadata.name = "n1"
    for shutdown, evicted in ((DEADLINES, ["web"]), (None, [])):
        observed = NodeObserved(
            node, AgentState.SHUTTING_DOWN, [WEB], 0, awaited_until_ns=50 * S, shutdown=shutdown
        )
        plan = lifecycle.plan(observed, 0, 0)
        assert plan.condition is not None
        assert (plan.condition.status, plan.condition.reason) == ("False", "NodeShutdown")
        assert [(t.key, t.effect) for t in plan.taints or ()] == [(NOT_READY_TAINT, "NoSchedule")]
        assert [each.pod.metadata.name for each in plan.evict] == evicted
        assert not any(each.force for each in plan.evict)
        assert plan.unready == ()
        assert plan.requeue_at_ns == 50 * S
