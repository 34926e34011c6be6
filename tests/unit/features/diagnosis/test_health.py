"""Nothing that is broken or on its way is called well, and a container's end is told in a sentence."""

import pytest

from orchestra.base.units import NS_PER_SECOND
from orchestra.features.diagnosis.control import health
from orchestra.features.diagnosis.control.explanations.containers import container_steps
from orchestra.objects.codec import from_json
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.objects.workloads.applications import ObjectName
from orchestra.pb import apps, batch, core
from orchestra.pb.insight_v1_pb2 import BAD, BUSY, FAILED, IDLE, LEAVING, WELL

BEGAN = "2027-01-15T08:00:00Z"
BEGAN_NS = 1_800_000_000 * NS_PER_SECOND
READY = [{"type": "Ready", "status": "True"}]
ENDED = {"terminated": {"exitCode": 1, "finishedAt": BEGAN}}


def decoded(message, value):
    made, mistakes = from_json(message, value)
    assert mistakes == []
    return made


def pod(container=None, metadata=None, node="n1", **status):
    limits = {"limits": {"memory": "64Mi"}}
    return decoded(
        core.Pod,
        {
            "metadata": {"name": "p", "namespace": "shop", "creationTimestamp": BEGAN, **(metadata or {})},
            "spec": {"nodeName": node, "containers": [{"name": "c", "resources": limits}]},
            "status": {
                "phase": "Running",
                "containerStatuses": [{"name": "c", **(container or {})}],
                **status,
            },
        },
    )


UNPLACED = [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "no room"}]
CRASHY = pod(
    {"ready": True, "state": {"running": {}}, "restartCount": 5, "lastState": ENDED}, conditions=READY
)
UNSEEN_EXIT = {"terminated": {"exitCode": 137, "reason": "ContainerStatusUnknown", "finishedAt": BEGAN}}
REBOOTED = pod(
    {"ready": True, "state": {"running": {}}, "restartCount": 2, "lastState": UNSEEN_EXIT}, conditions=READY
)


@pytest.mark.parametrize(
    ("checked_pod", "seconds", "state", "status"),
    [
        (pod({"ready": True, "state": {"running": {}}}, conditions=READY), 1, WELL, "Running"),
        (pod({"state": {"waiting": {"reason": "ContainerCreating"}}}), 1, BUSY, "ContainerCreating"),
        (pod({"state": {"running": {}}}), 119, BUSY, "NotReady"),
        (pod({"state": {"running": {}}}), 121, BAD, "NotReady"),
        (pod({"state": {"waiting": {"reason": "ImagePullBackOff"}}}), 1, BAD, "ImagePullBackOff"),
        (CRASHY, 59, BAD, "Restarting"),
        (REBOOTED, 1, WELL, "Running"),
        (CRASHY, 61, WELL, "Running"),
        (pod(node="", phase="Pending", conditions=UNPLACED), 1, BAD, "Unschedulable"),
        (
            pod(conditions=[{"type": "Ready", "status": "False", "reason": "NodeNotReady"}]),
            1,
            BAD,
            "NodeLost",
        ),
        (pod(metadata={"deletionTimestamp": BEGAN}, conditions=READY), 1, LEAVING, "Terminating"),
        (pod(phase="Succeeded"), 999, IDLE, "Succeeded"),
        (pod(phase="Failed", reason="Evicted"), 1, FAILED, "Evicted"),
    ],
)
def test_a_pod(checked_pod, seconds, state, status):
    assert health.of_pod(checked_pod, BEGAN_NS + seconds * NS_PER_SECOND)[:2] == (state, status)


@pytest.mark.parametrize(
    ("restarts", "ran", "bad_for"), [(3, 1, 60), (3, 70, 170), (3, 500, 630), (3, 86400, 60), (2, 70, 60)]
)
def test_a_pod_that_crashes_slowly_is_bad_until_it_has_outlasted_its_last_run(restarts, ran, bad_for):
    crashed = pod({"ready": True, "restartCount": restarts, "lastState": ENDED}, conditions=READY)
    (status,) = crashed.status.containerStatuses
    ended = status.lastState.terminated
    ended.startedAt.seconds = ended.finishedAt.seconds - ran
    status.state.running.startedAt.seconds = ended.finishedAt.seconds + 30
    due_ns = BEGAN_NS + bad_for * NS_PER_SECOND
    assert health.of_pod(crashed, due_ns - 1) == (BAD, "Restarting", due_ns)
    assert health.of_pod(crashed, due_ns).state == WELL


def deployment(wanted, annotations=None, **status):
    whole = dict.fromkeys(("replicas", "updatedReplicas", "availableReplicas"), wanted)
    described = {
        "metadata": {"annotations": annotations or {}},
        "spec": {"replicas": wanted},
        "status": whole | status,
    }
    return decoded(apps.Deployment, described)


QUOTA = [{"type": "ReplicaFailure", "status": "True", "message": "exceeded quota"}]


@pytest.mark.parametrize(
    ("workload", "pods", "state", "status"),
    [
        (deployment(2), {WELL: 2, FAILED: 3}, WELL, "2 of 2 ready"),
        # Its status is late, and its pods tell the truth.
        (deployment(2), {WELL: 1, BUSY: 1}, BUSY, "1 of 2 ready"),
        (deployment(2), {WELL: 2, BAD: 1}, BAD, "2 of 2 ready"),
        (deployment(2, availableReplicas=0), {FAILED: 3}, BAD, "0 of 2 ready"),
        (deployment(2, availableReplicas=1, conditions=QUOTA), {WELL: 1}, BAD, "1 of 2 ready"),
        (
            deployment(2, replicas=3, updatedReplicas=1),
            {WELL: 2, BUSY: 1},
            BUSY,
            "1 of 2 updated",
        ),
        (deployment(0), {}, IDLE, "Scaled to zero"),
        (deployment(0, {"orchestra.dev/asleep": "2"}), {}, IDLE, "Asleep"),
    ],
)
def test_a_deployment(workload, pods, state, status):
    assert health.of_workload(workload, pods, now_ns=0)[:2] == (state, status)


def test_a_container_that_ran_out_of_memory_is_offered_twice_its_limit():
    killed = {"terminated": {"exitCode": 137, "reason": "OOMKilled"}}
    broken = pod(
        {"state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": killed, "restartCount": 4}
    )
    (step,) = container_steps(broken, ObjectName("shop", "web", "Deployment", "apps"), [])
    assert step.text == (
        "It was killed, because it needed more than its limit of 64Mi of memory. "
        "It has been restarted 4 times, and waits longer before each new start (CrashLoopBackOff)."
    )
    assert [command for advice in step.advice for command in advice.commands] == [
        "orchestra set resources deployment/web -c c --limits=memory=128Mi -n shop",
        "orchestra logs pod/p -c c --previous -n shop",
    ]


@pytest.mark.parametrize(
    ("own", "pod_level", "cause", "verbs"),
    [
        ("", "", "it needed more memory than its node had left", ["logs"]),
        ("", "96Mi", "its pod needed more than the pod-level limit of 96Mi of memory", ["edit", "logs"]),
        ("64Mi", "96Mi", "its limit of 64Mi of memory, or its pod needed", ["edit", "logs"]),
        ("32Mi", "96Mi", "its limit of 32Mi of memory, or its pod needed", ["set", "edit", "logs"]),
    ],
)
def test_an_oom_kill_names_the_pod_level_limit(own, pod_level, cause, verbs):
    broken = pod({"state": {"terminated": {"exitCode": 137, "reason": "OOMKilled"}}})
    broken.spec.containers[0].ClearField("resources")
    for holder, amount in ((broken.spec.containers[0], own), (broken.spec, pod_level)):
        if amount:
            holder.resources.limits["memory"].string = amount
    (step,) = container_steps(broken, ObjectName("shop", "web", "Deployment", "apps"), [])
    assert cause in step.text
    assert [command.split()[1] for advice in step.advice for command in advice.commands] == verbs


def test_a_failing_init_container_is_blamed_and_not_those_that_wait_for_it():
    broken = pod({"state": {"waiting": {"reason": "PodInitializing"}}})
    for name, ended in (("done", {"reason": "Completed"}), ("migrate", {"exitCode": 139})):
        broken.spec.initContainers.add(name=name)
        broken.status.initContainerStatuses.add(name=name, state={"terminated": ended})
    steps = container_steps(broken, ObjectName.of(broken), [])
    assert [(step.container, step.text) for step in steps] == [
        ("migrate", "It was ended by SIGSEGV, with the exit code 139.")
    ]


def test_a_pod_that_cannot_mount_a_volume_is_bad_after_seconds():
    waiting = {"reason": "ContainerCreating", "message": 'MountVolume.SetUp failed for volume "v"'}
    status = {"phase": "Pending", "containerStatuses": [{"name": "c", "state": {"waiting": waiting}}]}
    stuck = core.Pod(spec={"nodeName": "n1", "containers": [{"name": "c"}]}, status=status)
    assert health.of_pod(stuck, 0) == (BUSY, "ContainerCreating", health.MOUNT_GRACE_NS)
    assert health.of_pod(stuck, health.MOUNT_GRACE_NS).state == BAD


@pytest.mark.parametrize(
    ("status", "pods", "state", "text"),
    [
        ({}, {WELL: 2}, WELL, "2 of 2 ready"),
        ({}, {WELL: 1, BUSY: 1}, BUSY, "1 of 2 ready"),
        ({}, {WELL: 1, BAD: 1}, BAD, "1 of 2 ready"),
        ({"succeeded": 1}, {WELL: 1, IDLE: 1}, WELL, "1 of 1 ready"),
        ({"conditions": [{"type": "Complete", "status": "True"}]}, {}, IDLE, "Exited"),
        ({"conditions": [{"type": "Failed", "status": "True"}]}, {}, BAD, "Exited with an error"),
        (
            {"conditions": [{"type": "Failed", "status": "True", "reason": "Interrupted"}]},
            {},
            BAD,
            "Interrupted",
        ),
    ],
)
def test_the_job_of_a_compose_service_reads_like_a_server(status, pods, state, text):
    job = {"metadata": {"labels": {SERVICE_LABEL: "web"}}, "spec": {"completions": 2}, "status": status}
    assert health.of_workload(decoded(batch.Job, job), pods, now_ns=0)[:2] == (state, text)


@pytest.mark.parametrize(
    ("spec", "is_refused"),
    [
        ({}, True),
        ({"backoffLimitPerIndex": 3}, False),
        ({"podFailurePolicy": {"rules": [{"action": "Ignore"}]}}, False),
        ({"podFailurePolicy": {"rules": [{"action": "FailJob"}]}}, True),
    ],
)
def test_a_job_without_pods_is_refused_only_if_its_status_would_count_them(spec, is_refused):
    job = decoded(batch.Job, {"spec": {"parallelism": 1, **spec}, "status": {"startTime": BEGAN}})
    assert (health.of_workload(job, {}, now_ns=BEGAN_NS + 3600 * NS_PER_SECOND).state == BAD) == is_refused
