"""The network that a pod's sysctls need."""

from orchestra.control.scheduling.view import NodeView, PodShape


class NodePodNetwork:
    """Refuses a node whose pods share its network, for a pod that changes the settings of its own."""

    def refusal(self, shape: PodShape, node: NodeView) -> str | None:
        """`node(s) had no pod network for net.* sysctls`."""
        if shape.needs_pod_network and not node.has_pod_network:
            return "node(s) had no pod network for net.* sysctls"
        return None
