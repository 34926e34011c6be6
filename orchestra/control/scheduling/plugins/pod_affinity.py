"""The scheduler's filter and score plugin for affinity and anti-affinity between pods.

Source: kube-scheduler's InterPodAffinity.
"""

from collections.abc import Iterator
from typing import Final

from orchestra.control.scheduling.model.cluster_view import ClusterView
from orchestra.control.scheduling.model.node_sets import NodesByValue, add_to_values, map_values
from orchestra.control.scheduling.model.placement_rules import AffinityTerm
from orchestra.control.scheduling.model.pod_shape import PodShape
from orchestra.control.scheduling.model.topology_counts import PodQuery
from orchestra.control.scheduling.plugins.contract import MAX_SCORE, Candidates, Exclusion

AFFINITY: Final = "node(s) didn't match pod affinity rules"
ANTI_AFFINITY: Final = "node(s) didn't match pod anti-affinity rules"
EXISTING_ANTI_AFFINITY: Final = "node(s) didn't satisfy existing pods anti-affinity rules"


class InterPodAffinity:
    """Applies the incoming pod's own terms, and the terms of placed pods that select it."""

    name = "InterPodAffinity"

    def exclusions(self, view: ClusterView, shape: PodShape) -> Iterator[Exclusion]:
        """Yields the nodes that each required term excludes."""
        topology = view.topology
        terms = shape.rules.terms
        # As in Kubernetes, API validation accepts some invalid selectors. A pod with one fits no node.
        if shape.rules.selector_error:
            yield Exclusion(
                view.node_index.all,
                f"node(s) couldn't apply an invalid selector ({shape.rules.selector_error})",
            )
        if terms:
            yield from _affinity_exclusions(
                view, shape, [term for term in terms if term.is_required and term.weight > 0]
            )
        for term in terms:
            if term.is_required and term.weight < 0:
                counter = topology.counter(PodQuery((term.scope,)), term.key)
                yield Exclusion(
                    counter.occupied, ANTI_AFFINITY, is_resolvable=True, rule=term, counter=counter
                )
        for term in topology.terms_matching(shape, is_required=True):
            if term.weight < 0:
                counter = topology.counter(PodQuery(term=term), term.key)
                yield Exclusion(
                    counter.occupied, EXISTING_ANTI_AFFINITY, is_resolvable=True, rule=term, counter=counter
                )

    def score(self, candidates: Candidates) -> NodesByValue:
        """Adds a term's weight for each matching pod in a node's domain, and scales the sums to 0-100."""
        topology = candidates.view.topology
        shape = candidates.shape
        if not shape.rules.terms and not topology.has_terms:
            return {}
        counted = [(term, PodQuery((term.scope,))) for term in shape.rules.terms if not term.is_required]
        # The required affinity of a placed pod counts as a preference with the weight 1.
        counted += [
            (t, PodQuery(term=t)) for t in topology.terms_matching(shape) if t.weight > 0 or not t.is_required
        ]
        sums = {0: candidates.nodes}
        for term, query in counted:
            by_count = topology.counter(query, term.key).nodes_by_count
            gains = [(count * term.weight, nodes) for count, nodes in by_count.items()]
            sums = add_to_values(sums, gains)
        # Unlike in kube-scheduler, resources are checked lazily, so the range skips candidates without room.
        low, high = candidates.value_range(sums) if len(sums) > 1 else (0, 0)
        return map_values(sums, lambda total: MAX_SCORE * (total - low) // (high - low)) if high > low else {}


def _affinity_exclusions(
    view: ClusterView, shape: PodShape, terms: list[AffinityTerm]
) -> Iterator[Exclusion]:
    """Applies required affinity. As in Kubernetes, a placed pod counts only if all terms match it."""
    scopes = tuple(dict.fromkeys(term.scope for term in terms))
    # Looking up a counter takes time for each scope, so it is done only once for each topology key.
    by_key = {
        key: view.topology.counter(PodQuery(scopes), key) for key in dict.fromkeys(term.key for term in terms)
    }
    counters = [by_key[term.key] for term in terms]
    # Replicas that require each other's company could never start, so while none is placed, one of them needs
    # only a node with the topology labels.
    has_matching_pod = any(counter.occupied for counter in counters)
    is_first = not has_matching_pod and view.topology.is_in_scopes(shape, *scopes)
    for term, counter in zip(terms, counters, strict=True):
        allowed = view.node_index.with_label(term.key) if is_first else counter.occupied
        yield Exclusion(
            view.node_index.all ^ allowed, AFFINITY, is_resolvable=False, rule=term, counter=counter
        )
