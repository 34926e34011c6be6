"""Pod statuses and checkpoints."""

import itertools

import pytest

from orchestra.base.units import NS_PER_SECOND as NS
from orchestra.objects.pods.isolation import RESUMES
from orchestra.pb import core
from orchestra_agent.node.operations import Operations
from orchestra_agent.pod_model.lifecycle import checkpoint
from orchestra_agent.pod_model.lifecycle.events import (
    CONFIG_ERROR,
    Event,
    Exited,
    Moment,
    PodDeleted,
    PodFailed,
    ProbeResult,
    SandboxClosed,
    SandboxOpened,
    Started,
    StartFailed,
    Timer,
    TimerFired,
)
from orchestra_agent.pod_model.lifecycle.instructions import ReportStatus, StartContainer
from orchestra_agent.pod_model.lifecycle.machine import PodMachine
from orchestra_agent.pod_model.lifecycle.plans import BackoffPlan, ProbeType, plan_of
from orchestra_agent.pod_model.lifecycle.states import Phase, Stage
from orchestra_agent.pod_model.lifecycle.status import StatusFacts, phase_of, status_of
from orchestra_agent.pod_model.spec.environment import HostPort
from orchestra_agent.pod_model.spec.storage_limits import exceeded_limit_message

NOW = Moment(1_000 * NS, 0)
FACTS = StatusFacts("10.0.0.1", {"a": [HostPort("http", 80, 20001)]})


def pod(policy: str = "Always", *, init: bool = False, probe: bool = False) -> core.Pod:
    found = core.Pod()
    found.metadata.name, found.metadata.namespace, found.metadata.uid = "web", "default", "u"
    found.metadata.generation = 3
    found.spec.restartPolicy = policy
    container = found.spec.containers.add(name="a")
    if probe:
        container.readinessProbe.handler.tcpSocket.port.intVal = 80
    if init:
        found.spec.initContainers.add(name="i")
    return found


def machine_for(found: core.Pod, *events: Event) -> PodMachine:
    machine = PodMachine(plan_of(found, BackoffPlan()))
    machine.begin(NOW)
    for event in events:
        machine.step(event, NOW)
    return machine


def status(found: core.Pod, *events: Event, previous: core.PodStatus | None = None) -> core.PodStatus:
    machine = machine_for(found, *events)
    return status_of(machine.state, found, FACTS, previous or core.PodStatus(), NOW.wall_ns)


def condition(found: core.PodStatus, kind: str) -> core.PodCondition:
    (only,) = [c for c in found.conditions if c.type == kind]
    return only


OPENED, STARTED = SandboxOpened(), Started("a", 1, NOW.wall_ns)


def ended(code: int, name: str = "a", run: int = 1) -> Exited:
    return Exited(name, run, code, 0, NOW.wall_ns)


@pytest.mark.parametrize(
    ("policy", "events", "phase"),
    [
        ("Always", [], "Pending"),
        ("Always", [OPENED], "Pending"),
        ("Always", [OPENED, STARTED], "Running"),
        ("Always", [OPENED, STARTED, ended(0)], "Running"),
        ("Never", [OPENED, STARTED, ended(0)], "Succeeded"),
        ("Never", [OPENED, STARTED, ended(1)], "Failed"),
        ("OnFailure", [OPENED, STARTED, ended(1)], "Running"),
        ("OnFailure", [OPENED, STARTED, ended(0)], "Succeeded"),
        ("Always", [OPENED, StartFailed("a", 1, CONFIG_ERROR, "no")], "Pending"),
        ("Always", [OPENED, StartFailed("a", 1, "StartError", "no")], "Running"),
        ("Never", [OPENED, StartFailed("a", 1, "StartError", "no")], "Failed"),
        ("Always", [OPENED, STARTED, PodFailed("Evicted", "no memory")], "Running"),
        ("Always", [OPENED, STARTED, PodFailed("Evicted", "no memory"), ended(0)], "Failed"),
        ("Always", [OPENED, STARTED, PodDeleted(9), ended(0), SandboxClosed()], "Succeeded"),
    ],
)
def test_the_phase_follows_from_the_containers(policy: str, events: list[Event], phase: str) -> None:
    assert phase_of(machine_for(pod(policy), *events).state) == phase


def test_a_pod_runs_when_every_one_of_its_containers_has_been_started() -> None:
    found = pod()
    found.spec.containers.add(name="b")
    assert phase_of(machine_for(found, OPENED, STARTED).state) == "Pending"
    assert phase_of(machine_for(found, OPENED, STARTED, Started("b", 1, 1)).state) == "Running"
    assert phase_of(machine_for(found, OPENED, STARTED, Started("b", 1, 1), ended(1)).state) == "Running"


def test_restarting_pod_has_not_failed() -> None:
    found = pod("Never")
    rule = found.spec.containers[0].restartPolicyRules.add(action="RestartAllContainers")
    rule.exitCodes.operator, rule.exitCodes.values[:] = "In", [42]
    machine = machine_for(found, OPENED, STARTED, ended(42), Started("a", 2, 1), ended(42, run=2))
    assert machine.state.stage is Stage.RESTARTING
    assert phase_of(machine.state) == "Running"
    machine.step(PodDeleted(0), NOW)
    assert phase_of(machine.state) == "Failed"


def test_reason_appears_once_the_pod_has_failed() -> None:
    events = [OPENED, STARTED, PodFailed("Evicted", "no memory")]
    assert (status(pod(), *events).phase, status(pod(), *events).reason) == ("Running", "")
    said = status(pod(), *events, ended(0))
    assert (said.phase, said.reason, said.message) == ("Failed", "Evicted", "no memory")


def test_a_refused_pod_has_no_containers_that_wait_and_began_when_it_was_refused() -> None:
    refused = pod()
    machine = PodMachine(plan_of(refused, BackoffPlan()))
    machine.step(PodFailed("SysctlForbidden", "not here"), NOW)
    found = status_of(machine.state, refused, FACTS, core.PodStatus(), NOW.wall_ns)
    assert (found.phase, found.reason, len(found.containerStatuses)) == ("Failed", "SysctlForbidden", 0)
    assert found.startTime.seconds == NOW.wall_ns // NS
    later = status_of(machine.state, refused, FACTS, found, NOW.wall_ns + 5 * NS)
    assert later.startTime == found.startTime


def test_a_failed_init_container_fails_the_pod() -> None:
    found = pod("Never", init=True)
    machine = machine_for(found, OPENED, Started("i", 1, 0), ended(2, "i"), SandboxClosed())
    assert phase_of(machine.state) == "Failed"


def test_running_pod_has_addresses_and_ports() -> None:
    said = status(pod(), OPENED, STARTED)
    assert (said.phase, said.podIP, said.hostIP, said.qosClass) == (
        "Running",
        "10.0.0.1",
        "10.0.0.1",
        "BestEffort",
    )
    assert said.observedGeneration == 3
    (container,) = said.containerStatuses
    assert container.ready
    assert container.started
    assert container.state.HasField("running")
    assert container.containerID == "orchestra://u/a/1"
    (port,) = container.ports
    assert (port.name, port.containerPort, port.hostPort, port.hostIP) == ("http", 80, 20001, "10.0.0.1")
    assert {c.type: c.status for c in said.conditions} == {
        "PodReadyToStartContainers": "True", "Initialized": "True", "Ready": "True", "ContainersReady": "True",
    }  # fmt: skip


def test_initialized_condition_names_init_containers() -> None:
    said = status(pod(init=True), OPENED, Started("i", 1, 0))
    assert said.containerStatuses[0].state.waiting.reason == "PodInitializing"
    assert condition(said, "Initialized").reason == "ContainersNotInitialized"
    assert condition(said, "Initialized").message == "containers with incomplete status: [i]"


def test_ready_condition_names_unready_containers() -> None:
    said = status(pod(probe=True), OPENED, STARTED)
    assert condition(said, "Ready").reason == "ContainersNotReady"
    assert condition(said, "Ready").message == "containers with unready status: [a]"


def test_crash_loop_status_has_the_last_termination() -> None:
    said = status(pod(), OPENED, STARTED, ended(3), Started("a", 2, NOW.wall_ns), ended(4, run=2))
    (container,) = said.containerStatuses
    assert container.state.waiting.reason == "CrashLoopBackOff"
    assert container.lastState.terminated.exitCode == 4
    assert container.restartCount == 1


def test_a_finished_pod_is_completed() -> None:
    said = status(pod("Never"), OPENED, STARTED, ended(0), SandboxClosed())
    assert condition(said, "Ready").reason == "PodCompleted"
    assert said.containerStatuses[0].state.terminated.reason == "Completed"


def test_transition_times_and_foreign_conditions_are_kept() -> None:
    found = pod(probe=True)
    found.status.conditions.add(type="PodScheduled", status="True")
    machine = machine_for(found, OPENED, STARTED)
    first = status_of(machine.state, found, FACTS, core.PodStatus(), 1 * NS)
    second = status_of(machine.state, found, FACTS, first, 2 * NS)
    assert first == second
    machine.step(ProbeResult("a", 1, ProbeType.READINESS, True), NOW)
    third = status_of(machine.state, found, FACTS, second, 3 * NS)
    assert condition(third, "Ready").lastTransitionTime.seconds == 3
    assert condition(third, "Initialized").lastTransitionTime.seconds == 1
    assert condition(third, "PodScheduled").status == "True"


def test_readiness_gates_hold_a_pod_back() -> None:
    found = pod()
    found.spec.readinessGates.add(conditionType="lb/registered")
    held = condition(status(found, OPENED, STARTED), "Ready")
    assert held.reason == "ReadinessGatesNotReady"
    assert held.message == 'corresponding condition of pod readiness gate "lb/registered" does not exist.'
    found.status.conditions.add(type="lb/registered", status="False")
    held = condition(status(found, OPENED, STARTED), "Ready")
    assert held.message == 'the status of pod readiness gate "lb/registered" is not "True", but False'
    found.status.conditions[0].status = "True"
    assert condition(status(found, OPENED, STARTED), "Ready").status == "True"


def test_checkpoint_restores_the_machine() -> None:
    found = pod()
    machine = machine_for(found, OPENED, STARTED, ended(3), Started("a", 2, NOW.wall_ns))
    text = checkpoint.dump(machine.state, found, FACTS.ports)
    again, same_pod, ports = checkpoint.load(text, BackoffPlan())
    assert same_pod == found
    assert ports == {"a": [HostPort("http", 80, 20001)]}
    before = status_of(machine.state, found, FACTS, core.PodStatus(), NOW.wall_ns)
    assert status_of(again.state, found, FACTS, core.PodStatus(), NOW.wall_ns) == before
    again.resume(NOW)
    assert again.step(ended(1, run=2), NOW)
    assert again.state.app_containers[0].phase is Phase.BACKOFF


@pytest.mark.parametrize("text", ["", "{}", '{"version": 99}', "[]"])
def test_invalid_checkpoint_is_refused(text: str) -> None:
    with pytest.raises((ValueError, KeyError, TypeError)):
        checkpoint.load(text, BackoffPlan())


def test_termination_messages_are_cut_together() -> None:
    found = pod()
    for name in "bcde":
        found.spec.containers.add(name=name)
    said = status(found, OPENED, STARTED, Exited("a", 1, 1, 0, 1, "é" * 4096))
    assert len(said.containerStatuses[0].state.terminated.message.encode()) == (12 << 10) // 5 // 2 * 2


def test_ephemeral_container_does_not_affect_the_pods_phase() -> None:
    found = pod()
    found.spec.ephemeralContainers.add().ephemeralContainerCommon.name = "debugger"
    said = status(found, OPENED, STARTED)
    assert said.phase == "Running"
    assert condition(said, "Ready").status == "True"
    assert said.ephemeralContainerStatuses[0].state.waiting.reason == "ContainerCreating"
    said = status(found, OPENED, STARTED, Started("debugger", 1, 1), ended(5, "debugger"))
    (debugger,) = said.ephemeralContainerStatuses
    assert (debugger.state.terminated.exitCode, debugger.restartCount, debugger.ready) == (5, 0, False)
    assert said.phase == "Running"


def rebooted(found: core.Pod, *events: Event) -> PodMachine:
    """The machine that is built from the pod's last status after a reboot."""
    found.status.CopyFrom(status(found, *events))
    machine = checkpoint.machine_from_status(found, BackoffPlan(), 2_000 * NS)
    assert machine is not None
    return machine


def test_after_a_reboot_a_pod_is_reported_at_once_as_not_ready_and_keeps_its_address() -> None:
    found = pod()
    machine = machine_for(found, OPENED, STARTED)
    machine.state.addresses = ("10.244.0.7",)
    found.status.CopyFrom(status_of(machine.state, found, FACTS, core.PodStatus(), NOW.wall_ns))
    # The second reboot comes before the sandbox is open, and starts from the status that the first reported.
    for _ in range(2):
        restarted = checkpoint.machine_from_status(found, BackoffPlan(), 2_000 * NS)
        assert restarted is not None
        assert any(isinstance(each, ReportStatus) for each in restarted.begin(NOW))
        found.status.CopyFrom(status_of(restarted.state, found, FACTS, core.PodStatus(), NOW.wall_ns))
        assert (condition(found.status, "Ready").status, found.status.podIP) == ("False", "10.244.0.7")


def test_after_a_reboot_the_later_of_the_statuses_on_disk_and_in_the_api_applies() -> None:
    found = pod("OnFailure")
    in_order = [status(found, OPENED), status(found, OPENED, STARTED), status(found, OPENED, STARTED)]
    in_order[-1].containerStatuses[0].restartCount = 1
    in_order.append(status(found, OPENED, STARTED, ended(0, "a")))
    for earlier, later in itertools.combinations(in_order, 2):
        assert checkpoint.later_status(earlier, later) is later
        assert checkpoint.later_status(later, earlier) is later


def test_init_containers_run_again_after_a_reboot() -> None:
    found = pod(init=True)
    machine = rebooted(found, OPENED, Started("i", 1, 1), ended(0, "i"), STARTED)
    assert machine.state.stage is Stage.OPENING
    machine.begin(NOW)
    assert StartContainer("i", 2) in machine.step(OPENED, NOW)
    said = status_of(machine.state, found, FACTS, core.PodStatus(), NOW.wall_ns)
    assert said.phase == "Pending"
    assert said.containerStatuses[0].lastState.terminated.reason == "ContainerStatusUnknown"
    machine.step(Started("i", 2, 1), NOW)
    assert StartContainer("a", 2) in machine.step(ended(0, "i", run=2), NOW)


@pytest.mark.parametrize(
    ("policy", "events", "phase"),
    [
        ("Never", [OPENED, STARTED], "Failed"),
        ("Never", [OPENED, STARTED, ended(0)], "Succeeded"),
        ("OnFailure", [OPENED, STARTED, ended(0)], "Succeeded"),
        ("OnFailure", [OPENED, STARTED], "Running"),
    ],
)
def test_restart_policy_decides_after_a_reboot(policy: str, events: list[Event], phase: str) -> None:
    machine = rebooted(pod(policy), *events)
    assert phase_of(machine.state) == phase
    assert machine.state.stage is (Stage.OPENING if phase == "Running" else Stage.CLOSED)


@pytest.mark.parametrize(("events", "phase"), [([], "Running"), ([ended(1)], "Failed")])
def test_a_pod_that_resumes_starts_only_its_interrupted_containers(events: list[Event], phase: str) -> None:
    found = pod("Never")
    found.metadata.annotations[RESUMES] = "true"
    assert phase_of(rebooted(found, OPENED, STARTED, *events).state) == phase


def test_a_deleted_pod_is_ready_until_its_probe_fails_or_a_container_exits() -> None:
    found = pod(probe=True)
    found.metadata.deletionTimestamp.seconds = 1
    passes, fails = (ProbeResult("a", 1, ProbeType.READINESS, passed) for passed in (True, False))
    stopping = [OPENED, STARTED, passes, PodDeleted(30 * NS, skip_drain=True)]

    def readiness(*events: Event) -> tuple[str, bool]:
        reported = status(found, *stopping, *events)
        return condition(reported, "Ready").status, reported.containerStatuses[0].ready

    assert readiness() == readiness(fails) == readiness(*[fails] * 3, passes) == ("True", True)
    assert readiness(*[fails] * 3) == readiness(ended(0)) == ("False", False)


@pytest.mark.parametrize(
    "cause", [PodDeleted(30 * NS, skip_drain=True), PodFailed("DeadlineExceeded", "late")]
)
def test_a_pod_that_stops_without_a_deletion_in_the_api_is_not_ready(cause: Event) -> None:
    assert condition(status(pod(), OPENED, STARTED, cause), "Ready").status == "False"


def is_disruption_target(failure: PodFailed) -> bool:
    return any(each.type == "DisruptionTarget" for each in status(pod(), OPENED, STARTED, failure).conditions)


def test_a_pod_is_a_disruption_target_unless_it_has_exceeded_its_own_limit() -> None:
    assert is_disruption_target(PodFailed("Evicted", "The node was low on resource: memory. "))
    assert is_disruption_target(PodFailed("LeaseLost", "no master"))
    assert not is_disruption_target(PodFailed("DeadlineExceeded", "late"))
    limited = pod()
    limited.spec.containers[0].resources.limits["ephemeral-storage"].string = "1"
    limited.spec.volumes.add(name="v").volumeSource.emptyDir.sizeLimit.string = "1"
    for usage in (({"v": 2}, {}, 0), ({}, {"a": 2}, 0), ({}, {}, 2)):
        message = exceeded_limit_message(limited, *usage)
        assert message
        assert not is_disruption_target(PodFailed("Evicted", message))


def test_the_restart_of_all_containers_shows_in_the_status_and_survives_a_reboot() -> None:
    found = pod("Never")
    found.spec.containers.add(name="b")
    rule = found.spec.containers[0].restartPolicyRules.add(action="RestartAllContainers")
    rule.exitCodes.operator = "In"
    rule.exitCodes.values.append(42)
    running = (OPENED, STARTED, Started("b", 1, NOW.wall_ns))
    assert condition(status(found, *running), "AllContainersRestarting").status == "False"
    found.status.CopyFrom(status(found, *running, ended(42)))
    assert condition(found.status, "AllContainersRestarting").reason == "RestartAllContainersStarted"
    exited = found.status.containerStatuses[0]
    assert exited.state.waiting.reason == "RestartingAllContainers"
    assert exited.lastState.terminated.exitCode == 42
    rebooted = checkpoint.machine_from_status(found, BackoffPlan(), NOW.wall_ns)
    assert rebooted is not None
    assert rebooted.state.stage is Stage.OPENING


def test_each_ended_run_is_counted_once_also_in_a_crash_loop() -> None:
    operations = Operations()
    events = [OPENED, STARTED, ended(139), TimerFired(Timer.BACKOFF, "a", 1), Started("a", 2, NOW.wall_ns)]
    events += [Exited("a", 2, 139, 0, NOW.wall_ns), TimerFired(Timer.BACKOFF, "a", 2)]
    statuses = [status(pod(), *events[:count]) for count in range(1, len(events) + 1)]
    for before, after in itertools.pairwise(statuses):
        operations.count_terminations(before, after)
    assert operations.terminations == {("container", 139, "Error"): 2}
