"""Reads the Ready condition of pods and nodes, and the conditions of readiness gates and health checks."""

from typing import Final

from orchestra.objects.pods.phases import STATE_PREFIX
from orchestra.pb import core

# The reason with which the master sets a pod's Ready condition to False when it loses contact with the node.
NODE_NOT_READY: Final = "NodeNotReady"
# The reason instead of NODE_NOT_READY while the master keeps the pod, because only the link to the node's
# site may be down.
NODE_CUT_OFF: Final = "NodeCutOff"
# The reason of a Node's Ready condition while no node of its site is connected, and the site keeps its pods.
SITE_CUT_OFF: Final = "SiteCutOff"
# The reason of a node's Ready condition while the masters refuse its agent's release.
AGENT_TOO_OLD: Final = "AgentTooOld"
# The reasons that a node gives for a container whose exit it has not seen, as after a reboot.
UNSEEN_EXIT_REASONS: Final = ("Unknown", "ContainerStatusUnknown")
# The status that the dashboard's overview gives a pod that is ready, but has crashed a moment ago.
RESTARTING: Final = "Restarting"
# The condition of a pod with a rule RestartAllContainers.
ALL_RESTARTING: Final = "AllContainersRestarting"
# The types of pod conditions that the node's agent writes. Those of readiness gates are not among them.
AGENT_CONDITIONS: Final = (
    "PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady",
    "PodResizePending", "PodResizeInProgress", "DisruptionTarget", ALL_RESTARTING,
)  # fmt: skip
# For each container with Docker options, the agent also writes a condition whose type is this prefix and the
# container's name. Its reason is one of the next four.
HEALTH_CONDITION_PREFIX: Final = "health.orchestra.dev/"
# The container has not passed its health check since it started, and has retries left. Or it is not running.
STARTING: Final = "Starting"
HEALTHY: Final = "Healthy"
# The health check has failed as often in a row as its `retries`. The condition's message has its output.
UNHEALTHY: Final = "Unhealthy"
NO_HEALTH_CHECK: Final = "NoHealthCheck"


def is_agent_condition(condition_type: str) -> bool:
    """Whether the node's agent writes the pod conditions of this type."""
    return condition_type in AGENT_CONDITIONS or condition_type.startswith(
        (HEALTH_CONDITION_PREFIX, STATE_PREFIX)
    )


def health_condition(pod: core.Pod, container: str) -> core.PodCondition | None:
    """Returns the condition that describes the health of a container with Docker options, or None.

    A running container has none if an earlier release has started it without its Docker options.
    """
    wanted = HEALTH_CONDITION_PREFIX + container
    return next((each for each in pod.status.conditions if each.type == wanted), None)


def is_ready(obj: core.Pod | core.Node) -> bool:
    """Whether the Ready condition of a pod or a node is True."""
    # A slice is faster to iterate than the repeated field itself.
    for condition in obj.status.conditions[:]:
        if condition.type == "Ready" and condition.status == "True":
            return True
    return False


def is_marked_node_lost(pod: core.Pod) -> bool:
    """Whether the master has set the pod's Ready condition to False because it lost contact with the node.

    The agent's next status report for the pod replaces that condition.
    """
    return any(
        c.type == "Ready" and c.reason in (NODE_NOT_READY, NODE_CUT_OFF) for c in pod.status.conditions
    )


def is_marked_cut_off(pod: core.Pod) -> bool:
    """Whether the pod's node is lost, but the pod is kept because it probably still runs at another site."""
    return any(c.reason == NODE_CUT_OFF and c.type == "Ready" for c in pod.status.conditions[:])


def is_site_cut_off(node: core.Node) -> bool:
    """Whether no node of this node's site is connected, and the masters are waiting for the site's return."""
    return any(c.type == "Ready" and c.reason == SITE_CUT_OFF for c in node.status.conditions)


def deletion_warning(node: core.Node) -> str:
    """Returns the warning for a user who deletes this Node, or "" if the deletion needs none."""
    if not is_site_cut_off(node):
        return ""
    return (
        f"the site of node {node.metadata.name} is cut off, and deleting the Node ends the wait for it. If "
        "the machine still runs, switch it off now: otherwise its at-most-one pods, such as those of "
        "StatefulSets, will run twice."
    )


def has_too_old_agent(node: core.Node) -> bool:
    """Whether the node's agent runs, but the masters refuse its release."""
    return any(c.type == "Ready" and c.reason == AGENT_TOO_OLD for c in node.status.conditions)


def readiness_gate_statuses(pod: core.Pod) -> list[tuple[str, str]]:
    """Returns the type and the status of each condition that one of the pod's readiness gates names."""
    gate_types = {gate.conditionType for gate in pod.spec.readinessGates}
    return [(c.type, c.status) for c in pod.status.conditions if c.type in gate_types]
