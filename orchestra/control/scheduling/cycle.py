"""The scheduling cycle: chooses the best node for a pod by filters and scores.

Pods with equal needs have one PodShape. For each shape it keeps a heap of the nodes that fit, by score. A
placed pod makes its node worse.
That is noticed only when the node reaches the top of a heap, where it is scored again. So a pod costs the
scores of one or two nodes and some heap operations, not a pass over all nodes.
"""

import heapq
from collections import Counter, OrderedDict
from dataclasses import dataclass
from typing import TypeAlias

from orchestra.control.scheduling.plugins import FILTERS, SCORES, affinity
from orchestra.control.scheduling.plugins.contract import Filter, Score
from orchestra.control.scheduling.view import ClusterView, NodeView, PodShape
from orchestra.objects.pods.placement import pinned_node

# (-score, turn, node, version)
_Entry: TypeAlias = tuple[int, int, str, int]

# Heaps are kept for this many shapes, the least recently used is dropped.
SHAPES_KEPT = 256


@dataclass(frozen=True, slots=True)
class Decision:
    """The outcome of scheduling one pod."""

    # The chosen node, or None if no node fits.
    node: str | None
    # Each reason why nodes do not fit, with the number of nodes that it applies to.
    reasons: tuple[tuple[str, int], ...] = ()
    # How many nodes there are.
    nodes: int = 0

    @property
    def message(self) -> str:
        """Says why no node fits, as in `0/3 nodes are available: 3 Insufficient cpu.`"""
        if not self.nodes:
            return "no nodes available to schedule pods"
        reasons = ", ".join(sorted(f"{count} {reason}" for reason, count in self.reasons))
        return f"0/{self.nodes} nodes are available: {reasons}."


class _Ranking:
    """The heap of the nodes that fit one shape, the best first.

    An entry has the version of its node. If the node has a newer version, its real score is at most that of
    the entry. latest: the version of each node's valid entry. Others are dropped when they reach the top.
    position: the view's `position` at the last refresh. refused: the version of the view at which no node
    fitted, with the reasons, which all waiting pods of the shape share.
    """

    __slots__ = ("heap", "latest", "position", "refused")

    def __init__(self) -> None:
        self.heap: list[_Entry] = []
        self.latest: dict[str, int] = {}
        self.position = -1
        self.refused: tuple[int, tuple[tuple[str, int], ...]] | None = None


class Cycle:
    """Chooses nodes of one ClusterView.

    `seed` varies the order of equally good nodes.
    """

    def __init__(
        self,
        view: ClusterView,
        *,
        filters: tuple[Filter, ...] = FILTERS,
        scores: tuple[tuple[Score, int], ...] = SCORES,
        seed: int = 0,
    ) -> None:
        self._view = view
        self._filters = filters
        self._scores = scores
        self._turn = seed
        self._rankings: OrderedDict[PodShape, _Ranking] = OrderedDict()

    def choose(self, shape: PodShape) -> Decision:
        """Chooses the best node for a pod of this shape."""
        if shape.affinity is not None and (pinned := pinned_node(shape.affinity)):
            return self._check(shape, pinned)
        ranking = self._rankings.get(shape)
        if ranking is None:
            ranking = self._rankings[shape] = _Ranking()
            if len(self._rankings) > SHAPES_KEPT:
                self._rankings.popitem(last=False)
        else:
            self._rankings.move_to_end(shape)
        self._refresh(ranking, shape)
        nodes, heap = self._view.nodes, ranking.heap
        while heap:
            _, _, name, version = heap[0]
            node = nodes.get(name)
            if node is not None and node.version == version:
                return Decision(name)
            heapq.heappop(heap)
            # The node has changed since it was scored, so it may not be the best any more.
            if node is not None and ranking.latest.get(name) == version:
                self._rank(ranking, shape, node)
        if ranking.refused is None or ranking.refused[0] != self._view.version:
            ranking.refused = (self._view.version, self._refusals(shape))
        return Decision(None, ranking.refused[1], len(nodes))

    def _check(self, shape: PodShape, name: str) -> Decision:
        """Checks the one node that a pod is pinned to, without a heap.

        Each pod of a DaemonSet has a shape of its own. A heap for it would cost a pass over all nodes.
        """
        nodes = self._view.nodes
        reasons = Counter({affinity.REFUSAL: len(nodes) - (name in nodes)})
        if name in nodes:
            reason = self.refusal(shape, nodes[name])
            if reason is None:
                return Decision(name)
            reasons[reason] += 1
        return Decision(None, tuple((+reasons).most_common()), len(nodes))

    def _refresh(self, ranking: _Ranking, shape: PodShape) -> None:
        """Scores the nodes that may have become better since the last call."""
        view = self._view
        changed = view.changed_since(ranking.position) if ranking.position >= 0 else None
        ranking.position = view.position
        # Invalid entries stay in the heap. When they outnumber the nodes, a new heap is cheaper.
        if changed is None or len(ranking.heap) > 2 * len(view.nodes) + 64:
            entries = [entry for node in view.nodes.values() if (entry := self._entry(shape, node))]
            ranking.latest = {entry[2]: entry[3] for entry in entries}
            heapq.heapify(entries)
            ranking.heap = entries
            return
        for name in changed:
            node = view.nodes.get(name)
            if node is not None:
                self._rank(ranking, shape, node)

    def _rank(self, ranking: _Ranking, shape: PodShape, node: NodeView) -> None:
        entry = self._entry(shape, node)
        if entry is None:
            ranking.latest.pop(node.name, None)
        elif ranking.latest.get(node.name) != node.version:
            ranking.latest[node.name] = node.version
            heapq.heappush(ranking.heap, entry)

    def _entry(self, shape: PodShape, node: NodeView) -> _Entry | None:
        if self.refusal(shape, node) is not None:
            return None
        # A Weyl sequence breaks ties evenly over the nodes, and is deterministic.
        self._turn = (self._turn + 0x9E3779B1) & 0xFFFFFFFF
        return (-self.score(shape, node), self._turn, node.name, node.version)

    def score(self, shape: PodShape, node: NodeView) -> int:
        """How well a node that fits suits the pod. More is better."""
        score = 0
        for plugin, weight in self._scores:
            score += weight * plugin.score(shape, node)
        return score

    def refusal(self, shape: PodShape, node: NodeView) -> str | None:
        """The reason of the first filter that refuses the node, None if the node fits."""
        for plugin in self._filters:
            reason = plugin.refusal(shape, node)
            if reason is not None:
                return reason
        return None

    def _refusals(self, shape: PodShape) -> tuple[tuple[str, int], ...]:
        reasons = Counter(
            reason for node in self._view.nodes.values() if (reason := self.refusal(shape, node)) is not None
        )
        return tuple(reasons.most_common())
