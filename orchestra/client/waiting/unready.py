"""Explains why pods are not ready or how a Job has ended, for commands that wait, like `orchestra wait`."""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Final, cast

from orchestra.base.errors import OrchestraError
from orchestra.client.selecting import pods_of
from orchestra.objects.kinds import DEPLOYMENT, EVENT, JOB, POD, REPLICA_SET, ApiObject, kind_of
from orchestra.objects.selectors import selector_from
from orchestra.objects.times import ns_of
from orchestra.objects.workloads import jobs
from orchestra.objects.workloads.revisions import current_replica_set
from orchestra.objects.workloads.rollouts import keeps_pods_running
from orchestra.pb import batch, core

if TYPE_CHECKING:
    from orchestra.client.client import Client
    from orchestra.objects.kinds.families import WorkloadObject

# The maximum number of reasons to print.
_LINES_MAX: Final = 5


def unready_reason(pod: core.Pod, probe: str = "") -> str:
    """Returns why a pod is not ready, or "" if it is. `probe` is the message of its last failed probe."""
    status = pod.status
    conditions = {condition.type: condition for condition in status.conditions}
    ready = conditions.get("Ready", core.PodCondition())
    if ready.status == "True":
        return ""
    if pod.metadata.HasField("deletionTimestamp"):
        return "is being deleted"
    if status.reason:
        where = f"node {pod.spec.nodeName}: " if pod.spec.nodeName else ""
        return f"{where}{_joined(status.reason, status.message)}"
    scheduled = conditions.get("PodScheduled", core.PodCondition())
    if scheduled.status != "True":
        return _joined(scheduled.reason or "waits for the scheduler", scheduled.message)
    for container in (*status.initContainerStatuses, *status.containerStatuses):
        why = "" if container.ready else _container_unready_reason(container, pod.metadata.name, probe)
        if why:
            return f"container {container.name}: {why}"
    if status.phase in ("Succeeded", "Failed"):
        return f"has ended: {status.phase}"
    return _joined(ready.reason or "is not ready", ready.message)


def _container_unready_reason(container: core.ContainerStatus, pod: str, probe: str) -> str:
    """Returns why a container is not ready; "" for a completed init container."""
    state = container.state
    last = container.lastState
    termination = state.terminated if state.HasField("terminated") else last.terminated
    if state.HasField("terminated") and not termination.exitCode:
        return "" if termination.reason == "Completed" else termination.reason
    if state.HasField("terminated") or state.waiting.reason == "CrashLoopBackOff":
        summary = (
            f"{state.waiting.reason or termination.reason or 'Error'}, last exit code {termination.exitCode}"
        )
        # For example: "CrashLoopBackOff, last exit code 137 (OOMKilled)".
        if state.waiting.reason and termination.reason not in ("", "Error"):
            summary += f" ({termination.reason})"
        state_text = _joined(summary, termination.message)
        previous_flag = "" if state.HasField("terminated") else " -p"
        return f"{state_text} (see: orchestra logs {pod} -c {container.name}{previous_flag})"
    if state.HasField("running"):
        return probe or "runs, and is not ready yet"
    return _joined(state.waiting.reason or "is not started yet", state.waiting.message)


def _joined(*words: str) -> str:
    """Joins the non-empty texts with colons, on one line."""
    return ": ".join(" ".join(word.split()) for word in words if word)


def outcome_of(job: batch.Job) -> str:
    """Returns a message about how a Job has ended, or "" if it has not."""
    end = jobs.finished_condition(job)
    label = f"job/{job.metadata.name}"
    if end is None:
        return ""
    if end.type == jobs.COMPLETE:
        return f"{label} is complete"
    return f"{label} has failed: {end.reason}: {end.message} (see: orchestra logs {label})"


def reason_lines(reasons: Mapping[str, str]) -> list[str]:
    """Returns a line for each distinct reason, with the pods that it applies to. `reasons` is by pod name."""
    pods_by_reason: dict[str, list[str]] = {}
    for name, reason in reasons.items():
        # Some reasons contain the pod's name. A NUL replaces it, so that such reasons are grouped too.
        pods_by_reason.setdefault(reason.replace(name, "\0"), []).append(name)
    lines = []
    for reason, (first, *others) in pods_by_reason.items():
        more = f" and {len(others)} more" if others else ""
        lines.append(f"pod/{first}{more}: {reason.replace(chr(0), first)}")
    omitted = len(lines) - _LINES_MAX
    if omitted > 0:
        return [*lines[:_LINES_MAX], f"and {omitted} more reasons: see orchestra get pods"]
    return lines


async def unready_reasons(client: "Client", obj: ApiObject) -> list[str]:
    """Returns a line for each reason why a pod, or the pods of a workload, are not ready.

    Errors are ignored, since the lines only explain another error.
    """
    kind = kind_of(obj)
    metadata = obj.metadata
    if kind not in (POD, JOB) and not keeps_pods_running(kind):
        return []
    try:
        live = cast("WorkloadObject | core.Pod", await client.get(kind, metadata.namespace, metadata.name))
        pods = await _pods(client, live)
        is_any_unready = any(unready_reason(pod) for pod in pods)
        probes = await _probe_failures(client, obj.metadata.namespace) if is_any_unready else {}
    except OrchestraError:
        return []
    reasons = {pod.metadata.name: unready_reason(pod, probes.get(pod.metadata.uid, "")) for pod in pods}
    lines = reason_lines({name: reason for name, reason in reasons.items() if reason})
    return lines or [
        _joined(condition.reason, condition.message)
        for condition in live.status.conditions
        if condition.type == "ReplicaFailure" and condition.status == "True"
    ]


async def _pods(client: "Client", obj: "WorkloadObject | core.Pod") -> Sequence[core.Pod]:
    """Returns the pod itself, or a workload's pods.

    It leaves out a Job's succeeded pods, and the pods of a Deployment's older revisions.
    """
    if isinstance(obj, core.Pod):
        return [obj]
    pods = await pods_of(client, obj)
    if kind_of(obj) is JOB:
        return [pod for pod in pods if pod.status.phase != "Succeeded"]
    if not isinstance(obj, DEPLOYMENT.message):
        return pods
    sets = await client.list(
        REPLICA_SET, obj.metadata.namespace, labels=str(selector_from(obj.spec.selector))
    )
    newest = current_replica_set(obj, sets.items)
    if newest is None:
        return []
    return [pod for pod in pods if any(o.uid == newest.metadata.uid for o in pod.metadata.ownerReferences)]


async def _probe_failures(client: "Client", namespace: str) -> dict[str, str]:
    """Returns the message of each pod's last failed probe, by the pod's uid."""
    answer = await client.list(EVENT, namespace, fields="reason=Unhealthy,involvedObject.kind=Pod")
    events = sorted(answer.items, key=lambda event: ns_of(event.lastTimestamp))
    return {event.involvedObject.uid: event.message for event in events}
