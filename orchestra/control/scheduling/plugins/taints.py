"""Taints and tolerations."""

from orchestra.control.scheduling.model.node_sets import NodesByValue, map_values
from orchestra.control.scheduling.model.nodes import NodeView
from orchestra.control.scheduling.model.pod_shape import PodShape
from orchestra.control.scheduling.plugins.contract import MAX_SCORE, Candidates


class TaintToleration:
    """Refuses nodes with an untolerated NoSchedule or NoExecute taint, and scores PreferNoSchedule."""

    name = "TaintToleration"

    def rejection_reason(self, shape: PodShape, node: NodeView) -> str | None:
        """`node(s) had untolerated taint {key: value}`."""
        for taint in node.taints:
            if taint.effect in ("NoSchedule", "NoExecute") and not shape.tolerates(taint):
                return f"node(s) had untolerated taint {{{taint.key}: {taint.value}}}"
        return None

    def score(self, candidates: Candidates) -> NodesByValue:
        """Scores 100 for no untolerated PreferNoSchedule taint, and 0 for as many as the worst node has."""
        view, shape, nodes, _ = candidates
        counts = view.node_index.partition(
            ("disliked", shape.tolerations),
            lambda node: sum(t.effect == "PreferNoSchedule" and not shape.tolerates(t) for t in node.taints),
        )
        most = (
            candidates.value_range({count: level & nodes for count, level in counts.items()})[1]
            if any(counts)
            else 0
        )
        return map_values(counts, lambda count: MAX_SCORE - MAX_SCORE * count // most) if most else {}
