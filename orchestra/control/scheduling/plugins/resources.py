"""Resources: the requests of pods against what their node has."""

from orchestra.control.scheduling.model.node_sets import NodesByValue
from orchestra.control.scheduling.model.nodes import NodeView
from orchestra.control.scheduling.model.pod_shape import PodShape
from orchestra.control.scheduling.plugins.contract import MAX_SCORE, Candidates


class NodeResourcesFit:
    """Refuses a node without room for the pod's requests, or for one more pod."""

    def rejection_reasons(self, shape: PodShape, node: NodeView) -> list[str]:
        """Returns `Too many pods`, and `Insufficient <resource>` for each resource that is short."""
        reasons = ["Too many pods"] if node.pod_count >= node.pods_allowed else []
        for resource, amount in shape.requests:
            if amount > node.allocatable.get(resource, 0) - node.requested.get(resource, 0):
                reasons.append(f"Insufficient {resource}")
        return reasons


class FreeShare:
    """Prefers the node with the largest free share of cpu and memory.

    With ShareTaken it makes up Kubernetes' LeastAllocated. In two parts, the one that changes with every
    placed pod is the same for all shapes.
    """

    name = "LeastAllocated"

    def score(self, candidates: Candidates) -> NodesByValue:
        """Scores the mean of the free shares, without the pod."""
        return candidates.view.nodes_by_free_percent


class ShareTaken:
    """Prefers the node of which the pod would take the smallest share."""

    name = "LeastAllocated"

    def score(self, candidates: Candidates) -> NodesByValue:
        """Scores the mean of the shares of cpu and memory, as a negative number."""
        sizes = candidates.view.node_index.partition("size", _rounded_size)
        cpu = candidates.shape.scored_cpu_millis
        memory = candidates.shape.scored_memory_bytes
        scores: NodesByValue = {}
        for (all_cpu, all_memory), nodes in sizes.items() if len(sizes) > 1 else ():
            score = -round(MAX_SCORE * (min(1, cpu / all_cpu) + min(1, memory / all_memory)) / 2)
            scores[score] = scores.get(score, 0) | nodes
        return scores


def _rounded_size(node: NodeView) -> tuple[int, int]:
    """Returns cpu and memory to five binary digits, so that machines of one model have one size."""
    cpu, memory = (node.allocatable.get(name) or 1 for name in ("cpu", "memory"))
    return cpu & -1 << max(0, cpu.bit_length() - 5), memory & -1 << max(0, memory.bit_length() - 5)
