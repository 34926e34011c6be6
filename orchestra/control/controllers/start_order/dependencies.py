"""Checks whether a workload meets the condition that a waiting pod asks of it.

The conditions are those of Compose's `depends_on`, and every replica has to meet them. Only the pods of the
workload's current template count, so that a dependent does not start against a version that is about to be
replaced. The functions are pure.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple, TypeAlias

from orchestra.control.controllers.plans.pods import is_deleting, is_finished
from orchestra.objects.pods.lifecycle.requests import is_stop_requested
from orchestra.objects.pods.lifecycle.states import is_starting_on_request, is_stopped, last_exit_of
from orchestra.objects.pods.phases import STOPPED_REASON
from orchestra.objects.pods.readiness import HEALTH_CONDITION_PREFIX, UNHEALTHY, is_ready
from orchestra.objects.pods.start_order import COMPLETED, HEALTHY, STARTED
from orchestra.objects.workloads import jobs
from orchestra.objects.workloads.controller_revisions import REVISION_LABEL, hash_of, oldest_first
from orchestra.pb import apps, batch, core

Workload: TypeAlias = apps.Deployment | apps.StatefulSet | apps.DaemonSet | batch.Job

# The reasons for which a container waits during a normal start. Any other reason is a failure.
_STARTING_REASONS: Final = ("", "ContainerCreating", "PodInitializing")
_NOT_YET: Final = {STARTED: "has not started", HEALTHY: "is not ready", COMPLETED: "has not completed"}


@dataclass(frozen=True, slots=True)
class WorkloadObserved:
    """A workload that pods depend on."""

    workload: Workload
    # The pods that it controls. For a Deployment, those of the ReplicaSet with its current template. For a
    # DaemonSet, without the pods of nodes that are not ready, since those could keep a dependent waiting for
    # as long as one machine is off.
    pods: Sequence[core.Pod] = ()
    # Only for a DaemonSet: its ControllerRevisions.
    revisions: Sequence[apps.ControllerRevision] = ()


class Obstacle(NamedTuple):
    """Why a workload does not meet a condition."""

    # A clause for the user, such as "pod db-0 is not ready".
    why: str
    # Whether the workload is missing or has failed, so that mere waiting will probably not help.
    is_failure: bool = False


def obstacle_of(observed: WorkloadObserved | None, condition: str) -> Obstacle | None:
    """Returns why a workload does not meet a condition, or None if it does.

    `observed` is None if the workload does not exist.
    """
    if observed is None:
        return Obstacle("it does not exist", is_failure=True)
    workload = observed.workload
    if workload.metadata.HasField("deletionTimestamp"):
        return Obstacle("it is being deleted", is_failure=True)
    pods = sorted((pod for pod in observed.pods if not is_deleting(pod)), key=lambda pod: pod.metadata.name)
    if isinstance(workload, batch.Job):
        return _job_obstacle(workload, pods, condition)
    if workload.status.observedGeneration < workload.metadata.generation:
        return Obstacle("its pods are being updated")
    # The controller replaces a finished pod, such as an evicted one.
    pods = [pod for pod in pods if not is_finished(pod)]
    revision = _current_revision(observed)
    current = [pod for pod in pods if not revision or pod.metadata.labels.get(REVISION_LABEL) == revision]
    if isinstance(workload, apps.DaemonSet):
        wanted = max(len(pods), 1) if workload.status.desiredNumberScheduled else 0
    else:
        # As in Compose, nothing waits for a workload with zero replicas.
        wanted = workload.spec.replicas
    obstacles = _pod_obstacles(current, condition)
    if len(current) - len(obstacles) >= wanted:
        return None
    missing = Obstacle("its pods are being updated" if len(current) < len(pods) else "it lacks pods")
    return _worst(obstacles) or missing


def _current_revision(observed: WorkloadObserved) -> str:
    """Returns the REVISION_LABEL that the workload's pods must have in order to count, or "" if all count.

    All pods count if the update strategy leaves old pods in place, because they might never be replaced.
    """
    workload = observed.workload
    if isinstance(workload, apps.StatefulSet):
        strategy = workload.spec.updateStrategy
        replaces_all = strategy.type != "OnDelete" and not strategy.rollingUpdate.partition
        return workload.status.updateRevision if replaces_all else ""
    if isinstance(workload, apps.DaemonSet) and workload.spec.updateStrategy.type != "OnDelete":
        return hash_of(oldest_first(observed.revisions)[-1]) if observed.revisions else ""
    return ""


def _job_obstacle(job: batch.Job, pods: Sequence[core.Pod], condition: str) -> Obstacle | None:
    # The conditions outlast the Job's pods, so a dependent can be created again at any later time.
    if jobs.true_condition(job.status, jobs.COMPLETE) is not None:
        return None
    failed = jobs.true_condition(job.status, jobs.FAILED)
    if failed is not None:
        # A drain removes the pod of a service that runs only once.
        if condition == STARTED and (not pods or any(map(_has_started, pods))):
            return None
        return Obstacle(f"it has failed ({failed.message or failed.reason})", is_failure=True)
    active = [pod for pod in pods if not is_finished(pod)]
    # An error of a container that has started does not rule out completion, because the Job may try again.
    pod_condition = STARTED if condition == COMPLETED else condition
    obstacle = _worst(_pod_obstacles(active, pod_condition))
    if obstacle is not None or (active and condition != COMPLETED):
        return obstacle
    return Obstacle("it is suspended" if job.spec.suspend else f"it {_NOT_YET[condition]}")


def _pod_obstacles(pods: Sequence[core.Pod], condition: str) -> list[Obstacle]:
    obstacles = (_pod_obstacle(pod, condition) for pod in pods)
    return [each for each in obstacles if each is not None]


def _pod_obstacle(pod: core.Pod, condition: str) -> Obstacle | None:
    if _is_stopped_or_starting_again(pod):
        # This is no failure if the containers are queued, or start at this moment.
        is_left = is_stop_requested(pod)
        return Obstacle(f"pod {pod.metadata.name} {'is stopped' if is_left else _NOT_YET[STARTED]}", is_left)
    if condition == STARTED:
        is_met = _has_started(pod)
    elif condition == HEALTHY:
        is_met = is_ready(pod)
    else:
        is_met = _has_completed(pod)
    if is_met:
        return None
    name = f"pod {pod.metadata.name}"
    if failure := _failure_of(pod):
        return Obstacle(f"{name} {failure}", is_failure=True)
    if pod.spec.schedulingGates:
        return Obstacle(f"{name} is itself waiting to start")
    return Obstacle(f"{name} {_NOT_YET[condition] if pod.spec.nodeName else 'has no node'}")


def _is_stopped_or_starting_again(pod: core.Pod) -> bool:
    """Whether a pod's last exits say nothing about it, because a user has stopped it."""
    statuses = pod.status.containerStatuses
    return is_stopped(pod) or any(is_starting_on_request(pod, each) for each in statuses)


def _has_started(pod: core.Pod) -> bool:
    """Whether each of the pod's containers runs or has run, except those that a user has stopped."""
    statuses = pod.status.containerStatuses
    return bool(statuses) and all(
        each.state.HasField("running")
        or last_exit_of(each) is not None
        or each.state.waiting.reason == STOPPED_REASON
        for each in statuses
    )


def _has_completed(pod: core.Pod) -> bool:
    """Whether the last run of each container ended with status 0, even if it has been restarted since."""
    exits = [last_exit_of(each) for each in pod.status.containerStatuses]
    return bool(exits) and all(each is not None and each.exitCode == 0 for each in exits)


def _failure_of(pod: core.Pod) -> str:
    """Describes what is wrong with a pod, as the end of a sentence. Returns "" if it only needs time."""
    for status in (*pod.status.initContainerStatuses, *pod.status.containerStatuses):
        last_exit = last_exit_of(status)
        if last_exit is not None and last_exit.exitCode and not status.state.HasField("running"):
            return f"has exited with status {last_exit.exitCode}"
        if status.state.waiting.reason not in _STARTING_REASONS:
            return f"is in the state {status.state.waiting.reason}"
    conditions = pod.status.conditions
    if any(each.type.startswith(HEALTH_CONDITION_PREFIX) and each.reason == UNHEALTHY for each in conditions):
        return "is unhealthy"
    return ""


def _worst(obstacles: Sequence[Obstacle]) -> Obstacle | None:
    """Returns the first failure, or else the first obstacle."""
    return max(obstacles, key=lambda each: each.is_failure, default=None)
