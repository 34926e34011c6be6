"""Cordoned nodes and nodes that are not ready."""

from orchestra.control.scheduling.model.nodes import NodeView
from orchestra.control.scheduling.model.pod_shape import PodShape, Taint


class NodeUnschedulable:
    """Refuses a cordoned node, unless the pod tolerates the taint unschedulable."""

    _taint = Taint("node.kubernetes.io/unschedulable", "", "NoSchedule")

    def rejection_reason(self, shape: PodShape, node: NodeView) -> str | None:
        """`node(s) were unschedulable`."""
        if node.unschedulable and not shape.tolerates(self._taint):
            return "node(s) were unschedulable"
        return None


class NodeReady:
    """Refuses a node whose Ready condition is not True."""

    def rejection_reason(self, shape: PodShape, node: NodeView) -> str | None:
        """`node(s) were not ready`."""
        return None if node.ready else "node(s) were not ready"
