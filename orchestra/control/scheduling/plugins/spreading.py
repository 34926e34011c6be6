"""Spreads pods over nodes and zones: by their topology spread constraints, or else by their owner."""

from collections.abc import Iterator, Sequence
from functools import lru_cache
from math import log
from typing import Final

from orchestra.control.scheduling.model.cluster_view import ClusterView
from orchestra.control.scheduling.model.node_sets import (
    NodesByValue,
    NodeSet,
    add_to_values,
    map_values,
    union,
)
from orchestra.control.scheduling.model.placement_rules import SpreadConstraint
from orchestra.control.scheduling.model.pod_shape import PodShape
from orchestra.control.scheduling.model.topology_counts import (
    EACH_NODE,
    EACH_ZONE,
    ZONE,
    DomainCounter,
    PodQuery,
)
from orchestra.control.scheduling.plugins.affinity import NodeAffinity
from orchestra.control.scheduling.plugins.contract import MAX_SCORE, Candidates, Exclusion
from orchestra.control.scheduling.plugins.taints import TaintToleration

SKEWED: Final = "node(s) didn't match pod topology spread constraints"
UNLABELLED: Final = f"{SKEWED} (missing required label)"
# Sums of weighted counts are kept as whole numbers of this fraction.
_FIXED_POINT_SCALE: Final = 1000


def spread_counters(
    view: ClusterView, shape: PodShape, *, is_required: bool
) -> Sequence[tuple[SpreadConstraint, NodeSet, DomainCounter]]:
    """Returns the required or the preferred constraints, each with the nodes that count and its tally."""
    spreads = [each for each in shape.rules.spreads if each.is_required == is_required]
    nodes = view.node_index
    labelled = view.node_index.all
    found = []
    for spread in spreads:
        labelled &= nodes.with_label(spread.key)
    for spread in spreads:
        within = labelled
        if spread.honors_affinity and (shape.node_selector or shape.affinity_bytes):
            key = "selected", shape.node_selector, shape.affinity_bytes
            within &= nodes.partition(key, lambda node: NodeAffinity().rejection_reason(shape, node)).get(
                None, 0
            )
        if spread.honors_taints:
            tolerated = nodes.partition(
                ("tolerated", shape.tolerations), lambda node: TaintToleration().rejection_reason(shape, node)
            )
            within &= tolerated.get(None, 0)
        # Kubernetes counts no pod for an empty selector.
        query = PodQuery(
            () if spread.scope.selector.everything else (spread.scope,), counts_terminating=False
        )
        found.append((spread, within, view.topology.counter(query, spread.key, within)))
    return found


class PodTopologySpread:
    """Applies a pod's topology spread constraints. Source: Kubernetes' plugin of this name."""

    name = "PodTopologySpread"

    def exclusions(self, view: ClusterView, shape: PodShape) -> Iterator[Exclusion]:
        """Yields bars for the nodes without a topology key, and for the domains that have too many pods."""
        for spread, within, counter in (
            spread_counters(view, shape, is_required=True) if shape.rules.spreads else ()
        ):
            yield Exclusion(
                view.node_index.domains(spread.key).get(None, 0), UNLABELLED, False, spread, counter
            )
            has_too_few_domains = spread.min_domains > 1 and counter.domain_count < spread.min_domains
            fewest = (
                0
                if has_too_few_domains or within & ~counter.occupied
                else min(counter.nodes_by_count, default=0)
            )
            most = fewest + spread.max_skew - view.topology.is_in_scopes(shape, spread.scope)
            crowded = union(nodes for count, nodes in counter.nodes_by_count.items() if count > most)
            yield Exclusion(crowded, SKEWED, True, spread, counter, fewest)

    def score(self, candidates: Candidates) -> NodesByValue:
        """Scores the nodes whose domains have few pods highest, and nodes without a topology key with 0."""
        view = candidates.view
        shape = candidates.shape
        counters = spread_counters(view, shape, is_required=False) if shape.rules.spreads else ()
        if not counters:
            return {}
        labelled = candidates.nodes
        for spread, _, _ in counters:
            labelled &= view.node_index.with_label(spread.key)
        # A large maxSkew waters the differences down, and many domains make each pod weigh more.
        sums = {_FIXED_POINT_SCALE * sum(spread.max_skew - 1 for spread, _, _ in counters): labelled}
        for _, _, counter in counters:
            weight = round(_FIXED_POINT_SCALE * log(counter.domain_count + 2))
            sums = add_to_values(
                sums, [(count * weight, nodes) for count, nodes in counter.nodes_by_count.items()]
            )
        low, high = candidates.value_range(sums)
        return map_values(sums, lambda total: MAX_SCORE * (high + low - total) // high if high else MAX_SCORE)


def sibling_counter(view: ClusterView, shape: PodShape, key: str = EACH_NODE) -> DomainCounter:
    """Returns the counts of the pods with the same owner that are not being deleted."""
    return view.topology.counter(_owner_query(shape.owner), key)


@lru_cache(1024)
def _owner_query(uid: str) -> PodQuery:
    return PodQuery(owner=uid, counts_terminating=False)


def _fewer_is_better(candidates: Candidates, counter: DomainCounter) -> NodesByValue:
    """Scores 100, 50, 33, … for domains with 0, 1, 2, … pods."""
    scores = map_values(counter.nodes_by_count, lambda count: MAX_SCORE // (1 + count))
    scores[MAX_SCORE] = candidates.view.node_index.all ^ counter.occupied
    return scores


class OwnerSpread:
    """Prefers nodes with fewer pods of the same owner, so that the loss of a node affects few of them.

    It stands for Kubernetes' default constraints, and so it leaves pods with constraints of their own alone.
    """

    name = "OwnerSpread"

    def score(self, candidates: Candidates) -> NodesByValue:
        """Scores the nodes with the fewest such pods highest."""
        view, shape, _, _ = candidates
        return (
            _fewer_is_better(candidates, sibling_counter(view, shape))
            if shape.owner and not shape.rules.spreads
            else {}
        )


class ZoneSpread:
    """Does for zones what OwnerSpread does for nodes. Nodes without a zone count as one more zone."""

    name = "ZoneSpread"

    def score(self, candidates: Candidates) -> NodesByValue:
        """Scores the zones with the fewest pods of the same owner highest."""
        view, shape, _, _ = candidates
        return (
            _fewer_is_better(candidates, sibling_counter(view, shape, EACH_ZONE))
            if spreads_by_zone(view, shape)
            else {}
        )


def spreads_by_zone(view: ClusterView, shape: PodShape) -> bool:
    """Whether the nodes name several zones, and a pod with an owner has no wish that may be about them."""
    zones = view.node_index.domains(ZONE)
    if len(zones) - (None in zones) < 2 or not shape.owner or shape.rules.spreads:
        return False
    likes_nodes = (
        shape.affinity is not None and shape.affinity.preferredDuringSchedulingIgnoredDuringExecution
    )
    return not likes_nodes and all(term.weight < 0 for term in shape.rules.terms)
