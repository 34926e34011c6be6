"""Finds the node with the highest total score for a pod, without adding up scores node by node.

Each score plugin divides the candidate nodes into a few sets of equal score. Sorted by descending score,
these sets are the plugin's "ranking". All nodes in an intersection of one set from each ranking have the same
total. A branch-and-bound search tries these intersections, the highest scores first, and prunes those that
cannot beat the best total so far. At depth N, it chooses a set from the ranking with index N.

Whether a node has room is checked last, only for nodes that would win.
"""

from itertools import accumulate

from orchestra.control.scheduling.model.node_sets import NodeSet
from orchestra.control.scheduling.model.nodes import NodeView
from orchestra.control.scheduling.plugins.contract import Candidates
from orchestra.control.scheduling.plugins.registry import SCORES


def _rankings(candidates: Candidates) -> list[list[tuple[int, NodeSet]]]:
    """Returns the ranking of each plugin that tells any candidates apart, as (weighted score, nodes)."""
    all_candidates = candidates.nodes
    # `x & (x - 1)` is 0 if at most one bit is set. A single candidate does not have to be scored.
    if not all_candidates & (all_candidates - 1):
        return []
    rankings = []
    all_nodes_of_cluster = candidates.view.node_index.all
    is_whole_cluster = all_candidates == all_nodes_of_cluster
    for plugin, weight in SCORES:
        # A node that is in no set scores 0.
        if by_score := plugin.score(candidates):
            ranking = []
            unscored = all_candidates
            for score, nodes in by_score.items():
                scored = nodes if is_whole_cluster else nodes & all_candidates
                if scored:
                    ranking.append((score * weight, scored))
                    unscored ^= scored
            if unscored:
                ranking.append((0, unscored))
            if len(ranking) > 1:
                ranking.sort(reverse=True)
                rankings.append(ranking)
    return rankings


class BestNodeSearch:
    """Runs the search in its constructor, and leaves the result in `node` and `tied`.

    start: within a set of equally good nodes, the search for one with room begins at this bit position and
        wraps around. Varying it spreads pods over those nodes.
    finds_ties: also collect all nodes with the best total.
    """

    __slots__ = ("_best_total", "_candidates", "_rankings", "_start", "_upper_bounds", "node", "tied")

    def __init__(self, candidates: Candidates, start: int = 0, *, finds_ties: bool = False) -> None:
        self._candidates = candidates
        self._start = start
        self._rankings = _rankings(candidates)
        # For each depth, the most that the rankings from there on can add. With `finds_ties` the bounds are
        # one higher, so that a branch with an equal total is not pruned.
        highest = [each[0][0] for each in reversed(self._rankings)]
        self._upper_bounds = [*accumulate(highest, initial=int(finds_ties))][::-1]
        self._best_total = 0
        # One of the best nodes with room, or None if no candidate has room.
        self.node: NodeView | None = None
        # With `finds_ties`, all candidates with the same total as `node`, with or without room.
        self.tied: NodeSet = 0
        self._descend(depth=0, among=candidates.nodes, total=0)

    def _descend(self, depth: int, among: NodeSet, total: int) -> None:
        """Searches `among`, whose nodes all score `total` in the first `depth` rankings."""
        if depth == len(self._rankings):
            if (node := self._candidates.find_node(among, self._start)) is not None:
                self.tied = self.tied | among if total == self._best_total else among
                self.node = node
                self._best_total = total
            return
        ceiling = total + self._upper_bounds[depth + 1]
        for score, nodes in self._rankings[depth]:
            if self.node is not None and ceiling + score <= self._best_total:
                return
            if both := among & nodes:
                self._descend(depth + 1, both, total + score)
