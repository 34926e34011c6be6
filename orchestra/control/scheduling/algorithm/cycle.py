"""The scheduling cycle: chooses the best node for a pod by filters and scores.

It visits almost no node, because filters and scores give sets of nodes (`node_sets.py`).
"""

from collections import Counter
from collections.abc import Iterator
from functools import partial
from itertools import islice
from typing import Final

from orchestra.base.records import dataclass
from orchestra.control.scheduling.algorithm.resource_fit import CapacityCaches, shortages
from orchestra.control.scheduling.algorithm.score_search import BestNodeSearch
from orchestra.control.scheduling.model.cluster_view import ClusterView
from orchestra.control.scheduling.model.node_sets import NodeSet, node_numbers, union
from orchestra.control.scheduling.model.nodes import NodeView
from orchestra.control.scheduling.model.placement_rules import NO_RULES
from orchestra.control.scheduling.model.pod_shape import PodShape
from orchestra.control.scheduling.plugins import affinity, volumes
from orchestra.control.scheduling.plugins.contract import Candidates, Exclusion
from orchestra.control.scheduling.plugins.registry import (
    CAPACITY_FILTERS,
    INTER_POD_FILTERS,
    NODE_FILTERS,
    SCORES,
)
from orchestra.objects.pods.placement import pinned_node

# An Obstacle names at most this many pods.
VIOLATION_PODS_MAX: Final = 5


@dataclass(frozen=True, slots=True)
class ScheduleResult:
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
class RuleViolation:
    """A rule of affinity or spread that keeps a pod off one node."""

    exclusion: Exclusion
    # The node's value of the rule's topology key, or None if it lacks that label.
    domain: str | None
    # How many pods of the rule's scope the domain has, and the uids of some of them.
    count: int
    pods: tuple[str, ...]


def _node_filter_reason(shape: PodShape, node: NodeView) -> str | None:
    for plugin in NODE_FILTERS:
        if (reason := plugin.rejection_reason(shape, node)) is not None:
            return reason
    return None


class SchedulingCycle:
    """Chooses nodes of one ClusterView. `seed` varies the order of equally good nodes."""

    def __init__(self, view: ClusterView, *, seed: int = 0) -> None:
        self.view = view
        self._capacities = CapacityCaches(view)
        self._tie_breaker = seed

    def choose(self, shape: PodShape) -> ScheduleResult:
        """Chooses the best node for a pod of this shape."""
        # A Weyl sequence breaks ties evenly over the nodes, and is deterministic.
        self._tie_breaker = (self._tie_breaker + 0x9E3779B1) & 0xFFFFFFFF
        start = self._tie_breaker * len(self.view.node_index.by_number) >> 32
        if (node := BestNodeSearch(self._candidates(shape), start).node) is not None:
            return ScheduleResult(node.name)
        return ScheduleResult(None, self._count_reasons(shape), len(self.view.nodes))

    def fits(self, shape: PodShape) -> bool:
        """Whether any node would take the pod."""
        candidates = self._candidates(shape)
        return candidates.find_node(candidates.nodes, 0) is not None

    def best_nodes(self, shape: PodShape) -> list[NodeView]:
        """Returns all nodes that `choose` might choose."""
        tied = BestNodeSearch(self._candidates(shape), finds_ties=True).tied
        return [node for node in self.nodes_of(tied) if not shortages(shape, node)]

    def nodes_of(self, nodes: NodeSet) -> Iterator[NodeView]:
        """Yields the nodes of a set."""
        return map(self.view.node_index.__getitem__, node_numbers(nodes))

    def _nodes_by_reason(self, shape: PodShape) -> dict[str | None, NodeSet]:
        """Returns the nodes by the reason that their own properties or the pod's volumes give against it.

        None stands for no reason.
        """
        nodes = self.view.node_index
        if shape.affinity is not None and (name := pinned_node(shape.affinity)):
            # Each pod of a DaemonSet has an affinity of its own, and must not cost a pass over all nodes.
            classes: dict[str | None, NodeSet] = {affinity.REJECTION_REASON: nodes.all}
            node = nodes.by_name.get(name)
            if node is not None and (why := _node_filter_reason(shape, node)) not in classes:
                classes = {affinity.REJECTION_REASON: nodes.all ^ node.bit, why: node.bit}
        else:
            needs = shape.isolation, shape.needs_pod_network, shape.policy
            key = "suited", shape.node_selector, shape.affinity_bytes, shape.tolerations, needs
            classes = nodes.partition(key, partial(_node_filter_reason, shape))
        return volumes.apply_volume_constraints(classes, shape, nodes)

    def potential_nodes(self, shape: PodShape) -> NodeSet:
        """Returns the nodes that would take the pod if no other pod were in its way."""
        nodes = self._nodes_by_reason(shape).get(None, 0)
        return nodes & ~union(
            exclusion.nodes for exclusion in self.exclusions(shape) if not exclusion.is_resolvable
        )

    def exclusions(self, shape: PodShape) -> list[Exclusion]:
        """Returns the rules of affinity and spread that keep the pod off any node."""
        if shape.rules is NO_RULES and not self.view.topology.has_terms:
            return []
        return [
            exclusion
            for plugin in INTER_POD_FILTERS
            for exclusion in plugin.exclusions(self.view, shape)
            if exclusion.nodes
        ]

    def _candidates(self, shape: PodShape) -> Candidates:
        nodes = self._nodes_by_reason(shape).get(None, 0)
        room = self._capacities.for_pod(shape)
        for exclusion in self.exclusions(shape) if nodes else ():
            nodes &= ~exclusion.nodes
        return Candidates(self.view, shape, nodes & ~room.full if room.full else nodes, room.find_node)

    def _count_reasons(self, shape: PodShape) -> tuple[tuple[str, int], ...]:
        classes = self._nodes_by_reason(shape)
        reasons = Counter({reason: nodes.bit_count() for reason, nodes in classes.items() if reason})
        rest = classes.get(None, 0)
        # Kubernetes reports a lack of room before the rules of affinity and spread.
        if rest:
            lacking = self._capacities.for_pod(shape).nodes_by_shortage()
            reasons.update({reason: (nodes & rest).bit_count() for reason, nodes in lacking.items()})
            rest &= ~union(lacking.values())
        for exclusion in self.exclusions(shape) if rest else ():
            reasons[exclusion.reason] += (rest & exclusion.nodes).bit_count()
            rest &= ~exclusion.nodes
        return tuple(sorted((+reasons).items(), key=lambda each: (-each[1], each[0])))

    def rejection_reason(self, shape: PodShape, node: NodeView) -> str | None:
        """The reason of the first filter that refuses the node, None if the node fits."""
        return next(self._run_filters(shape, node), None)

    def rejection_reasons(self, shape: PodShape, node: NodeView) -> list[str]:
        """Returns all reasons why the node does not fit."""
        return list(dict.fromkeys(self._run_filters(shape, node)))

    def _run_filters(self, shape: PodShape, node: NodeView) -> Iterator[str]:
        yield from filter(None, (plugin.rejection_reason(shape, node) for plugin in NODE_FILTERS))
        yield from volumes.rejection_reasons(shape, node)
        for plugin in CAPACITY_FILTERS:
            yield from plugin.rejection_reasons(shape, node)
        yield from (exclusion.reason for exclusion in self.exclusions(shape) if exclusion.nodes & node.bit)

    def fits_beside_pods(self, shape: PodShape, node: NodeView) -> bool:
        """Whether no other pod keeps the pod off a node."""
        return not shortages(shape, node) and not any(
            exclusion.nodes & node.bit for exclusion in self.exclusions(shape)
        )

    def violations(self, shape: PodShape, node: NodeView) -> list[RuleViolation]:
        """Returns the rules of affinity and spread that keep the pod off a node, with the pods in its way."""
        found = []
        for exclusion in self.exclusions(shape):
            if exclusion.nodes & node.bit:
                counter = exclusion.counter
                domain = node.labels.get(exclusion.key)
                if counter is None or not counter.count_at(node):
                    found.append(RuleViolation(exclusion, domain, 0, ()))
                    continue
                uids = (
                    uid
                    for near in counter.nodes_with_pods_near(node)
                    for uid, other in self.view.pods_on(near.name).items()
                    if self.view.topology.matches(other, counter.query)
                )
                found.append(
                    RuleViolation(
                        exclusion, domain, counter.count_at(node), tuple(islice(uids, VIOLATION_PODS_MAX))
                    )
                )
        return found

    def scores(self, shape: PodShape) -> dict[str, dict[str, int]]:
        """Returns the weighted scores of each node that fits, by plugin. The highest sum wins."""
        candidates = self._candidates(shape)
        fitting = union(node.bit for node in self.nodes_of(candidates.nodes) if not shortages(shape, node))
        found = {node.name: {plugin.name: 0 for plugin, _ in SCORES} for node in self.nodes_of(fitting)}
        for plugin, weight in SCORES if fitting else ():
            for score, nodes in plugin.score(candidates).items():
                for node in self.nodes_of(nodes & fitting):
                    found[node.name][plugin.name] += weight * score
        return found
