"""Measures the start of a pod for the kubelet's /metrics."""

import time

from orchestra.objects.pods.restrictions import has_user_namespace
from orchestra.pb import core
from orchestra_agent.node.operations import OPERATIONS
from orchestra_agent.pod_model.lifecycle import events
from orchestra_agent.pod_model.lifecycle.states import PodState
from orchestra_agent.pods.messages import Message


class StartMeter:
    """Follows one pod from its admission until all its containers have started."""

    def __init__(self, pod: core.Pod, state: PodState) -> None:
        self._state = state
        self._began = time.monotonic()
        self._has_user_namespace = has_user_namespace(pod.spec)
        OPERATIONS.started_pods[self._has_user_namespace] += 1

    def has_ended_with(self, message: Message) -> bool:
        """Records a message that the worker has handled. Returns whether the start is complete."""
        if isinstance(message, events.StartFailed | events.SandboxFailed):
            OPERATIONS.pod_start_errors[self._has_user_namespace] += 1
        elif isinstance(message, events.Started) and all(
            each.started_ns for each in self._state.app_containers
        ):
            OPERATIONS.pod_start_seconds.observe(time.monotonic() - self._began)
            return True
        return False
