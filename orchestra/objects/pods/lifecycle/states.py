"""Tells from a pod in which of Docker's states each of its containers is.

A stopped container is *waiting* with the reason STOPPED_REASON, and has its exit in `lastState`. It is not
reported as terminated, because under the restart policy Never such a container may not run again.
"""

from typing import Literal

from orchestra.objects.pods.isolation import DOCKER_OPTIONS
from orchestra.objects.pods.phases import (
    FINISHED,
    PAUSED_REASON,
    RESTARTED_REASON,
    STATE_PREFIX,
    STOPPED,
    STOPPED_REASON,
    requested_state,
)
from orchestra.pb import core

State = Literal["created", "running", "paused", "restarting", "removing", "exited"]


def status_of(pod: core.Pod, container: str) -> core.ContainerStatus:
    """Returns a container's status, which is empty until the node has reported on it."""
    statuses = (*pod.status.initContainerStatuses, *pod.status.containerStatuses)
    return next((each for each in statuses if each.name == container), core.ContainerStatus())


def last_exit_of(status: core.ContainerStatus) -> core.ContainerStateTerminated | None:
    """Returns how a container's last finished run has ended, or None if no run has."""
    states = (status.state, status.lastState)
    return next((state.terminated for state in states if state.HasField("terminated")), None)


def state_condition(pod: core.Pod, container: str) -> core.PodCondition | None:
    """Returns the condition that answers a container's requests. Its message is the last signal request.

    If a container with Docker options has a status and no such condition, its agent ignores the requests.
    """
    return next((each for each in pod.status.conditions if each.type == STATE_PREFIX + container), None)


def state_of(pod: core.Pod, container: core.Container) -> State:
    """Returns the state that Docker would report for an app or init container."""
    if pod.status.phase in FINISHED:
        return "exited"
    if pod.metadata.HasField("deletionTimestamp"):
        return "removing"
    status = status_of(pod, container.name)
    if status.state.HasField("running"):
        condition = state_condition(pod, container.name)
        return "paused" if condition is not None and condition.reason == PAUSED_REASON else "running"
    last_exit = last_exit_of(status)
    if last_exit is None:
        return "created"
    if status.state.waiting.reason == STOPPED_REASON:
        return "exited"
    if status.state.HasField("waiting"):
        return "restarting"
    policy = container.restartPolicy or pod.spec.restartPolicy
    if container in pod.spec.initContainers and not container.restartPolicy and policy == "Always":
        # An init container runs to completion, even in a pod that restarts its other containers.
        policy = "OnFailure"
    is_restarted = policy == "Always" or (policy == "OnFailure" and last_exit.exitCode != 0)
    return "restarting" if is_restarted else "exited"


def is_starting_on_request(pod: core.Pod, status: core.ContainerStatus) -> bool:
    """Whether a container is about to run because a user has started or restarted it."""
    waiting = status.state.waiting.reason
    if waiting == STOPPED_REASON:
        return requested_state(pod, status.name) != STOPPED
    return bool(waiting) and status.lastState.terminated.reason in (STOPPED_REASON, RESTARTED_REASON)


def is_idle_on_request(pod: core.Pod) -> bool:
    """Whether a pod is not ready only because a user has stopped or paused containers."""
    if DOCKER_OPTIONS not in pod.metadata.annotations:
        return False
    unready = [each for each in pod.spec.containers if not status_of(pod, each.name).ready]
    sidecars = [each for each in pod.spec.initContainers if each.restartPolicy == "Always"]
    unready += [each for each in sidecars if not status_of(pod, each.name).ready]
    return bool(unready) and all(requested_state(pod, each.name) for each in unready)


def is_stopped(pod: core.Pod) -> bool:
    """Whether the node has stopped a pod's containers on request, and none of the others is left running."""
    if DOCKER_OPTIONS not in pod.metadata.annotations:
        return False
    statuses = pod.status.containerStatuses
    if not any(each.state.waiting.reason == STOPPED_REASON for each in statuses):
        return False
    return all(
        each.state.waiting.reason == STOPPED_REASON or each.state.HasField("terminated") for each in statuses
    ) and not any(each.state.HasField("running") for each in pod.status.initContainerStatuses)
