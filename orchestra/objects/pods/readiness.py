"""Reads the Ready condition of pods and nodes, and the conditions of a pod's readiness gates.

The master is the control plane server, and the agent is a node's daemon, like the kubelet.
"""

from typing import Final

from orchestra.pb import core

# The reason with which the master sets a pod's Ready condition to False when it loses contact with the node.
NODE_NOT_READY: Final = "NodeNotReady"
# The types of pod conditions that the node's agent writes. Those of readiness gates are not among them.
AGENT_CONDITIONS: Final = (
    "PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodRestartInPlace",
    "PodResizePending", "PodResizeInProgress", "DisruptionTarget",
)  # fmt: skip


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
    return any(c.type == "Ready" and c.reason == NODE_NOT_READY for c in pod.status.conditions)


def readiness_gate_statuses(pod: core.Pod) -> list[tuple[str, str]]:
    """Returns the type and the status of each condition that one of the pod's readiness gates names."""
    gate_types = {gate.conditionType for gate in pod.spec.readinessGates}
    return [(c.type, c.status) for c in pod.status.conditions if c.type in gate_types]
