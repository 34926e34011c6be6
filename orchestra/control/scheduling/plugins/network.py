"""The scheduler's plugins for pods that need a pod network, NetworkPolicies, or the machine's network.

Unlike in Kubernetes, a node may have no pod network. All its pods then run in the host's network namespace,
even without `hostNetwork`. A node may also be unable to enforce NetworkPolicies.
"""

from orchestra.control.scheduling.model.node_sets import NodesByValue
from orchestra.control.scheduling.model.nodes import NodeView
from orchestra.control.scheduling.model.pod_shape import PodShape
from orchestra.control.scheduling.plugins.contract import MAX_SCORE, Candidates
from orchestra.control.scheduling.plugins.spreading import sibling_counter
from orchestra.objects.pods.network import HOST_NETWORK_LABEL


class NodePodNetwork:
    """Keeps a pod off nodes without a pod network, if it must not fall back to the host's network.

    That applies to a pod with net.* sysctls, and to one whose namespace enforces the Pod Security level
    baseline or restricted.
    """

    def rejection_reason(self, shape: PodShape, node: NodeView) -> str | None:
        if shape.needs_pod_network and not node.has_pod_network:
            return f"node(s) had no pod network for {shape.needs_pod_network}"
        return None


class NodePolicies:
    """Keeps a pod that a NetworkPolicy selects off nodes that cannot enforce policies."""

    def rejection_reason(self, shape: PodShape, node: NodeView) -> str | None:
        """Returns a reason if a policy would not be enforced. It includes the cause that the node reports."""
        if shape.policy and node.why_no_policies:
            return f'node(s) could not enforce NetworkPolicy "{shape.policy}" ({node.why_no_policies[:200]})'
        return None


class MachineNetwork:
    """Prefers a node of `orchestra up` on which a hostNetwork pod runs in the machine's own network.

    Only there does the pod reach the machine's localhost, and answer at the machine's addresses. The other
    nodes run such pods in a network namespace, and have HOST_NETWORK_LABEL.
    """

    name = "MachineNetwork"

    def score(self, candidates: Candidates) -> NodesByValue:
        """Scores the nodes without that label, except those that have a pod of the same owner already."""
        view, shape, nodes, _find_node = candidates
        if not shape.host_network:
            return {}
        with_namespace = view.node_index.with_label(HOST_NETWORK_LABEL)
        if not with_namespace:
            return {}
        # A second replica would want the same ports, even if it declares none.
        with_sibling = sibling_counter(view, shape).occupied if shape.owner else 0
        preferred = nodes & ~with_namespace & ~with_sibling
        return {MAX_SCORE: preferred} if preferred else {}
