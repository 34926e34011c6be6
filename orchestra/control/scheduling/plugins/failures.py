"""A score plugin of the scheduler that avoids nodes where a pod of the same controller has recently failed.

kube-scheduler has no such plugin.
"""

from orchestra.control.scheduling.model.node_sets import NodesByValue, union
from orchestra.control.scheduling.plugins.contract import MAX_SCORE, Candidates


class RecentFailures:
    """Prefers nodes where no pod of the same owner has failed lately, since the next one may fail there too.

    It is a score rather than a filter, because there may be no other node, and the cause may be gone.
    """

    name = "RecentFailures"

    def score(self, candidates: Candidates) -> NodesByValue:
        """Returns -100 for the nodes with a recent failure. The others score 0."""
        view = candidates.view
        pod_owner = candidates.shape.owner
        failed = view.failures.get(pod_owner)
        return {-MAX_SCORE: union(view.nodes[n].bit for n in failed if n in view.nodes)} if failed else {}
