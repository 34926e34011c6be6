"""The values of a pod's `status.phase`, and the annotations that control how it runs and ends."""

from collections.abc import Mapping
from typing import Final

from orchestra.pb import core

PHASES: Final = ("Pending", "Running", "Succeeded", "Failed", "Unknown")
# The terminal phases: all containers have terminated, and none will be restarted.
FINISHED: Final = ("Succeeded", "Failed")
# When this pod annotation gets a new value, such as the current time, the agent restarts all app containers
# and sidecars in place, as `docker restart` does. The key plus ".NAME" restarts one container.
RESTART_REQUESTED: Final = "orchestra.dev/restart-requested"
# On a pod, followed by a container's name: one of the next three values. Without it, the container runs.
# The agent reports what it has done in a condition whose type is the same text.
STATE_PREFIX: Final = "state.orchestra.dev/"
STOPPED: Final = "stopped"
PAUSED: Final = "paused"
# The container keeps running, but is stopped once it exits.
NO_RESTART: Final = "no-restart"
STATES: Final = (STOPPED, PAUSED, NO_RESTART)
# On a pod: stopped containers, separated by commas. The controller `start-order` starts them, and removes
# this annotation, once the pod's dependencies are met.
START_QUEUED: Final = "orchestra.dev/start-queued"
# On a workload: the containers that are stopped in each pod that it creates, separated by commas. It is
# emptied instead of removed, because a ReplicaSet keeps an annotation that its Deployment has lost.
STOPPED_CONTAINERS: Final = "orchestra.dev/stopped-containers"
# On a Job and its pods: a JSON list with the fields of `lifecycle.succession.Predecessor`. A pod takes the
# first of them that is on its node, in its namespace, and has no successor yet.
PREDECESSORS: Final = "orchestra.dev/predecessors"

# The reasons of a container's state condition. The first is also the reason for which a stopped container
# waits, and the reason of a run that a stop has ended.
STOPPED_REASON: Final = "Stopped"
PAUSED_REASON: Final = "Paused"
# The condition's message has the cause.
PAUSE_FAILED_REASON: Final = "PauseFailed"
# The container is neither stopped nor paused.
ACTIVE_REASON: Final = "Active"
# The reason of a run that a requested restart has ended.
RESTARTED_REASON: Final = "Restarted"


def requested_state(pod: core.Pod, container: str) -> str:
    """Returns one of STATES, or "" if the container is to run."""
    state = pod.metadata.annotations.get(STATE_PREFIX + container, "")
    return state if state in STATES else ""


# Names a container that awaits its first attached client. Such clients may also send it signals.
AWAIT_ATTACH: Final = "orchestra.dev/await-attach"
# How long such a container, or one with stdinOnce, keeps its output and its exit for its first client.
AWAIT_ATTACH_SECONDS: Final = 10.0
# With the value "true", the pod is deleted once it has finished.
AUTO_REMOVE: Final = "orchestra.dev/auto-remove"
# The names of Services that the pod owns, separated by commas. They are deleted as soon as it has finished.
OWN_SERVICES: Final = "orchestra.dev/own-services"


def requests_restart(before: Mapping[str, str], after: Mapping[str, str], container: str) -> bool:
    """Whether a change of a pod's annotations asks to restart this container. A removal does not."""
    keys = (RESTART_REQUESTED, f"{RESTART_REQUESTED}.{container}")
    return any(key in after and after[key] != before.get(key) for key in keys)
