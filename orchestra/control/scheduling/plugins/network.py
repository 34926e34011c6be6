"""The filter for pods that set net.* sysctls, which need a network namespace of their own."""

from orchestra.control.scheduling.view import NodeView, PodShape


class NodePodNetwork:
    """Keeps a pod with net.* sysctls off nodes whose pods share the host's network."""

    def refusal(self, shape: PodShape, node: NodeView) -> str | None:
        """Returns a reason if the pod needs a pod network and the node has none."""
        if shape.needs_pod_network and not node.has_pod_network:
            return "node(s) had no pod network for net.* sysctls"
        return None
