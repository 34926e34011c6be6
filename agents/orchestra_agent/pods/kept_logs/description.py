"""Builds the record of a deleted pod from its manifest and its last status. It is pure."""

from collections.abc import Iterator
from typing import Final

from orchestra.pb import api_v1_logs_pb2 as logs
from orchestra.pb import core

_LABELS_MAX: Final = 32
_CONTAINERS_MAX: Final = 16
_MESSAGE_CHARS_MAX: Final = 300
# A CronJob names its Jobs after their scheduled time, in minutes or seconds since 1970.
_SCHEDULE_DIGITS: Final = (8, 10)


def describe(pod: core.Pod, status: core.PodStatus, now: float) -> logs.DeletedPod:
    """Returns the record without its runs. `status` is the final one, and `pod.status` is older."""
    metadata = pod.metadata
    reason, message = (status.reason, status.message) if status.reason else _start_failure(pod.status)
    return logs.DeletedPod(
        namespace=metadata.namespace,
        name=metadata.name,
        uid=metadata.uid,
        labels=dict(sorted(metadata.labels.items())[:_LABELS_MAX]),
        workloads=list(_workloads(pod)),
        controller_uid=next((each.uid for each in metadata.ownerReferences if each.controller), ""),
        created=metadata.creationTimestamp.seconds,
        deleted=now,
        reason=reason,
        message=message[:_MESSAGE_CHARS_MAX],
        is_unfinished=_is_unfinished(pod, status),
    )


def _is_unfinished(pod: core.Pod, status: core.PodStatus) -> bool:
    is_of_job = any(each.controller and each.kind == "Job" for each in pod.metadata.ownerReferences)
    # A program may exit with 0 on SIGTERM. Only a pod that has not ended gets a grace period.
    return is_of_job and (status.phase == "Failed" or pod.metadata.deletionGracePeriodSeconds > 0)


def _start_failure(status: core.PodStatus) -> tuple[str, str]:
    for each in (*status.initContainerStatuses, *status.containerStatuses):
        waiting = each.state.waiting
        if waiting.message and waiting.reason not in ("CrashLoopBackOff", "ContainerCreating"):
            return waiting.reason, waiting.message
    return "", ""


def _workloads(pod: core.Pod) -> Iterator[str]:
    """Yields the pod's controller, and that one's if its name reveals it. A node sees neither object."""
    for owner in pod.metadata.ownerReferences:
        if owner.controller:
            yield f"{owner.kind}/{owner.name}"
            parent, _, suffix = owner.name.rpartition("-")
            if owner.kind == "ReplicaSet" and suffix == pod.metadata.labels.get("pod-template-hash"):
                yield f"Deployment/{parent}"
            elif owner.kind == "Job" and suffix.isdecimal() and len(suffix) in _SCHEDULE_DIGITS:
                yield f"CronJob/{parent}"


def kept_containers(pod: core.Pod) -> list[core.Container]:
    """Returns the containers whose logs are kept, the default one first."""
    default = pod.metadata.annotations.get("kubectl.kubernetes.io/default-container")
    containers = (*pod.spec.containers, *pod.spec.initContainers)
    return sorted(containers, key=lambda each: each.name != default)[:_CONTAINERS_MAX]


def describe_run(container: core.Container, status: core.PodStatus, run: int) -> logs.KeptRun:
    """Returns the record of a run, with its end if the status still has that."""
    ended = core.ContainerStateTerminated()
    for each in (*status.initContainerStatuses, *status.containerStatuses):
        if each.name == container.name:
            # A restart counts only once it has happened.
            states = [each.lastState] if each.state.HasField("waiting") else [each.state, each.lastState]
            runs_since = each.restartCount + 1 - run
            if 0 <= runs_since < len(states):
                ended = states[runs_since].terminated
    return logs.KeptRun(
        container=container.name,
        tty=container.tty,
        exit_code=ended.exitCode,
        reason=ended.reason,
        message=ended.message[:_MESSAGE_CHARS_MAX],
    )
