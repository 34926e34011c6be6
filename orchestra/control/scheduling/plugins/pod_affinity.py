"""Affinity and anti-affinity between pods. Source: Kubernetes' InterPodAffinity."""

from collections.abc import Iterator
from typing import Final

from orchestra.control.scheduling.model.cluster_view import ClusterView
from orchestra.control.scheduling.model.node_sets import Levels, add, rescaled
from orchestra.control.scheduling.model.placement_rules import Term
from orchestra.control.scheduling.model.pod_shape import PodShape
from orchestra.control.scheduling.model.topology_counts import Query
from orchestra.control.scheduling.plugins.contract import MAX_SCORE, Bar, Candidates

AFFINITY: Final = "node(s) didn't match pod affinity rules"
ANTI_AFFINITY: Final = "node(s) didn't match pod anti-affinity rules"
EXISTING_ANTI_AFFINITY: Final = "node(s) didn't satisfy existing pods anti-affinity rules"


class InterPodAffinity:
    """Applies a pod's own terms, and the terms of placed pods that are about it."""

    name = "InterPodAffinity"

    def bars(self, view: ClusterView, shape: PodShape) -> Iterator[Bar]:
        """Yields a bar for each required term."""
        census = view.census
        terms = shape.rules.terms
        if shape.rules.fault:
            yield Bar(view.numbered.all, f"node(s) couldn't apply an invalid selector ({shape.rules.fault})")
        if terms:
            yield from _near(view, shape, [term for term in terms if term.is_required and term.weight > 0])
        for term in terms:
            if term.is_required and term.weight < 0:
                tally = census.tally(Query((term.scope,)), term.key)
                yield Bar(tally.occupied, ANTI_AFFINITY, True, term, tally)
        for term in census.terms_about(shape, is_required=True):
            if term.weight < 0:
                tally = census.tally(Query(term=term), term.key)
                yield Bar(tally.occupied, EXISTING_ANTI_AFFINITY, True, term, tally)

    def levels(self, candidates: Candidates) -> Levels:
        """Adds a term's weight for each of its pods in a node's domain, and scales the sums from 0 to 100."""
        census = candidates.view.census
        shape = candidates.shape
        if not shape.rules.terms and not census.has_terms:
            return {}
        counted = [(term, Query((term.scope,))) for term in shape.rules.terms if not term.is_required]
        # The required affinity of a placed pod counts as a preference with the weight 1.
        counted += [
            (t, Query(term=t)) for t in census.terms_about(shape) if t.weight > 0 or not t.is_required
        ]
        sums = {0: candidates.nodes}
        for term, query in counted:
            levels = census.tally(query, term.key).levels
            sums = add(sums, [(count * term.weight, nodes) for count, nodes in levels.items()])
        low, high = candidates.span(sums) if len(sums) > 1 else (0, 0)
        return rescaled(sums, lambda total: MAX_SCORE * (total - low) // (high - low)) if high > low else {}


def _near(view: ClusterView, shape: PodShape, terms: list[Term]) -> Iterator[Bar]:
    """Yields the bars of required affinity. As in Kubernetes, a pod counts only if all terms match it."""
    scopes = tuple(dict.fromkeys(term.scope for term in terms))
    # Each look-up hashes all scopes, so there is only one for each topology key.
    by_key = {key: view.census.tally(Query(scopes), key) for key in dict.fromkeys(term.key for term in terms)}
    tallies = [by_key[term.key] for term in terms]
    # The first pod of a group that wants to be together may go to any node with the topology keys.
    is_first = not any(tally.occupied for tally in tallies) and view.census.is_in(shape, *scopes)
    for term, tally in zip(terms, tallies, strict=True):
        allowed = view.numbered.having(term.key) if is_first else tally.occupied
        yield Bar(view.numbered.all ^ allowed, AFFINITY, False, term, tally)
