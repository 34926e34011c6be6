"""The Ready condition of pods and nodes."""

from typing import Final

from orchestra.pb import core

# The reason of a pod's Ready condition that the master set to False because it lost the node.
NODE_NOT_READY: Final = "NodeNotReady"
# The conditions of a pod that its agent writes. Others, such as those of readiness gates, it only reads.
AGENT_CONDITIONS: Final = (
    "PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodRestartInPlace",
    "PodResizePending", "PodResizeInProgress", "DisruptionTarget",
)  # fmt: skip


def is_ready(obj: core.Pod | core.Node) -> bool:
    """Whether the Ready condition of a pod or a node is True."""
    for condition in obj.status.conditions[:]:
        if condition.type == "Ready" and condition.status == "True":
            return True
    return False


def is_doubted(pod: core.Pod) -> bool:
    """Whether the master marked the pod not ready for a lost node, and no report has come since."""
    return any(c.type == "Ready" and c.reason == NODE_NOT_READY for c in pod.status.conditions)


def gates_of(pod: core.Pod) -> list[tuple[str, str]]:
    """The (type, status) of the conditions that the pod's readiness gates name."""
    wanted = {gate.conditionType for gate in pod.spec.readinessGates}
    return [(c.type, c.status) for c in pod.status.conditions if c.type in wanted]
