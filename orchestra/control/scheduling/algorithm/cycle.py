"""The scheduling cycle: chooses the best node for a pod by filters and scores.

It visits almost no node, because filters and scores give sets of nodes (`node_sets.py`).
"""

from collections import Counter
from collections.abc import Iterator
from functools import partial
from itertools import islice
from typing import Final

from orchestra.base.records import dataclass
from orchestra.control.scheduling.algorithm.resource_fit import Rooms, shortages
from orchestra.control.scheduling.algorithm.score_search import Search
from orchestra.control.scheduling.model.cluster_view import ClusterView
from orchestra.control.scheduling.model.node_sets import NodeSet, members, union
from orchestra.control.scheduling.model.nodes import NodeView
from orchestra.control.scheduling.model.placement_rules import NO_RULES
from orchestra.control.scheduling.model.pod_shape import PodShape
from orchestra.control.scheduling.plugins import affinity, volumes
from orchestra.control.scheduling.plugins.contract import Bar, Candidates
from orchestra.control.scheduling.plugins.registry import (
    FILTERS_OF_NEIGHBOURS,
    FILTERS_OF_NODE,
    FILTERS_OF_ROOM,
    SCORES,
)
from orchestra.objects.pods.placement import pinned_node

# An Obstacle names at most this many pods.
PODS_NAMED: Final = 5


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


@dataclass(frozen=True, slots=True)
class Obstacle:
    """A rule of affinity or spread that keeps a pod off one node."""

    bar: Bar
    # The node's value of the rule's topology key, or None if it lacks that label.
    domain: str | None
    # How many pods of the rule's scope the domain has, and the uids of some of them.
    count: int
    pods: tuple[str, ...]


def _unsuited(shape: PodShape, node: NodeView) -> str | None:
    for plugin in FILTERS_OF_NODE:
        if (reason := plugin.refusal(shape, node)) is not None:
            return reason
    return None


class Cycle:
    """Chooses nodes of one ClusterView. `seed` varies the order of equally good nodes."""

    def __init__(self, view: ClusterView, *, seed: int = 0) -> None:
        self.view = view
        self._rooms = Rooms(view)
        self._turn = seed

    def choose(self, shape: PodShape) -> Decision:
        """Chooses the best node for a pod of this shape."""
        # A Weyl sequence breaks ties evenly over the nodes, and is deterministic.
        self._turn = (self._turn + 0x9E3779B1) & 0xFFFFFFFF
        start = self._turn * len(self.view.numbered.by_number) >> 32
        if (node := Search(self._candidates(shape), start).node) is not None:
            return Decision(node.name)
        return Decision(None, self._reasons(shape), len(self.view.nodes))

    def fits(self, shape: PodShape) -> bool:
        """Whether any node would take the pod."""
        candidates = self._candidates(shape)
        return candidates.find(candidates.nodes, 0) is not None

    def best(self, shape: PodShape) -> list[NodeView]:
        """Returns all nodes that `choose` might choose."""
        tied = Search(self._candidates(shape), finds_ties=True).tied
        return [node for node in self.listed(tied) if not shortages(shape, node)]

    def listed(self, nodes: NodeSet) -> Iterator[NodeView]:
        """Yields the nodes of a set."""
        return map(self.view.numbered.__getitem__, members(nodes))

    def _classes(self, shape: PodShape) -> dict[str | None, NodeSet]:
        """Returns the nodes by the reason that their own properties or the pod's volumes give against it.

        None stands for no reason.
        """
        nodes = self.view.numbered
        if shape.affinity is not None and (name := pinned_node(shape.affinity)):
            # Each pod of a DaemonSet has an affinity of its own, and must not cost a pass over all nodes.
            classes: dict[str | None, NodeSet] = {affinity.REFUSAL: nodes.all}
            node = nodes.by_name.get(name)
            if node is not None and (why := _unsuited(shape, node)) not in classes:
                classes = {affinity.REFUSAL: nodes.all ^ node.bit, why: node.bit}
        else:
            needs = shape.isolation, shape.needs_pod_network, shape.policy
            key = "suited", shape.node_selector, shape.affinity_bytes, shape.tolerations, needs
            classes = nodes.divide(key, partial(_unsuited, shape))
        return volumes.narrowed(classes, shape, nodes)

    def suited(self, shape: PodShape) -> NodeSet:
        """Returns the nodes that would take the pod if no other pod were in its way."""
        nodes = self._classes(shape).get(None, 0)
        return nodes & ~union(bar.nodes for bar in self.bars(shape) if not bar.yields_to_eviction)

    def bars(self, shape: PodShape) -> list[Bar]:
        """Returns the rules of affinity and spread that keep the pod off any node."""
        if shape.rules is NO_RULES and not self.view.census.has_terms:
            return []
        return [bar for plugin in FILTERS_OF_NEIGHBOURS for bar in plugin.bars(self.view, shape) if bar.nodes]

    def _candidates(self, shape: PodShape) -> Candidates:
        nodes = self._classes(shape).get(None, 0)
        room = self._rooms.of(shape)
        for bar in self.bars(shape) if nodes else ():
            nodes &= ~bar.nodes
        return Candidates(self.view, shape, nodes & ~room.full if room.full else nodes, room.find)

    def _reasons(self, shape: PodShape) -> tuple[tuple[str, int], ...]:
        classes = self._classes(shape)
        reasons = Counter({reason: nodes.bit_count() for reason, nodes in classes.items() if reason})
        rest = classes.get(None, 0)
        # Kubernetes reports a lack of room before the rules of affinity and spread.
        if rest:
            lacking = self._rooms.of(shape).lacking()
            reasons.update({reason: (nodes & rest).bit_count() for reason, nodes in lacking.items()})
            rest &= ~union(lacking.values())
        for bar in self.bars(shape) if rest else ():
            reasons[bar.reason] += (rest & bar.nodes).bit_count()
            rest &= ~bar.nodes
        return tuple(sorted((+reasons).items(), key=lambda each: (-each[1], each[0])))

    def refusal(self, shape: PodShape, node: NodeView) -> str | None:
        """The reason of the first filter that refuses the node, None if the node fits."""
        return next(self._refusals(shape, node), None)

    def refusals(self, shape: PodShape, node: NodeView) -> list[str]:
        """Returns all reasons why the node does not fit."""
        return list(dict.fromkeys(self._refusals(shape, node)))

    def _refusals(self, shape: PodShape, node: NodeView) -> Iterator[str]:
        yield from filter(None, (plugin.refusal(shape, node) for plugin in FILTERS_OF_NODE))
        yield from volumes.refusals(shape, node)
        for plugin in FILTERS_OF_ROOM:
            yield from plugin.refusals(shape, node)
        yield from (bar.reason for bar in self.bars(shape) if bar.nodes & node.bit)

    def has_room(self, shape: PodShape, node: NodeView) -> bool:
        """Whether no other pod keeps the pod off a node."""
        return not shortages(shape, node) and not any(bar.nodes & node.bit for bar in self.bars(shape))

    def obstacles(self, shape: PodShape, node: NodeView) -> list[Obstacle]:
        """Returns the rules of affinity and spread that keep the pod off a node, with the pods in its way."""
        found = []
        for bar in self.bars(shape):
            if bar.nodes & node.bit:
                tally = bar.tally
                domain = node.labels.get(bar.key)
                if tally is None or not tally.count_at(node):
                    found.append(Obstacle(bar, domain, 0, ()))
                    continue
                uids = (
                    uid
                    for near in tally.nodes_in(node)
                    for uid, other in self.view.pods_on(near.name).items()
                    if self.view.census.answers(other, tally.query)
                )
                found.append(Obstacle(bar, domain, tally.count_at(node), tuple(islice(uids, PODS_NAMED))))
        return found

    def scores(self, shape: PodShape) -> dict[str, dict[str, int]]:
        """Returns the weighted scores of each node that fits, by plugin. The highest sum wins."""
        candidates = self._candidates(shape)
        fitting = union(node.bit for node in self.listed(candidates.nodes) if not shortages(shape, node))
        found = {node.name: {plugin.name: 0 for plugin, _ in SCORES} for node in self.listed(fitting)}
        for plugin, weight in SCORES if fitting else ():
            for score, nodes in plugin.levels(candidates).items():
                for node in self.listed(nodes & fitting):
                    found[node.name][plugin.name] += weight * score
        return found
