"""Resources: the requests of pods against what their node has."""

from orchestra.control.scheduling.node_sets import Levels
from orchestra.control.scheduling.nodes import NodeView
from orchestra.control.scheduling.plugins.contract import MAX_SCORE, Candidates
from orchestra.control.scheduling.shape import PodShape


class NodeResourcesFit:
    """Refuses a node without room for the pod's requests, or for one more pod."""

    def refusals(self, shape: PodShape, node: NodeView) -> list[str]:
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

    def levels(self, candidates: Candidates) -> Levels:
        """Scores the mean of the free shares, without the pod."""
        return candidates.view.free


class ShareTaken:
    """Prefers the node of which the pod would take the smallest share."""

    name = "LeastAllocated"

    def levels(self, candidates: Candidates) -> Levels:
        """Scores the mean of the shares of cpu and memory, as a negative number."""
        cpu, memory = candidates.shape.scored_cpu_millis, candidates.shape.scored_memory_bytes

        def score(node: NodeView) -> int:
            has = node.allocatable
            shares = min(1, cpu / (has.get("cpu") or 1)) + min(1, memory / (has.get("memory") or 1))
            return -round(MAX_SCORE * shares / 2)

        return candidates.view.numbered.divide(("taken", cpu, memory), score)
