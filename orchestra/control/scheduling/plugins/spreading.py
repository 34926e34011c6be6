"""The scheduler's plugins that spread pods over nodes and zones.

PodTopologySpread applies a pod's topologySpreadConstraints. For a pod without any, OwnerSpread and ZoneSpread
spread the pods of the same owner, which are called "siblings".
"""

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
# The keys of a `NodesByValue` are integers, so fractional weights are multiplied by this factor and rounded.
_FIXED_POINT_SCALE: Final = 1000


def spread_counters(
    view: ClusterView, shape: PodShape, *, is_required: bool
) -> Sequence[tuple[SpreadConstraint, NodeSet, DomainCounter]]:
    """Returns (constraint, eligible nodes, counter) for the pod's required or its preferred constraints.

    A node is eligible if it has the topology keys of all these constraints, and passes the constraint's
    nodeAffinityPolicy and nodeTaintsPolicy. Only the pods on eligible nodes are counted.
    """
    spreads = [each for each in shape.rules.spreads if each.is_required == is_required]
    nodes = view.node_index
    labelled = view.node_index.all
    if spreads and shape.home_nodes is not None:
        labelled = union(nodes.by_name[name].bit for name in shape.home_nodes if name in nodes.by_name)
    found = []
    for spread in spreads:
        labelled &= nodes.with_label(spread.key)
    for spread in spreads:
        within = labelled
        if spread.honors_affinity and (shape.node_selector or shape.affinity_bytes):
            # The nodes are grouped by their rejection reason, so the accepted ones are under None.
            cache_key = "selected", shape.node_selector, shape.affinity_bytes
            selected = nodes.partition(cache_key, lambda node: NodeAffinity().rejection_reason(shape, node))
            within &= selected.get(None, 0)
        if spread.honors_taints:
            cache_key_for_taints = "tolerated", shape.tolerations
            tolerated = nodes.partition(
                cache_key_for_taints, lambda node: TaintToleration().rejection_reason(shape, node)
            )
            within &= tolerated.get(None, 0)
        # Kubernetes counts no pod for an empty selector, so use an empty query, which matches no pod.
        has_empty_selector = spread.scope.selector.everything
        query = PodQuery(scopes=() if has_empty_selector else (spread.scope,), counts_terminating=False)
        found.append((spread, within, view.topology.counter(query, spread.key, within)))
    return found


class PodTopologySpread:
    """Applies a pod's topology spread constraints. Source: Kubernetes' plugin of this name."""

    name = "PodTopologySpread"

    def exclusions(self, view: ClusterView, shape: PodShape) -> Iterator[Exclusion]:
        """Excludes the nodes without a topology key, and the domains where the pod would exceed maxSkew."""
        if not shape.rules.spreads:
            return
        for spread, eligible, counter in spread_counters(view, shape, is_required=True):
            unlabelled = view.node_index.domains(spread.key).get(None, 0)
            yield Exclusion(unlabelled, UNLABELLED, is_resolvable=False, rule=spread, counter=counter)
            has_too_few_domains = spread.min_domains > 1 and counter.domain_count < spread.min_domains
            has_empty_domain = bool(eligible & ~counter.occupied)
            min_count = (
                0 if has_too_few_domains or has_empty_domain else min(counter.nodes_by_count, default=0)
            )
            max_count = min_count + spread.max_skew
            if view.topology.is_in_scopes(shape, spread.scope):
                # The pod matches its own constraint's selector, so it adds one to the domain that it goes to.
                max_count -= 1
            crowded = union(nodes for count, nodes in counter.nodes_by_count.items() if count > max_count)
            yield Exclusion(
                crowded, SKEWED, is_resolvable=True, rule=spread, counter=counter, min_count=min_count
            )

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
        # Kubernetes' formula: each constraint adds count * log(domains + 2) + maxSkew - 1. So a large maxSkew
        # makes the differences matter less, and each pod weighs more if there are many domains.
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

    It replaces Kubernetes' default spread constraints, and so it skips pods with constraints of their own.
    """

    name = "OwnerSpread"

    def score(self, candidates: Candidates) -> NodesByValue:
        view = candidates.view
        shape = candidates.shape
        if not shape.owner or shape.rules.spreads:
            return {}
        return _fewer_is_better(candidates, sibling_counter(view, shape))


class ZoneSpread:
    """Does for zones what OwnerSpread does for nodes. Nodes without a zone count as one more zone."""

    name = "ZoneSpread"

    def score(self, candidates: Candidates) -> NodesByValue:
        view = candidates.view
        shape = candidates.shape
        if not spreads_by_zone(view, shape):
            return {}
        return _fewer_is_better(candidates, sibling_counter(view, shape, EACH_ZONE))


def spreads_by_zone(view: ClusterView, shape: PodShape) -> bool:
    """Whether ZoneSpread applies to a pod.

    It does if the cluster has several zones, and the pod has an owner but no rule that might prefer a zone:
    no spread constraint, no preferred node affinity, and no pod affinity.
    """
    zones = view.node_index.domains(ZONE)
    # None stands for the nodes without a zone.
    zone_count = len(zones) - 1 if None in zones else len(zones)
    if zone_count < 2 or not shape.owner or shape.rules.spreads:
        return False
    prefers_nodes = (
        shape.affinity is not None and shape.affinity.preferredDuringSchedulingIgnoredDuringExecution
    )
    # A negative weight marks anti-affinity.
    return not prefers_nodes and all(term.weight < 0 for term in shape.rules.terms)
