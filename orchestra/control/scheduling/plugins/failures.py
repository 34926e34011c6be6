"""Keeps pods away from nodes where pods of the same owner have failed."""

from orchestra.control.scheduling.model.node_sets import NodesByValue, union
from orchestra.control.scheduling.plugins.contract import MAX_SCORE, Candidates


class RecentFailures:
    """Prefers nodes where no pod of the same owner has failed lately, since the next one may fail there too.

    It is a score and no filter: there may be no other node, and the cause may be gone.
    """

    name = "RecentFailures"

    def score(self, candidates: Candidates) -> NodesByValue:
        """Scores -100 after a failure."""
        view = candidates.view
        failed = view.failures.get(candidates.shape.owner)
        return {-MAX_SCORE: union(view.nodes[n].bit for n in failed if n in view.nodes)} if failed else {}
