"""The scheduler's filter plugins for pods that need a pod network, or NetworkPolicy enforcement.

Unlike in Kubernetes, a node may have no pod network. All its pods then run in the host's network namespace,
even without `hostNetwork`. A node may also be unable to enforce NetworkPolicies. A PodShape has the fields of
a pod that affect scheduling, and a NodeView is the scheduler's record of one node.
"""

from orchestra.control.scheduling.model.nodes import NodeView
from orchestra.control.scheduling.model.pod_shape import PodShape


class NodePodNetwork:
    """Keeps a pod off nodes without a pod network, if it must not fall back to the host's network.

    That applies to a pod with net.* sysctls, and to one whose namespace enforces the Pod Security level
    baseline or restricted.
    """

    def rejection_reason(self, shape: PodShape, node: NodeView) -> str | None:
        """Returns a reason if the pod needs a pod network and the node has none."""
        # `needs_pod_network` is the reason as text, such as "net.* sysctls", or "" if there is none.
        if shape.needs_pod_network and not node.has_pod_network:
            return f"node(s) had no pod network for {shape.needs_pod_network}"
        return None


class NodePolicies:
    """Keeps a pod that a NetworkPolicy selects off nodes that cannot enforce policies."""

    def rejection_reason(self, shape: PodShape, node: NodeView) -> str | None:
        """Returns a reason if a policy would not be enforced. It includes the cause that the node reports."""
        # `shape.policy` is the name of a NetworkPolicy that selects the pod, or "". `why_no_policies` says
        # why the node cannot enforce NetworkPolicies, and is "" if it can.
        if shape.policy and node.why_no_policies:
            return f'node(s) could not enforce NetworkPolicy "{shape.policy}" ({node.why_no_policies[:200]})'
        return None
