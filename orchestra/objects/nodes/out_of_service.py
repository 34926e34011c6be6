"""The taint with which an administrator declares that a node's machine is switched off.

The node lifecycle controller then removes the node's pods, and the attach/detach controller detaches their
volumes, without waiting for the node's lease to expire.

Source: Kubernetes, "Non-graceful node shutdown handling".
"""

from typing import Final

from orchestra.pb import core

OUT_OF_SERVICE_TAINT: Final = "node.kubernetes.io/out-of-service"


def is_out_of_service(node: core.Node) -> bool:
    """Whether the node has the taint, with any value and effect."""
    return any(taint.key == OUT_OF_SERVICE_TAINT for taint in node.spec.taints[:])
