"""When `compose up` takes its services for started or failed, and which image and machine they get."""

import pytest

from orchestra.features.compose.commands.deploying import independent_batches
from orchestra.features.compose.commands.facts import Machine, is_on_machine
from orchestra.features.compose.commands.projects import Workload
from orchestra.features.compose.commands.startup import Expectations, StartupTracker, observe
from orchestra.features.compose.conversion.converter import convert
from orchestra.features.compose.conversion.target import Target
from orchestra.features.compose.loading import MemoryReader, load_project
from orchestra.features.published_ports.commands import port_lines
from orchestra.objects.pods.start_order import CONFIG_HASH_LABEL
from orchestra.objects.problems import missing_data
from orchestra.objects.volumes.folder_records import FolderRecord
from orchestra.pb import core

PROJECT = b"""
services:
  db: {image: db, restart: always}
  cache: {image: cache, restart: always, ports: ["8080:80", "53:53/udp"]}
  migrate: {image: app}
  web:
    image: app
    restart: always
    depends_on: {db: {condition: service_healthy}, migrate: {condition: service_completed_successfully}}
"""
OBJECTS = convert(
    load_project(reader=MemoryReader({"compose.yaml": PROJECT}), environment={}), Target()
).objects
WORKLOADS = {obj.metadata.name.partition("-")[0]: obj for obj in OBJECTS if isinstance(obj, Workload)}


def pod_of(service, state, *, health="", exit_code=None, restarts=0):
    """Returns a pod that is "gated", "unschedulable", "running", "ended", or waits for another reason."""
    template = WORKLOADS[service].spec.template
    pod = core.Pod(metadata=template.metadata, spec=template.spec)
    pod.metadata.name = pod.metadata.uid = service
    pod.metadata.ownerReferences.add()
    pod.spec.restartPolicy = pod.spec.restartPolicy or "Always"
    if state != "gated":
        del pod.spec.schedulingGates[:]
    if state in ("gated", "unschedulable"):
        pod.status.conditions.add(type="PodScheduled", status="False", message="no room")
        return pod
    pod.spec.nodeName = "n1"
    status = pod.status.containerStatuses.add(name=service, restartCount=restarts)
    if exit_code is not None:
        (status.state if state == "ended" else status.lastState).terminated.exitCode = exit_code
    if state == "running":
        status.state.running.startedAt.seconds = 100
    elif state == "ended":
        pod.status.phase = "Failed" if exit_code else "Succeeded"
    else:
        status.state.waiting.reason = state
    if health:
        pod.status.conditions.add(type=f"health.orchestra.dev/{service}", reason=health)
    return pod


def crashing(service):
    return pod_of(service, "CrashLoopBackOff", exit_code=1, restarts=1)


def outcome(*steps, seconds=1000, **expectations):
    """Observes each list of pods for a second, over and over. Returns the time and kind of the wait's end."""
    tracker = StartupTracker()
    for now in range(seconds):
        pods = steps[now % len(steps)]
        workloads = [WORKLOADS[pod.metadata.name] for pod in pods]
        for workload, pod in zip(workloads, pods, strict=True):
            workload.status.Clear()
            if hasattr(workload.status, "updatedReplicas"):
                workload.status.updatedReplicas = 1
            elif pod.status.phase == "Failed":
                workload.status.failed = 1
                workload.status.conditions.add(type="Failed", status="True")
        verdict = tracker.evaluate(observe(workloads, pods, Expectations(**expectations), 100), now)
        if verdict.failed or not verdict.pending:
            return now, [status.subject.removeprefix("Container ") for status in verdict.failed]
    return None


def test_a_container_has_started_once_it_has_run_for_a_moment():
    assert outcome([pod_of("db", "running")]) == (1, [])
    assert outcome([pod_of("db", "running", health="Healthy")]) == (0, [])
    assert outcome([pod_of("migrate", "ended", exit_code=0)]) == (0, [])


@pytest.mark.parametrize(("started", "settled"), [(0, 0.25), (2, 2.5), (60, 61)])
def test_that_moment_is_longer_after_a_slow_start(started, settled):
    tracker = StartupTracker(began=0)
    statuses = observe([WORKLOADS["migrate"]], [pod_of("migrate", "running")], Expectations(), 100)
    moments = [started, settled - 0.1, settled]
    assert [bool(tracker.evaluate(statuses, now).pending) for now in moments] == [True, True, False]


def test_a_container_that_ran_before_the_command_has_started_unless_it_has_crashed():
    steady = pod_of("db", "running")
    crashed = pod_of("db", "running", exit_code=1, restarts=1)
    for pod in (steady, crashed):
        pod.status.containerStatuses[0].containerID = "old"
    assert outcome([steady], running_before={"old"}) == (0, [])
    assert outcome([steady], running_before={"other"}) == (1, [])
    assert outcome([crashed], running_before={"old"}) == (3, [])


def test_a_workload_is_applied_after_the_other_objects_and_after_its_dependencies():
    batches = list(independent_batches(OBJECTS))
    assert [obj for batch in batches for obj in batch] == OBJECTS
    names = [{obj.metadata.name for obj in batch} for batch in batches[-2:]]
    assert "web" in names[1]
    assert {"db", "migrate"} <= names[0]
    assert all(isinstance(obj, Workload) for batch in batches[-2:] for obj in batch)


def test_health_counts_only_for_those_who_wait_for_it():
    starting = pod_of("db", "running", health="Starting")
    unhealthy = pod_of("db", "running", health="Unhealthy")
    assert outcome([starting]) == (1, [])
    assert outcome([unhealthy]) == (0, [])
    assert outcome([starting], needs_health=True) is None
    assert outcome([starting, pod_of("web", "gated")]) is None
    assert outcome([unhealthy, pod_of("web", "gated")], tolerates_crashes=True) == (0, ["db-1"])


@pytest.mark.parametrize(
    ("pod", "seconds"),
    [
        (pod_of("db", "ErrImagePull"), 0),
        (pod_of("migrate", "ended", exit_code=1), 0),
        (pod_of("db", "CreateContainerConfigError"), 3),
        (pod_of("db", "unschedulable"), 10),
        (crashing("db"), 10),
        (pod_of("db", "ContainerCreating"), 60),
        (pod_of("web", "gated"), 60),
    ],
    ids=lambda each: each if isinstance(each, int) else each.metadata.name,
)
def test_no_state_is_waited_for_without_end(pod, seconds):
    assert outcome([pod]) == (seconds, [f"{pod.metadata.name}-1"])


def test_restarts_do_not_hide_a_crash_loop():
    def restarted(service):
        return pod_of(service, "running", exit_code=1, restarts=1, health="Starting")

    assert outcome([crashing("db")], [restarted("db")]) == (10, ["db-1"])
    assert outcome([crashing("db"), restarted("cache")], [restarted("db"), crashing("cache")]) == (
        10,
        ["db-1"],
    )


def test_a_crash_is_no_failure_while_another_service_starts():
    assert outcome([crashing("cache"), pod_of("db", "running", health="Starting")]) is None
    assert outcome([crashing("cache"), pod_of("db", "running", health="Healthy")]) == (10, ["cache-1"])
    assert outcome([pod_of("migrate", "running"), pod_of("web", "gated")]) is None


def test_an_attached_up_tolerates_crashes_of_services_that_nobody_waits_for():
    assert outcome([crashing("db")], tolerates_crashes=True) == (0, [])
    assert outcome([crashing("db"), pod_of("web", "gated")], tolerates_crashes=True) == (10, ["db-1"])


def test_the_pod_of_an_earlier_version_does_not_count():
    old = pod_of("db", "running", health="Healthy")
    old.metadata.labels[CONFIG_HASH_LABEL] = "earlier"
    assert outcome([old], seconds=100) is None


def test_a_clone_or_a_container_is_not_this_machine():
    node = core.Node()
    node.metadata.name = "pi"
    node.status.nodeInfo.bootID = "boot"
    node.status.nodeInfo.machineID = "card"
    assert is_on_machine(node, Machine("boot", "card", "Pi.local"))
    assert not is_on_machine(node, Machine("other boot", "card", "pi"))
    assert not is_on_machine(node, Machine("boot", "", "pi"))
    assert not is_on_machine(node, Machine("boot", "card", "container"))


def test_published_ports_are_named_by_where_the_user_is():
    service = core.Service()
    service.CopyFrom(next(obj for obj in OBJECTS if obj.metadata.name == "cache-ports"))
    service.status.loadBalancer.ingress.add(ip="192.0.2.7")
    assert list(port_lines(service, is_local=False)) == [
        "cache answers at  http://192.0.2.7:8080",
        "cache answers at  192.0.2.7:53/udp",
    ]
    assert "http://localhost:8080  http://192.0.2.7:8080" in next(port_lines(service, is_local=True))


def test_a_service_without_its_data_fails_once_the_master_has_named_the_remedy():
    def waiting(**fields):
        pod = pod_of("db", "ContainerCreating")
        finding = missing_data.of_folder("app", FolderRecord("n1", "/data", missing="is empty", **fields))
        pod.status.containerStatuses[0].state.waiting.message = missing_data.waiting_message(finding)
        return [pod]

    assert outcome(waiting(remedy="restore it"))[0] < 5 < 30 < outcome(waiting())[0]
