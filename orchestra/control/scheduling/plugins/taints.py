"""The scheduler's filter and score plugin for taints and tolerations, like kube-scheduler's
TaintToleration.
"""

from orchestra.control.scheduling.model.node_sets import NodesByValue, map_values
from orchestra.control.scheduling.model.nodes import NodeView
from orchestra.control.scheduling.model.pod_shape import PodShape
from orchestra.control.scheduling.plugins.contract import MAX_SCORE, Candidates


class TaintToleration:
    """Rejects nodes with an untolerated NoSchedule or NoExecute taint, and scores PreferNoSchedule."""

    name = "TaintToleration"

    def rejection_reason(self, shape: PodShape, node: NodeView) -> str | None:
        """Returns a reason that names the first untolerated taint, or None if the node passes."""
        for taint in node.taints:
            if taint.effect in ("NoSchedule", "NoExecute") and not shape.tolerates(taint):
                return f"node(s) had untolerated taint {{{taint.key}: {taint.value}}}"
        return None

    def score(self, candidates: Candidates) -> NodesByValue:
        """Scores 100 for no untolerated PreferNoSchedule taint, and 0 for as many as the worst node has."""
        view = candidates.view
        shape = candidates.shape
        nodes = candidates.nodes
        by_count = view.node_index.partition(
            ("PreferNoSchedule", shape.tolerations),
            lambda node: sum(t.effect == "PreferNoSchedule" and not shape.tolerates(t) for t in node.taints),
        )
        if not any(by_count):
            # The only key is the count 0, so no node is preferred.
            return {}
        _, highest = candidates.value_range({count: group & nodes for count, group in by_count.items()})
        return map_values(by_count, lambda count: MAX_SCORE - MAX_SCORE * count // highest) if highest else {}
