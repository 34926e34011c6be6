"""nodeSelector and node affinity."""

from orchestra.control.scheduling.model.node_sets import NodesByValue, map_values
from orchestra.control.scheduling.model.nodes import NodeView
from orchestra.control.scheduling.model.pod_shape import PodShape
from orchestra.control.scheduling.plugins.contract import MAX_SCORE, Candidates
from orchestra.objects.pods.placement import affinity_allows, term_matches

REJECTION_REASON = "node(s) didn't match Pod's node affinity/selector"


class NodeAffinity:
    """Refuses nodes that do not match the nodeSelector or the required terms, and scores preferred terms."""

    name = "NodeAffinity"

    def rejection_reason(self, shape: PodShape, node: NodeView) -> str | None:
        """`node(s) didn't match Pod's node affinity/selector`."""
        for key, value in shape.node_selector:
            if node.labels.get(key) != value:
                return REJECTION_REASON
        return None if shape.affinity is None or affinity_allows(shape.affinity, node) else REJECTION_REASON

    def score(self, candidates: Candidates) -> NodesByValue:
        """Scores the weight of the preferred terms that a node matches, in percent of the best node's."""
        view, shape, nodes, _ = candidates
        if shape.affinity is None or not (
            wishes := shape.affinity.preferredDuringSchedulingIgnoredDuringExecution
        ):
            return {}
        weights = view.node_index.partition(
            ("preferred", shape.affinity_bytes),
            lambda node: sum(each.weight for each in wishes if term_matches(each.preference, node)),
        )
        _, most = candidates.value_range({weight: level & nodes for weight, level in weights.items()})
        return map_values(weights, lambda weight: MAX_SCORE * weight // most) if most else {}
