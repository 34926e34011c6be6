"""Spreads pods over nodes and zones: by their topology spread constraints, or else by their owner."""

from collections.abc import Iterator, Sequence
from functools import lru_cache
from math import log
from typing import Final

from orchestra.control.scheduling.model.cluster_view import ClusterView
from orchestra.control.scheduling.model.node_sets import Levels, NodeSet, add, rescaled, union
from orchestra.control.scheduling.model.placement_rules import Spread
from orchestra.control.scheduling.model.pod_shape import PodShape
from orchestra.control.scheduling.model.topology_counts import EACH_NODE, EACH_ZONE, ZONE, Query, Tally
from orchestra.control.scheduling.plugins.affinity import NodeAffinity
from orchestra.control.scheduling.plugins.contract import MAX_SCORE, Bar, Candidates
from orchestra.control.scheduling.plugins.taints import TaintToleration

SKEWED: Final = "node(s) didn't match pod topology spread constraints"
UNLABELLED: Final = f"{SKEWED} (missing required label)"
# Sums of weighted counts are kept as whole numbers of this fraction.
_PARTS: Final = 1000


def tallies_of(
    view: ClusterView, shape: PodShape, *, is_required: bool
) -> Sequence[tuple[Spread, NodeSet, Tally]]:
    """Returns the required or the preferred constraints, each with the nodes that count and its tally."""
    spreads = [each for each in shape.rules.spreads if each.is_required == is_required]
    nodes = view.numbered
    labelled = view.numbered.all
    found = []
    for spread in spreads:
        labelled &= nodes.having(spread.key)
    for spread in spreads:
        within = labelled
        if spread.honors_affinity and (shape.node_selector or shape.affinity_bytes):
            key = "selected", shape.node_selector, shape.affinity_bytes
            within &= nodes.divide(key, lambda node: NodeAffinity().refusal(shape, node)).get(None, 0)
        if spread.honors_taints:
            tolerated = nodes.divide(
                ("tolerated", shape.tolerations), lambda node: TaintToleration().refusal(shape, node)
            )
            within &= tolerated.get(None, 0)
        # Kubernetes counts no pod for an empty selector.
        query = Query(() if spread.scope.selector.everything else (spread.scope,), counts_ending=False)
        found.append((spread, within, view.census.tally(query, spread.key, within)))
    return found


class PodTopologySpread:
    """Applies a pod's topology spread constraints. Source: Kubernetes' plugin of this name."""

    name = "PodTopologySpread"

    def bars(self, view: ClusterView, shape: PodShape) -> Iterator[Bar]:
        """Yields bars for the nodes without a topology key, and for the domains that have too many pods."""
        for spread, within, tally in tallies_of(view, shape, is_required=True) if shape.rules.spreads else ():
            yield Bar(view.numbered.domains(spread.key).get(None, 0), UNLABELLED, False, spread, tally)
            has_too_few_domains = spread.min_domains > 1 and tally.domain_count < spread.min_domains
            fewest = 0 if has_too_few_domains or within & ~tally.occupied else min(tally.levels, default=0)
            most = fewest + spread.max_skew - view.census.is_in(shape, spread.scope)
            crowded = union(nodes for count, nodes in tally.levels.items() if count > most)
            yield Bar(crowded, SKEWED, True, spread, tally, fewest)

    def levels(self, candidates: Candidates) -> Levels:
        """Scores the nodes whose domains have few pods highest, and nodes without a topology key with 0."""
        view = candidates.view
        shape = candidates.shape
        tallies = tallies_of(view, shape, is_required=False) if shape.rules.spreads else ()
        if not tallies:
            return {}
        labelled = candidates.nodes
        for spread, _, _ in tallies:
            labelled &= view.numbered.having(spread.key)
        # A large maxSkew waters the differences down, and many domains make each pod weigh more.
        sums = {_PARTS * sum(spread.max_skew - 1 for spread, _, _ in tallies): labelled}
        for _, _, tally in tallies:
            weight = round(_PARTS * log(tally.domain_count + 2))
            sums = add(sums, [(count * weight, nodes) for count, nodes in tally.levels.items()])
        low, high = candidates.span(sums)
        return rescaled(sums, lambda total: MAX_SCORE * (high + low - total) // high if high else MAX_SCORE)


def siblings(view: ClusterView, shape: PodShape, key: str = EACH_NODE) -> Tally:
    """Returns the counts of the pods with the same owner that are not being deleted."""
    return view.census.tally(_of_owner(shape.owner), key)


@lru_cache(1024)
def _of_owner(uid: str) -> Query:
    return Query(owner=uid, counts_ending=False)


def _fewer_is_better(candidates: Candidates, tally: Tally) -> Levels:
    """Scores 100, 50, 33, … for domains with 0, 1, 2, … pods."""
    scores = rescaled(tally.levels, lambda count: MAX_SCORE // (1 + count))
    scores[MAX_SCORE] = candidates.view.numbered.all ^ tally.occupied
    return scores


class OwnerSpread:
    """Prefers nodes with fewer pods of the same owner, so that the loss of a node affects few of them.

    It stands for Kubernetes' default constraints, and so it leaves pods with constraints of their own alone.
    """

    name = "OwnerSpread"

    def levels(self, candidates: Candidates) -> Levels:
        """Scores the nodes with the fewest such pods highest."""
        view, shape, _, _ = candidates
        return (
            _fewer_is_better(candidates, siblings(view, shape))
            if shape.owner and not shape.rules.spreads
            else {}
        )


class ZoneSpread:
    """Does for zones what OwnerSpread does for nodes. Nodes without a zone count as one more zone."""

    name = "ZoneSpread"

    def levels(self, candidates: Candidates) -> Levels:
        """Scores the zones with the fewest pods of the same owner highest."""
        view, shape, _, _ = candidates
        return (
            _fewer_is_better(candidates, siblings(view, shape, EACH_ZONE))
            if spreads_by_zone(view, shape)
            else {}
        )


def spreads_by_zone(view: ClusterView, shape: PodShape) -> bool:
    """Whether the nodes name several zones, and a pod with an owner has no wish that may be about them."""
    zones = view.numbered.domains(ZONE)
    if len(zones) - (None in zones) < 2 or not shape.owner or shape.rules.spreads:
        return False
    likes_nodes = (
        shape.affinity is not None and shape.affinity.preferredDuringSchedulingIgnoredDuringExecution
    )
    return not likes_nodes and all(term.weight < 0 for term in shape.rules.terms)
