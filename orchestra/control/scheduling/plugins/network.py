"""The filter for pods that need a network namespace of their own."""

from orchestra.control.scheduling.view import NodeView, PodShape


class NodePodNetwork:
    """Keeps a pod with net.* sysctls, or under Pod Security, off nodes without a pod network."""

    def refusal(self, shape: PodShape, node: NodeView) -> str | None:
        """Returns a reason if the pod needs a pod network and the node has none."""
        if shape.needs_pod_network and not node.has_pod_network:
            return f"node(s) had no pod network for {shape.needs_pod_network}"
        return None
