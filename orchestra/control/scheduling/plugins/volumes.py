"""The scheduler's filter that keeps a pod on nodes where its persistent volumes exist or can be provisioned.

It applies the constraints in `PodShape.claim_constraints`.
"""

from collections.abc import Iterator

from orchestra.control.scheduling.model.node_sets import NodeSet, union
from orchestra.control.scheduling.model.nodes import NodeView, NumberedNodes
from orchestra.control.scheduling.model.pod_shape import PodShape


def rejection_reasons(shape: PodShape, node: NodeView) -> Iterator[str]:
    """Yields the reason of each volume constraint that excludes a node."""
    return (reason for names, reason in shape.claim_constraints if node.name not in names)


def apply_volume_constraints(
    by_reason: dict[str | None, NodeSet], shape: PodShape, nodes: NumberedNodes
) -> dict[str | None, NodeSet]:
    """Returns `by_reason` with the nodes that a volume excludes moved from None to that volume's reason.

    `by_reason` has bitmasks of nodes by their rejection reason, and the feasible nodes under None. It is not
    modified.
    """
    for names, reason in shape.claim_constraints:
        feasible = by_reason.get(None, 0)
        allowed = feasible & union(nodes.by_name[name].bit for name in names if name in nodes.by_name)
        by_reason = {**by_reason, None: allowed, reason: by_reason.get(reason, 0) | (feasible ^ allowed)}
    return by_reason
