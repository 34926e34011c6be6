"""How agents' reports change the status of pods and nodes."""

import pytest

from orchestra.control.agents.nodes.registration import (
    node_of,
    refusal_reason,
    update_conditions,
    update_node,
)
from orchestra.control.agents.reports.pod_status import merged_status
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core, meta

NOW = meta.Time(seconds=1000)


def condition(kind: str, status: str, seconds: int | None = None) -> core.PodCondition:
    made = core.PodCondition(type=kind, status=status)
    if seconds is not None:
        made.lastTransitionTime.seconds = seconds
    return made


def pod(**status: object) -> core.Pod:
    made = core.Pod(status=core.PodStatus(**status))  # type: ignore[arg-type]
    made.spec.nodeName = "n1"
    return made


def merge_status(held: core.Pod, said: core.PodStatus, node: str, now: meta.Time) -> bool:
    before = held.SerializeToString()
    merged = merged_status(held, said, node, now)
    assert held.SerializeToString() == before
    if merged is not None:
        held.status.CopyFrom(merged)
    return merged is not None


def test_fields_of_others_are_kept() -> None:
    held = pod(phase="Pending", qosClass="Burstable", conditions=[condition("PodScheduled", "True", 5)])
    held.status.startTime.seconds = 7
    said = core.PodStatus(phase="Running", podIP="10.0.0.1", conditions=[condition("Ready", "True", 900)])
    assert merge_status(held, said, "n1", NOW)
    status = held.status
    assert (status.phase, status.podIP, status.qosClass, status.startTime.seconds) == (
        "Running", "10.0.0.1", "Burstable", 7,
    )  # fmt: skip
    assert [(c.type, c.lastTransitionTime.seconds) for c in status.conditions] == [
        ("Ready", 900), ("PodScheduled", 5),
    ]  # fmt: skip


def test_a_late_report_does_not_undo_a_readiness_gate() -> None:
    held = pod(conditions=[condition("a/changed", "True", 5), condition("PodScheduled", "True", 5)])
    said = core.PodStatus(conditions=[condition("a/changed", "False"), condition("a/removed", "True")])
    assert not merge_status(held, said, "n1", NOW)


def test_an_equal_report_changes_nothing() -> None:
    held = pod(
        phase="Running", conditions=[condition("Ready", "True", 5), condition("PodScheduled", "True", 5)]
    )
    said = core.PodStatus(phase="Running", conditions=[condition("Ready", "True", 900)])
    assert not merge_status(held, said, "n1", NOW)


@pytest.mark.parametrize(("known", "since"), [([condition("PodScheduled", "True", 5)], 5), ([], NOW.seconds)])
def test_pod_scheduled_has_the_generation_that_the_node_has_seen(
    known: list[core.PodCondition], since: int
) -> None:
    held = pod(conditions=known)
    for generation in (1, 2):
        said = core.PodStatus(observedGeneration=generation)
        assert merge_status(held, said, "n1", NOW)
        assert not merge_status(held, said, "n1", NOW)
        expected = condition("PodScheduled", "True", since)
        expected.observedGeneration = generation
        assert list(held.status.conditions) == [expected]


@pytest.mark.parametrize(
    ("before", "said", "expected"),
    [
        (condition("Ready", "True", 5), condition("Ready", "True", 9), 5),
        (condition("Ready", "False", 5), condition("Ready", "True", 9), 9),
        (condition("Ready", "False", 50), condition("Ready", "True", 9), 1000),
        (condition("Ready", "False", 5), condition("Ready", "True"), 1000),
    ],
)
def test_transition_times(before: core.PodCondition, said: core.PodCondition, expected: int) -> None:
    held = pod(phase="Pending", conditions=[before])
    merge_status(held, core.PodStatus(phase="Running", conditions=[said]), "n1", NOW)
    assert held.status.conditions[0].lastTransitionTime.seconds == expected


def test_a_final_phase_never_changes() -> None:
    held = pod(phase="Failed", reason="Evicted")
    assert not merge_status(held, core.PodStatus(phase="Running"), "n1", NOW)
    assert held.status.phase == "Failed"


def test_reports_of_other_nodes_pods_are_ignored() -> None:
    assert not merge_status(pod(phase="Pending"), core.PodStatus(phase="Running"), "n2", NOW)


def test_only_the_agents_own_labels_are_removed() -> None:
    node = node_of(agent.Register(name="n1", instance="i", labels={"rack": "1", "disk": "ssd"}))
    node.metadata.labels["mine"] = "kept"
    assert update_node(node, agent.Register(name="n1", instance="i", labels={"disk": "hdd"}))
    labels = dict(node.metadata.labels)
    assert labels == {"disk": "hdd", "mine": "kept", "kubernetes.io/hostname": "n1"}
    assert not update_node(node, agent.Register(name="n1", instance="j", labels={"disk": "hdd"}))


@pytest.mark.parametrize(
    ("name", "instance", "refused"),
    [("n1", "i", False), ("node-1.lab", "i", False), ("", "i", True), ("N1", "i", True), ("n1", "", True),
     ("n" * 300, "i", True), ("n1", "i" * 200, True)],
)  # fmt: skip
def test_invalid_registrations_are_refused(name: str, instance: str, refused: bool) -> None:
    assert bool(refusal_reason(agent.Register(name=name, instance=instance))) is refused


def _running(started: int, run: int = 1) -> core.ContainerStatus:
    status = core.ContainerStatus(name="c", containerID=f"orchestra://u/c/{run}")
    status.state.running.startedAt.seconds = started
    return status


def _ended(started: int, finished: int) -> core.ContainerStatus:
    status = core.ContainerStatus(name="c", containerID="orchestra://u/c/1")
    status.state.terminated.containerID = status.containerID
    status.state.terminated.startedAt.seconds = started
    status.state.terminated.finishedAt.seconds = finished
    return status


def test_start_and_end_times_stay_when_the_nodes_clock_is_set() -> None:
    held = pod(phase="Running", containerStatuses=[_running(100)])
    held.status.startTime.seconds = 99
    said = core.PodStatus(phase="Running", podIP="10.0.0.1", containerStatuses=[_running(3700)])
    said.startTime.seconds = 3699
    assert merge_status(held, said, "n1", NOW)
    assert held.status.startTime.seconds == 99
    assert held.status.containerStatuses[0].state.running.startedAt.seconds == 100
    assert merge_status(
        held, core.PodStatus(phase="Running", containerStatuses=[_ended(3700, 3800)]), "n1", NOW
    )
    over = held.status.containerStatuses[0].state.terminated
    assert (over.startedAt.seconds, over.finishedAt.seconds) == (100, 3800)
    next_run = _running(4000, run=2)
    next_run.lastState.terminated.CopyFrom(_ended(1, 2).state.terminated)
    assert merge_status(held, core.PodStatus(phase="Running", containerStatuses=[next_run]), "n1", NOW)
    [status] = held.status.containerStatuses
    assert status.state.running.startedAt.seconds == 4000
    assert status.lastState.terminated.finishedAt.seconds == 3800


def test_no_transition_time_is_before_the_pods_creation() -> None:
    held = pod(phase="Pending")
    held.metadata.creationTimestamp.seconds = 990
    said = core.PodStatus(phase="Running", conditions=[condition("Ready", "True", 500)])
    assert merge_status(held, said, "n1", NOW)
    assert held.status.conditions[0].lastTransitionTime == NOW


def test_a_node_condition_has_the_newest_message_and_its_transition_time() -> None:
    def said(status: str, message: str, seconds: int) -> core.NodeCondition:
        at = meta.Time(seconds=seconds)
        return core.NodeCondition(
            type="LimitsEnforced", status=status, message=message, lastTransitionTime=at
        )

    node = node_of(agent.Register(name="n1", conditions=[said("False", "no memory controller", 5)]))
    for again, changed, time in (
        (said("False", "no memory controller", 6), False, 5),
        (said("False", "no cpu controller", 7), True, 5),
        (said("True", "", 8), True, 8),
    ):
        assert update_conditions(node, [again]) is changed
        (held,) = node.status.conditions
        assert (held.status, held.message, held.lastTransitionTime.seconds) == (
            again.status,
            again.message,
            time,
        )


def test_a_report_cannot_name_resource_claims() -> None:
    held = pod(phase="Pending", resourceClaimStatuses=[{"name": "gpu", "resourceClaimName": "own"}])
    said = core.PodStatus(phase="Running", extendedResourceClaimStatus={"resourceClaimName": "foreign"})
    said.resourceClaimStatuses.add(name="gpu", resourceClaimName="foreign")
    assert merge_status(held, said, "n1", NOW)
    assert [each.resourceClaimName for each in held.status.resourceClaimStatuses] == ["own"]
    assert not held.status.HasField("extendedResourceClaimStatus")
