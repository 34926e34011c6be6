"""Times from and for a node whose clock is wrong."""

import pytest

from orchestra.control.agents.reports.node_clock import NodeClock
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core

S = 10**9
NOW = 1_000_000 * S


def _status(*, ready: int, started: int) -> core.PodStatus:
    status = core.PodStatus(phase="Running")
    status.conditions.add(type="Ready", status="True").lastTransitionTime.seconds = ready
    status.containerStatuses.add(name="c").state.running.startedAt.seconds = started
    return status


def _times(status: core.PodStatus) -> tuple[int, int]:
    [condition], [container] = status.conditions, status.containerStatuses
    return condition.lastTransitionTime.seconds, container.state.running.startedAt.seconds


def _report(said_ns: int, status: core.PodStatus) -> agent.AgentMessage:
    pods = [agent.PodReport(name="p", status=status)]
    return agent.AgentMessage(said_ns=said_ns, status_report=agent.StatusReport(pods=pods))


@pytest.mark.parametrize("ahead_s", [3600, -3600, 0.5, -0.5, 40 * 365 * 86400])
@pytest.mark.parametrize("late_s", [0.0, 0.1, 0.4, 0.9])
def test_ages_do_not_depend_on_the_nodes_clock(ahead_s: float, late_s: float) -> None:
    now_ns = NOW + int(late_s * S)
    node_ns = now_ns + int(ahead_s * S)
    report = _report(node_ns, _status(ready=node_ns // S, started=(node_ns - 60 * S) // S))
    clock = NodeClock()
    clock.translate_received(report, now_ns)
    ready, started = _times(report.status_report.pods[0].status)
    # The current second, never an earlier one, so that nothing looks older than it is.
    assert ready == now_ns // S
    assert 0 <= started - (now_ns - 60 * S) // S <= 1


def test_times_of_a_right_or_unknown_clock_stay() -> None:
    clock = NodeClock()
    for said_ns in (NOW + S // 10, NOW - S // 10, 0):
        report = _report(said_ns, _status(ready=5, started=6))
        clock.translate_received(report, NOW)
        status = report.status_report.pods[0].status
        assert _times(status) == (5, 6)
        pod = core.Pod(status=status)
        assert clock.pod_for_node(pod) is pod


def test_times_for_a_node_are_by_its_clock() -> None:
    clock = NodeClock()
    clock.translate_received(agent.AgentMessage(said_ns=NOW + 3600 * S, heartbeat=agent.Heartbeat()), NOW)
    pod = core.Pod(status=_status(ready=100, started=50))
    pod.metadata.creationTimestamp.seconds = 40
    told = clock.pod_for_node(pod)
    assert _times(told.status) == (3700, 3650)
    assert told.metadata == pod.metadata
    assert _times(pod.status) == (100, 50)


def test_a_time_is_translated_the_same_in_every_report() -> None:
    clock, told = NodeClock(), set()
    said_ns = NOW + 3600 * S + S // 10
    for way_ms in range(0, 200, 10):
        report = _report(said_ns, _status(ready=NOW // S, started=NOW // S - 7))
        clock.translate_received(report, NOW + 60 * S + way_ms * S // 1000)
        told.add(_times(report.status_report.pods[0].status))
    assert len(told) == 1
