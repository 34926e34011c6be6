"""The scheduler's filter and score plugin for a pod's nodeSelector and node affinity.

A PodShape has the fields of a pod that affect scheduling. Sets of nodes are bitmasks, and a score is returned
as a mapping from points to the set of nodes that get them. See `contract.py` for the plugin interfaces.
"""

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
        # `view` is the scheduler's model of the cluster. `nodes` are those that have passed the filter
        # plugins. Unlike in Kubernetes, they may still lack the free CPU or memory for the pod.
        view, shape, nodes, _find_node = candidates
        if shape.affinity is None:
            return {}
        preferred = shape.affinity.preferredDuringSchedulingIgnoredDuringExecution
        if not preferred:
            return {}
        # `affinity_bytes` is the serialized node affinity, so pods with equal affinities share the result.
        cache_key = ("preferred", shape.affinity_bytes)
        # Groups all nodes by the lambda's result: {sum of weights: set of nodes}.
        weights = view.node_index.partition(
            cache_key,
            lambda node: sum(each.weight for each in preferred if term_matches(each.preference, node)),
        )
        # `value_range` returns the lowest and the highest sum among the nodes that have room for the pod.
        _, highest = candidates.value_range({weight: group & nodes for weight, group in weights.items()})
        if not highest:
            return {}
        # This converts the dictionary's keys from sums of weights to points.
        return map_values(weights, lambda weight_sum: MAX_SCORE * weight_sum // highest)
