"""The scheduler's filter plugins that reject cordoned nodes and nodes that are not ready."""

from orchestra.control.scheduling.model.nodes import NodeView
from orchestra.control.scheduling.model.pod_shape import PodShape, Taint


class NodeUnschedulable:
    """Rejects a cordoned node, unless the pod tolerates the taint node.kubernetes.io/unschedulable."""

    _taint = Taint(key="node.kubernetes.io/unschedulable", value="", effect="NoSchedule")

    def rejection_reason(self, shape: PodShape, node: NodeView) -> str | None:
        if node.unschedulable and not shape.tolerates(self._taint):
            return "node(s) were unschedulable"
        return None


class NodeReady:
    """Rejects a node whose Ready condition is not True."""

    def rejection_reason(self, shape: PodShape, node: NodeView) -> str | None:
        return None if node.ready else "node(s) were not ready"
