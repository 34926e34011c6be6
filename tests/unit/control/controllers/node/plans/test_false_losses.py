"""Which pods become ready again when a lost node turns out to have lost only its agent."""

import pytest

from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.node.plans.false_losses import restore_readiness
from orchestra.objects.pods.readiness import NODE_CUT_OFF, NODE_NOT_READY, is_marked_node_lost, is_ready
from orchestra.pb import core, meta

NOW_S = 1000


def marked(reason=NODE_NOT_READY, seconds_ago=1, containers="True", gate="True", deleting=False):
    pod = core.Pod()
    since = meta.Time(seconds=NOW_S - seconds_ago)
    pod.spec.readinessGates.add(conditionType="example.com/gate")
    pod.status.conditions.add(type="Ready", status="False", reason=reason, lastTransitionTime=since)
    pod.status.conditions.add(type="ContainersReady", status=containers)
    pod.status.conditions.add(type="example.com/gate", status=gate)
    if deleting:
        pod.metadata.deletionTimestamp.seconds = NOW_S
    return pod


@pytest.mark.parametrize("reason", [NODE_NOT_READY, NODE_CUT_OFF])
def test_a_pod_that_was_ready_until_the_loss_is_ready_again(reason):
    pod = marked(reason)
    assert restore_readiness(pod, NOW_S * NS_PER_SECOND)
    assert is_ready(pod)
    assert not is_marked_node_lost(pod)


@pytest.mark.parametrize(
    "difference",
    [
        {"reason": "ContainersNotReady"},
        {"seconds_ago": 6},
        {"containers": "False"},
        {"gate": "False"},
        {"deleting": True},
    ],
    ids=str,
)
def test_any_other_pod_waits_for_its_agent(difference):
    pod = marked(**difference)
    assert not restore_readiness(pod, NOW_S * NS_PER_SECOND)
    assert pod == marked(**difference)
