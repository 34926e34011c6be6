"""Decides which nodes are away, and which of them a pod has chosen."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final

from orchestra.objects.exposure.nodes import NodePlace, PublicAddress, place_of
from orchestra.objects.exposure.policy import Policy
from orchestra.objects.exposure.verdicts import Default, Exposure, Verdict, decide
from orchestra.objects.names import AWAITS_HOME_LABEL, HOME_LABEL
from orchestra.objects.network.sites import SITE_LABEL, UPLINK_ANNOTATION
from orchestra.objects.pods.placement import HOSTNAME_LABEL, term_matches
from orchestra.pb import core

# A requirement on one of these means a certain node or site.
_NAMING_KEYS: Final = (HOSTNAME_LABEL, "metadata.name", SITE_LABEL)
# The labels of these domains describe what a machine can do, and a chart requires them unasked.
_ABILITY_DOMAINS: Final = (
    "kubernetes.io",
    "beta.kubernetes.io",
    "feature.node.kubernetes.io",
    "orchestra.dev",
)


class NodeMap:
    """Sorts nodes into the home and the others, at a cost that does not grow with the size of the home."""

    def __init__(self) -> None:
        # The sites of each node that is private, or that its owner counts as a machine at home.
        self._private: dict[str, frozenset[str]] = {}
        self._home_sites = Counter[str]()
        # The place of each other node, and the sites whose router may forward to it.
        self._public: dict[str, tuple[NodePlace, frozenset[str]]] = {}
        # The nodes that stay away while the home has no node, because its last one has been deleted.
        self._awaiting: set[str] = set()

    def put(self, name: str, node: core.Node | None) -> bool:
        """Adds, updates or removes a node. Returns whether `away` may have changed."""
        awaited = len(self._awaiting)
        if node is None and self._private.keys() == {name}:
            self._awaiting = set(self.away())
        before = self._private.pop(name, None), self._public.pop(name, None)
        self._home_sites -= Counter(before[0] or ())
        if node is not None:
            place = place_of(node, is_alone=False)
            if not place.is_public or node.metadata.labels.get(HOME_LABEL) == "true":
                self._private[name] = frozenset() if place.is_public else place.sites
                self._home_sites.update(self._private[name])
            else:
                # A node whose site is unknown has the name of the default site.
                has_site = (
                    SITE_LABEL in node.metadata.labels or UPLINK_ANNOTATION in node.metadata.annotations
                )
                is_forwarded = has_site and place.public_address is not PublicAddress.OWN
                self._public[name] = place, place.sites if is_forwarded else frozenset()
                is_newcomer = before == (None, None) and bool(self._awaiting)
                if is_newcomer or AWAITS_HOME_LABEL in node.metadata.labels:
                    self._awaiting.add(name)
        if self._private:
            self._awaiting.clear()
        return before != (self._private.get(name), self._public.get(name)) or awaited != len(self._awaiting)

    def has_wrong_label(self, node: core.Node) -> bool:
        """Whether AWAITS_HOME_LABEL has to be added to a node, or removed from it."""
        if AWAITS_HOME_LABEL in node.metadata.labels:
            return bool(self._private)
        return node.metadata.name in self._awaiting

    def is_private(self, name: str) -> bool:
        return name in self._private

    def away(self) -> dict[str, NodePlace]:
        """Returns the away nodes by name."""
        if not self._private:
            return {name: self._public[name][0] for name in self._awaiting if name in self._public}
        public = self._public.items()
        return {name: place for name, (place, sites) in public if self._home_sites.keys().isdisjoint(sites)}


def away_nodes(nodes: Iterable[core.Node]) -> dict[str, NodePlace]:
    node_map = NodeMap()
    for node in nodes:
        node_map.put(node.metadata.name, node)
    return node_map.away()


def is_private_at(place: NodePlace, exposure: Exposure, default: Default, policy: Policy | None) -> bool:
    """Whether an away node keeps a port or a name from strangers. While the policy is unknown, it does."""
    return policy is None or decide(exposure, default, place, policy) is Verdict.PRIVATE


def chosen_nodes(spec: core.PodSpec, nodes: Mapping[str, core.Node], away: Collection[str]) -> set[str]:
    """Returns the away nodes that a pod asks for by name, by site, or by a label that the home lacks."""
    chosen = {spec.nodeName}.intersection(away)
    for key, term in _wishes(spec):
        if key in _NAMING_KEYS or key.rpartition("/")[0] not in _ABILITY_DOMAINS:
            matching = {name for name, node in nodes.items() if term_matches(term, node.metadata)}
            if key in _NAMING_KEYS or matching.issubset(away):
                chosen |= matching.intersection(away)
    return chosen


def allowed_nodes(
    spec: core.PodSpec, nodes: Mapping[str, core.Node], away: Collection[str]
) -> frozenset[str]:
    """Returns the nodes for a pod that stays at home, and has no data elsewhere."""
    return frozenset(nodes).difference(away) | chosen_nodes(spec, nodes, away)


def _wishes(spec: core.PodSpec) -> Iterator[tuple[str, core.NodeSelectorTerm]]:
    """Yields each requirement that asks for nodes, rather than against some, as its key and a term."""
    affinity = spec.affinity.nodeAffinity
    selector = (
        core.NodeSelectorRequirement(key=key, operator="In", values=[value])
        for key, value in spec.nodeSelector.items()
    )
    terms: Iterable[core.NodeSelectorTerm] = (
        core.NodeSelectorTerm(matchExpressions=selector),
        *affinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms,
        *(each.preference for each in affinity.preferredDuringSchedulingIgnoredDuringExecution),
    )
    for term in terms:
        for each in term.matchExpressions:
            if each.operator == "In" or (each.operator == "Exists" and each.key not in _NAMING_KEYS):
                yield each.key, core.NodeSelectorTerm(matchExpressions=[each])
        for each in term.matchFields:
            if each.operator == "In":
                yield each.key, core.NodeSelectorTerm(matchFields=[each])
