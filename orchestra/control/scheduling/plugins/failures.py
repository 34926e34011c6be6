"""A score plugin of the scheduler that avoids nodes where a pod of the same controller has recently failed.

kube-scheduler has no such plugin. A pod's "owner" is the uid of its controller. The "view" is the scheduler's
in-memory picture of the cluster, and its `failures` has, for each owner, the names of the nodes where one of
its pods has recently failed. A set of nodes is a bitmask, in which each node has its own `bit`. See
`contract.py` for the plugin interfaces.
"""

from orchestra.control.scheduling.model.node_sets import NodesByValue, union
from orchestra.control.scheduling.plugins.contract import MAX_SCORE, Candidates


class RecentFailures:
    """Prefers nodes where no pod of the same owner has failed lately, since the next one may fail there too.

    It is a score rather than a filter, because there may be no other node, and the cause may be gone.
    """

    name = "RecentFailures"

    def score(self, candidates: Candidates) -> NodesByValue:
        """Returns sets of nodes by score: -100 for those with a recent failure. The others score 0.

        `candidates` has the pod, and the nodes that have passed the scheduler's filters for it.
        """
        view = candidates.view
        # `shape` has the fields of the pod that affect scheduling.
        pod_owner = candidates.shape.owner
        failed = view.failures.get(pod_owner)
        return {-MAX_SCORE: union(view.nodes[n].bit for n in failed if n in view.nodes)} if failed else {}
