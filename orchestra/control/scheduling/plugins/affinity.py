"""The scheduler's filter and score plugin for a pod's nodeSelector and node affinity."""

from orchestra.control.scheduling.model.node_sets import NodesByValue, map_values
from orchestra.control.scheduling.model.nodes import NodeView
from orchestra.control.scheduling.model.pod_shape import PodShape
from orchestra.control.scheduling.plugins.contract import MAX_SCORE, Candidates
from orchestra.objects.pods.placement import affinity_allows, term_matches

REJECTION_REASON = "node(s) didn't match Pod's node affinity/selector"


class NodeAffinity:
    """Rejects nodes that do not match the nodeSelector or the required terms, and scores preferred terms."""

    name = "NodeAffinity"

    def rejection_reason(self, shape: PodShape, node: NodeView) -> str | None:
        """Returns a reason if the node fails the nodeSelector or the required node affinity."""
        for key, value in shape.node_selector:
            if node.labels.get(key) != value:
                return REJECTION_REASON
        return None if shape.affinity is None or affinity_allows(shape.affinity, node) else REJECTION_REASON

    def score(self, candidates: Candidates) -> NodesByValue:
        """Sums the weights of the preferred terms that a node matches. The highest sum scores MAX_SCORE."""
        view, shape, nodes, _find_node = candidates
        if shape.affinity is None:
            return {}
        preferred = shape.affinity.preferredDuringSchedulingIgnoredDuringExecution
        if not preferred:
            return {}
        # Pods with equal affinities share the result.
        cache_key = ("preferred", shape.affinity_bytes)
        weights = view.node_index.partition(
            cache_key,
            lambda node: sum(each.weight for each in preferred if term_matches(each.preference, node)),
        )
        _, highest = candidates.value_range({weight: group & nodes for weight, group in weights.items()})
        if not highest:
            return {}
        return map_values(weights, lambda weight_sum: MAX_SCORE * weight_sum // highest)
