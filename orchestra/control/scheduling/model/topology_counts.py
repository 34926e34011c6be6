"""Counts the placed pods that a rule is about, for each domain of nodes, and keeps these counts current.

Pods that no rule can tell apart are one crowd. A tally counts the crowds that answer one query. Crowds and
tallies find each other by tags when either is new, so that a placed pod costs one step for each tally that
counts it, and a new tally one step for each node of its crowds.
"""

from collections import Counter, OrderedDict
from collections.abc import Hashable, Iterable, Iterator, Mapping
from dataclasses import replace
from functools import cached_property
from typing import Final, Generic, NamedTuple, TypeVar

from orchestra.control.scheduling.model.node_sets import Levels, NodeSet, toggle, union
from orchestra.control.scheduling.model.nodes import Nodes, NodeView
from orchestra.control.scheduling.model.placement_rules import Scope, Spread, Term, tags_of
from orchestra.control.scheduling.model.pod_shape import NOWHERE, PodShape

T = TypeVar("T", bound=Hashable)

# This many tallies are kept. The one that was used least recently is dropped.
TALLIES_KEPT: Final = 2048
# The topology key by which each node is a domain of its own, whatever its labels are. No label has a space.
EACH_NODE: Final = " node"
ZONE: Final = "topology.kubernetes.io/zone"
# The topology key by which each zone is a domain, and the nodes without a zone are one more.
EACH_ZONE: Final = " zone"
# As the nodes that count for a tally: all of them.
EVERYWHERE: Final = -1


class Query(NamedTuple):
    """Which pods to count. One of the first three fields is set, or it counts none."""

    # The pods that are in all of these scopes.
    scopes: tuple[Scope, ...] = ()
    # The pods of the controller with this uid.
    owner: str = ""
    # The pods that have this term among their own rules.
    term: Term | None = None
    # Whether pods count that are being deleted.
    counts_ending: bool = True

    def tags(self) -> list[Hashable]:
        """Returns tags of which each pod that answers the query has one."""
        return self.scopes[0].tags() if self.scopes else [each for each in (self.owner, self.term) if each]


class _Index(Generic[T]):
    """Finds things by any of their tags, in the order in which they were added."""

    def __init__(self) -> None:
        self.by_tag: dict[Hashable, dict[T, None]] = {}

    def add(self, thing: T, tags: Iterable[Hashable]) -> None:
        for tag in tags:
            self.by_tag.setdefault(tag, {})[thing] = None

    def remove(self, thing: T, tags: Iterable[Hashable]) -> None:
        for tag in set(tags):
            del self.by_tag[tag][thing]
            if not self.by_tag[tag]:
                del self.by_tag[tag]

    def find(self, tags: Iterable[Hashable]) -> dict[T, None]:
        found: dict[T, None] = {}
        for tag in tags:
            if tag in self.by_tag:
                found |= self.by_tag[tag]
        return found


class _Crowd:
    """The placed pods that have the same namespace, labels, owner and rules."""

    __slots__ = ("counts", "shape", "tallies")

    def __init__(self, shape: PodShape) -> None:
        self.shape = shape
        self.counts: dict[NodeView, int] = {}
        self.tallies: dict[Tally, None] = {}

    def tags(self) -> list[Hashable]:
        return [*tags_of(self.shape.namespace, self.shape.labels), self.shape.owner, *self.shape.rules.terms]


class Tally:
    """How many of the pods of one query each domain has."""

    def __init__(self, nodes: Nodes, query: Query, key: str, within: NodeSet) -> None:
        self.query = query
        self.key = key
        self._nodes = nodes
        self._within = within
        self.crowds: dict[_Crowd, None] = {}
        # The crowds that may answer the query, and are not counted yet.
        self.unread: list[_Crowd] = []
        # By the value of the topology key, for the domains that have any pod.
        self.counts: dict[str, int] = {}
        # While this is set, only the counts are right: the tally is new, or nodes have changed their domains.
        self.is_stale = True

    def refresh(self) -> None:
        """Makes the sets of nodes from the counts. Raises: Paused."""
        self._domains: Mapping[str | None, NodeSet] = {}
        if self.key == EACH_ZONE:
            self._domains = self._nodes.divide(self.key, self.domain_of)
        elif self.key != EACH_NODE:
            self._domains = self._nodes.domains(self.key)
        self.is_stale = False
        vars(self).pop("domain_count", None)
        # The nodes of the domains that have any pod, by the count.
        self.levels: Levels = {}
        for domain, count in self.counts.items():
            nodes = self._nodes.by_name[domain].bit if self.key == EACH_NODE else self._domains[domain]
            toggle(self.levels, count, nodes)
        self.occupied: NodeSet = union(self.levels.values())

    def domain_of(self, node: NodeView) -> str | None:
        """Returns the name of a node's domain, or None if it is in none."""
        if self.key == EACH_NODE:
            return node.name
        return node.labels.get(ZONE, "") if self.key == EACH_ZONE else node.labels.get(self.key)

    def count_at(self, node: NodeView) -> int:
        """Returns the count of a node's domain."""
        domain = self.domain_of(node)
        return 0 if domain is None else self.counts.get(domain, 0)

    def nodes_in(self, node: NodeView) -> Iterator[NodeView]:
        """Yields the nodes of a node's domain that have counted pods."""
        domain = self._domains.get(self.domain_of(node), 0) & self._within
        if domain == node.bit:
            yield node
            return
        # Callers want only the first few, so it must not go through all nodes before it yields.
        seen: set[NodeView] = set()
        for each in (each for crowd in self.crowds for each in crowd.counts if each.bit & domain):
            if each not in seen:
                seen.add(each)
                yield each

    def hosts(self) -> NodeSet:
        """Returns the nodes that have any pod of the query."""
        return union(node.bit for node in {node for crowd in self.crowds for node in crowd.counts})

    def add(self, node: NodeView, pods: int) -> None:
        """Counts further pods on a node, or fewer."""
        domain = self.domain_of(node)
        if domain is None or not (self._within == EVERYWHERE or self._within & node.bit):
            return
        before = self.counts.pop(domain, 0)
        if after := before + pods:
            self.counts[domain] = after
        if self.is_stale:
            return
        nodes = node.bit if self.key == EACH_NODE else self._domains[domain]
        if before:
            toggle(self.levels, before, nodes)
        if after:
            toggle(self.levels, after, nodes)
        if not before or not after:
            self.occupied ^= nodes

    @cached_property
    def domain_count(self) -> int:
        """How many domains have a node that counts, with or without pods."""
        return sum(1 for value, nodes in self._domains.items() if value is not None and nodes & self._within)


def _excluding_keys(term: Term) -> list[str]:
    excludes = term.is_required and term.weight < 0
    return [each.key for each in term.scope.selector.requirements] if excludes else []


class Census:
    """The crowds of one ClusterView, and the tallies that have been asked for."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._namespaces: dict[str, Mapping[str, str]] = {}
        self._crowds: dict[Hashable, _Crowd] = {}
        self._tallies: OrderedDict[tuple[Query, str, NodeSet], Tally] = OrderedDict()
        self._crowd_index: _Index[_Crowd] = _Index()
        self._tally_index: _Index[Tally] = _Index()
        # The terms that placed pods have, by the tags of their scopes.
        self._term_index: _Index[Term] = _Index()
        # The label keys by which placed pods exclude others, each with the number of terms that read it.
        self.excluding_keys: Counter[str] = Counter()

    def set_namespace(self, name: str, labels: Mapping[str, str]) -> bool:
        """Notes the labels of a namespace, which has none when it is gone. Returns whether they are new."""
        if self._namespaces.get(name, {}) == labels:
            return False
        self._namespaces[name] = dict(labels)
        if not labels:
            del self._namespaces[name]
        if (name,) in self._crowd_index.by_tag:
            for each in list(self._tallies):
                self._drop(each)
        return True

    def domains_changed(self) -> None:
        """Notes that a node has come, gone or got other labels. Its pods must be counted out meanwhile."""
        self.drop_partial_tallies()
        for tally in self._tallies.values():
            tally.is_stale = True

    def drop_partial_tallies(self) -> None:
        """Drops the counts that leave nodes out. After a change of taints, pods ask for other ones."""
        for name in [name for name in self._tallies if name[2] != EVERYWHERE]:
            self._drop(name)

    def _drop(self, name: tuple[Query, str, NodeSet]) -> None:
        tally = self._tallies.pop(name)
        self._tally_index.remove(tally, tally.query.tags())
        for crowd in tally.crowds:
            del crowd.tallies[tally]

    def count(self, node: NodeView, shape: PodShape, sign: int) -> None:
        """Adds (sign 1) or removes (sign -1) a pod."""
        key = shape.namespace, shape.labels, shape.owner, shape.rules, shape.is_ending
        crowd = self._crowds.get(key)
        if crowd is None:
            crowd = self._crowds[key] = self._new_crowd(shape)
        for tally in crowd.tallies:
            tally.add(node, sign)
        if count := crowd.counts.pop(node, 0) + sign:
            crowd.counts[node] = count
        elif not crowd.counts:
            self._end_crowd(self._crowds.pop(key))

    def _new_crowd(self, shape: PodShape) -> _Crowd:
        crowd = _Crowd(shape)
        tags = crowd.tags()
        for term in dict.fromkeys(shape.rules.terms):
            if term not in self._crowd_index.by_tag:
                self._term_index.add(term, term.scope.tags())
                self.excluding_keys.update(_excluding_keys(term))
        self._crowd_index.add(crowd, tags)
        for tally in self._tally_index.find(tags):
            if self.answers(shape, tally.query):
                crowd.tallies[tally] = tally.crowds[crowd] = None
        return crowd

    def _end_crowd(self, crowd: _Crowd) -> None:
        self._crowd_index.remove(crowd, crowd.tags())
        for term in set(crowd.shape.rules.terms):
            if term not in self._crowd_index.by_tag:
                self._term_index.remove(term, term.scope.tags())
                for key in _excluding_keys(term):
                    self.excluding_keys[key] -= 1
                    if not self.excluding_keys[key]:
                        del self.excluding_keys[key]
        for tally in crowd.tallies:
            del tally.crowds[crowd]

    def as_filtered(self, shape: PodShape) -> PodShape:
        """Returns the shape without the labels that no filter reads now.

        The pods of a StatefulSet or an indexed Job differ in such labels, and still fit the same nodes.
        """
        rules: list[Term | Spread] = [*shape.rules.terms, *shape.rules.spreads]
        own = {each.key for rule in rules if rule.is_required for each in rule.scope.selector.requirements}
        labels = [each for each in shape.labels if each[0] in own or each[0] in self.excluding_keys]
        return replace(shape, labels=tuple(labels))

    def is_in(self, shape: PodShape, *scopes: Scope) -> bool:
        """Whether a pod is in all of the scopes."""
        labels = dict(shape.labels)
        namespace_labels = self._namespaces.get(shape.namespace, {})
        return all(scope.has(shape.namespace, labels, namespace_labels) for scope in scopes)

    def answers(self, shape: PodShape, query: Query) -> bool:
        """Whether a query counts a pod."""
        if shape.is_ending and not query.counts_ending:
            return False
        if query.scopes:
            return self.is_in(shape, *query.scopes)
        return shape.owner == query.owner if query.owner else query.term in shape.rules.terms

    def tally(self, query: Query, key: str, within: NodeSet = EVERYWHERE) -> Tally:
        """Counts the pods of a query by a topology key, on the nodes `within`. Raises: Paused."""
        within = EVERYWHERE if within == self._nodes.all else within
        name = query, key, within
        tally = self._tallies.get(name)
        if tally is not None:
            self._tallies.move_to_end(name)
        else:
            if len(self._tallies) >= TALLIES_KEPT:
                self._drop(next(iter(self._tallies)))
            tally = self._tallies[name] = Tally(self._nodes, query, key, within)
            self._tally_index.add(tally, query.tags())
            tally.unread = list(self._crowd_index.find(query.tags()))[::-1]
        while tally.unread:
            crowd = tally.unread.pop()
            if crowd.counts and self.answers(crowd.shape, query):
                crowd.tallies[tally] = tally.crowds[crowd] = None
                for node, count in crowd.counts.items():
                    tally.add(node, count)
            self._nodes.effort.spend(8 + len(crowd.counts) // 2)
        if tally.is_stale:
            tally.refresh()
        return tally

    @property
    def has_terms(self) -> bool:
        """Whether any placed pod has a term that may be about another pod."""
        return bool(self._term_index.by_tag)

    def terms_about(self, shape: PodShape, *, is_required: bool | None = None) -> Iterator[Term]:
        """Yields the terms of placed pods in whose scope a pod is. `is_required` picks one kind."""
        if self.has_terms and shape.namespace != NOWHERE:
            for term in self._term_index.find(tags_of(shape.namespace, shape.labels)):
                if is_required in (None, term.is_required) and self.is_in(shape, term.scope):
                    yield term
