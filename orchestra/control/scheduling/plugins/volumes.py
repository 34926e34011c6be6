"""The filter that keeps a pod on the nodes where its persistent volumes are, or can be made."""

from collections.abc import Iterator

from orchestra.control.scheduling.model.node_sets import NodeSet, union
from orchestra.control.scheduling.model.nodes import NodeView, NumberedNodes
from orchestra.control.scheduling.model.pod_shape import PodShape


def rejection_reasons(shape: PodShape, node: NodeView) -> Iterator[str]:
    """Yields the reason of each volume that excludes a node."""
    return (reason for names, reason in shape.volume_nodes if node.name not in names)


def apply_volume_constraints(
    classes: dict[str | None, NodeSet], shape: PodShape, nodes: NumberedNodes
) -> dict[str | None, NodeSet]:
    """Moves the nodes that a volume excludes from the class None, which has no refusal, to its reason."""
    for names, reason in shape.volume_nodes:
        suited = classes.get(None, 0)
        near = suited & union(nodes.by_name[name].bit for name in names if name in nodes.by_name)
        classes = {**classes, None: near, reason: classes.get(reason, 0) | (suited ^ near)}
    return classes
