"""The filter that keeps a pod on the nodes where its persistent volumes are, or can be made."""

from orchestra.control.scheduling.view import NodeView, PodShape


class VolumeNodes:
    """Refuses nodes that cannot have the pod's persistent volumes."""

    def refusal(self, shape: PodShape, node: NodeView) -> str | None:
        """The reason of the first volume that excludes the node."""
        for nodes, reason in shape.volume_nodes:
            if node.name not in nodes:
                return reason
        return None
