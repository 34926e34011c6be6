"""The search for the nodes with the highest sum of scores.

Each score divides the candidates into a few levels. The best node is in an intersection of one level of each
score. The search tries these from the highest levels down, and leaves out all that cannot beat what it has.
"""

from itertools import accumulate

from orchestra.control.scheduling.model.node_sets import NodeSet
from orchestra.control.scheduling.model.nodes import NodeView
from orchestra.control.scheduling.plugins.contract import Candidates
from orchestra.control.scheduling.plugins.registry import SCORES


def _rankings(candidates: Candidates) -> list[list[tuple[int, NodeSet]]]:
    """Returns the weighted levels, the highest first, of each score that tells any candidates apart."""
    everything = candidates.nodes
    rankings = []
    is_single = not everything & (everything - 1)
    is_all = everything == candidates.view.node_index.all
    for plugin, weight in () if is_single else SCORES:
        if levels := plugin.score(candidates):
            ranking = []
            rest = everything
            for score, nodes in levels.items():
                if both := nodes if is_all else nodes & everything:
                    ranking.append((score * weight, both))
                    rest ^= both
            if rest:
                ranking.append((0, rest))
            if len(ranking) > 1:
                ranking.sort(reverse=True)
                rankings.append(ranking)
    return rankings


class BestNodeSearch:
    """One finished search. `start` is the number of the node from which it looks for one with room."""

    __slots__ = ("_best_total", "_candidates", "_rankings", "_start", "_upper_bounds", "node", "tied")

    def __init__(self, candidates: Candidates, start: int = 0, *, finds_ties: bool = False) -> None:
        self._candidates = candidates
        self._start = start
        self._rankings = _rankings(candidates)
        # For each depth, the most that the remaining scores can add. One more lets a tie pass as better.
        highest = [each[0][0] for each in reversed(self._rankings)]
        self._upper_bounds = [*accumulate(highest, initial=int(finds_ties))][::-1]
        self._best_total = 0
        # One of the best nodes with room, or None if no candidate has room.
        self.node: NodeView | None = None
        # With `finds_ties`, all candidates that have its score, with or without room.
        self.tied: NodeSet = 0
        self._descend(0, candidates.nodes, 0)

    def _descend(self, depth: int, among: NodeSet, total: int) -> None:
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
