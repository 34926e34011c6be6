"""What Node objects record: conditions, leases, reboots, shutdowns and container images.

Unlike Kubernetes, Orchestra's control plane can drain a node and then reboot it.
"""

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from orchestra.pb import core

# Lists the labels that the agent has set, so that they can be removed later without touching a user's labels.
# Every Node that an agent has registered has this annotation.
AGENT_LABELS: Final = "orchestra.dev/agent-labels"
# The label of the nodes on the masters' machines.
CONTROL_PLANE_LABEL: Final = "node-role.kubernetes.io/control-plane"
# This annotation records that Orchestra, and not an administrator, has added that label.
CONTROL_PLANE_LABEL_ADDED: Final = "orchestra.dev/control-plane-label-added"
LEASE_NAMESPACE: Final = "kube-node-lease"


def is_marked_as_master(node: "core.Node") -> bool:
    """Whether a Node has the control plane's label, or once got it from Orchestra. A node can set neither."""
    metadata = node.metadata
    return CONTROL_PLANE_LABEL in metadata.labels or CONTROL_PLANE_LABEL_ADDED in metadata.annotations
