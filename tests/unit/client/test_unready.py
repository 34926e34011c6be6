"""The reasons why a pod is not ready."""

import pytest

from orchestra.client.waiting.unready import reason_lines, unready_reason
from orchestra.objects.codec import from_json
from orchestra.pb import core

SCHEDULED = {"type": "PodScheduled", "status": "True"}
NOT_READY = {"type": "Ready", "status": "False", "reason": "ContainersNotReady", "message": "c"}
FAILED = {"terminated": {"exitCode": 3, "reason": "Error"}}
KILLED = {"terminated": {"exitCode": 137, "reason": "OOMKilled"}}
BACK_OFF = {"waiting": {"reason": "CrashLoopBackOff", "message": "back-off 20s restarting"}}


def pod(status: dict[str, object]) -> core.Pod:
    data = {"metadata": {"name": "web-1"}, "spec": {"nodeName": "n1"}, "status": status}
    found, problems = from_json(core.Pod, data)
    assert not problems
    return found


def container(state: dict[str, object], last: dict[str, object] | None = None) -> dict[str, object]:
    found = {"name": "c", "ready": False, "state": state, "lastState": last or {}}
    return {"conditions": [SCHEDULED, NOT_READY], "containerStatuses": [found]}


@pytest.mark.parametrize(
    ("status", "said"),
    [
        ({"conditions": [{"type": "Ready", "status": "True"}]}, ""),
        ({}, "waits for the scheduler"),
        (
            {"conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "0/1 nodes"}]},
            "Unschedulable: 0/1 nodes",
        ),
        (
            {"phase": "Failed", "reason": "OutOfcpu", "message": "Pod was rejected"},
            "node n1: OutOfcpu: Pod was rejected",
        ),
        (
            container({"waiting": {"reason": "ErrImagePull", "message": "no such image"}}),
            "container c: ErrImagePull: no such image",
        ),
        (
            container(BACK_OFF, FAILED),
            "container c: CrashLoopBackOff, last exit code 3 (see: orchestra logs web-1 -c c -p)",
        ),
        (
            container(BACK_OFF, KILLED),
            "container c: CrashLoopBackOff, last exit code 137 (OOMKilled) (see: orchestra logs web-1 -c c -p)",
        ),
        (container({"running": {}}), "container c: Readiness probe failed: away"),
        ({"conditions": [SCHEDULED, {**NOT_READY, "reason": "ReadinessGatesNotReady"}]}, "ReadinessGatesNotReady: c"),
    ],
)  # fmt: skip
def test_reasons_why_a_pod_is_not_ready(status: dict[str, object], said: str) -> None:
    assert unready_reason(pod(status), "Readiness probe failed: away") == said


def test_pods_with_one_reason_share_a_line() -> None:
    reasons = {"a": "no room", "b": "no room", "c": "see: logs c", "d": "see: logs d"}
    assert reason_lines(reasons) == ["pod/a and 1 more: no room", "pod/c and 1 more: see: logs c"]
    assert reason_lines({str(number): f"reason {'x' * number}" for number in range(8)})[5:] == [
        "and 3 more reasons: see orchestra get pods"
    ]
