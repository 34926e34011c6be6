"""Taints and tolerations."""

from orchestra.control.scheduling.view import NodeView, PodShape

MAX_SCORE = 100


class TaintToleration:
    """Refuses nodes with an untolerated NoSchedule or NoExecute taint, and scores PreferNoSchedule."""

    def refusal(self, shape: PodShape, node: NodeView) -> str | None:
        """`node(s) had untolerated taint {key: value}`."""
        for taint in node.taints:
            if taint.effect in ("NoSchedule", "NoExecute") and not shape.tolerates(taint):
                return f"node(s) had untolerated taint {{{taint.key}: {taint.value}}}"
        return None

    def score(self, shape: PodShape, node: NodeView) -> int:
        """100 divided by 1 + the number of untolerated PreferNoSchedule taints."""
        if not node.taints:
            return MAX_SCORE
        untolerated = sum(t.effect == "PreferNoSchedule" and not shape.tolerates(t) for t in node.taints)
        return MAX_SCORE // (1 + untolerated)
