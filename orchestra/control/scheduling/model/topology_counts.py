"""Counts pods by topology domain, for the scheduler's inter-pod affinity and topology spread plugins.

kube-scheduler recounts the matching pods for every pod that it schedules. Here the counts are cached, and
updated as pods come and go.

- A "group" is the placed pods with equal namespace, labels, owner and rules, all terminating or all not.
- A "counter" counts, for each domain, the pods of all groups that match one PodQuery.
- Groups and queries are indexed by tags. A group is tested against a query only if the two share a tag.

Each group is linked to the counters whose queries it matches. Placing a pod therefore updates only the
counters that count it, and a new counter visits only the nodes of the groups that it counts. Counting that
DecisionPaused has interrupted resumes with the next call.
"""

from collections import Counter, OrderedDict
from collections.abc import Hashable, Iterable, Iterator, Mapping
from dataclasses import replace
from functools import cached_property
from typing import Final, Generic, NamedTuple, TypeVar

from orchestra.control.scheduling.model.node_sets import NodesByValue, NodeSet, toggle_nodes, union
from orchestra.control.scheduling.model.nodes import NodeView, NumberedNodes
from orchestra.control.scheduling.model.placement_rules import (
    AffinityTerm,
    PodScope,
    SpreadConstraint,
    tags_of,
)
from orchestra.control.scheduling.model.pod_shape import NO_NAMESPACE, PodShape

T = TypeVar("T", bound=Hashable)

# This many counters are cached. The least recently used one is dropped.
COUNTERS_KEPT: Final = 2048
# A pseudo topology key that makes each node a domain of its own. The space keeps it from being a real label.
EACH_NODE: Final = " node"
ZONE: Final = "topology.kubernetes.io/zone"
# A pseudo topology key like ZONE, except that the nodes without a zone form one more domain.
EACH_ZONE: Final = " zone"
# The NodeSet with all bits set. As a counter's `within`, it also covers nodes that are added later.
ALL_NODES: Final = -1


class PodQuery(NamedTuple):
    """Selects the pods to count. At most one of the first three fields is set; with none, no pod matches."""

    # The pods that are in all of these scopes.
    scopes: tuple[PodScope, ...] = ()
    # The pods of the controller with this uid.
    owner: str = ""
    # The pods that declare this affinity or anti-affinity term themselves.
    term: AffinityTerm | None = None
    # Whether to include pods that are being deleted.
    counts_terminating: bool = True

    def tags(self) -> list[Hashable]:
        """Returns the query's tags. Each matching pod has at least one of them."""
        return self.scopes[0].tags() if self.scopes else [each for each in (self.owner, self.term) if each]


class _TagIndex(Generic[T]):
    """Finds items by any of their tags. Dictionaries serve as sets that keep the order of insertion."""

    def __init__(self) -> None:
        self.by_tag: dict[Hashable, dict[T, None]] = {}

    def add(self, item: T, tags: Iterable[Hashable]) -> None:
        for tag in tags:
            self.by_tag.setdefault(tag, {})[item] = None

    def remove(self, item: T, tags: Iterable[Hashable]) -> None:
        for tag in set(tags):
            del self.by_tag[tag][item]
            if not self.by_tag[tag]:
                del self.by_tag[tag]

    def find(self, tags: Iterable[Hashable]) -> dict[T, None]:
        found: dict[T, None] = {}
        for tag in tags:
            if tag in self.by_tag:
                found |= self.by_tag[tag]
        return found


class _PodGroup:
    """Placed pods that every query treats alike, so that they are matched only once."""

    __slots__ = ("counters", "counts", "shape")

    def __init__(self, shape: PodShape) -> None:
        # The shape of the group's first pod.
        self.shape = shape
        # The number of the group's pods on each node that has any.
        self.counts: dict[NodeView, int] = {}
        # The counters that count this group. The inverse of `DomainCounter.groups`.
        self.counters: dict[DomainCounter, None] = {}

    def tags(self) -> list[Hashable]:
        return [*tags_of(self.shape.namespace, self.shape.labels), self.shape.owner, *self.shape.rules.terms]


class DomainCounter:
    """Counts the pods that match a query in each domain of the topology key `key`.

    Only pods on the nodes `within` are counted. Get an instance from `TopologyIndex.counter`.
    """

    def __init__(self, nodes: NumberedNodes, query: PodQuery, key: str, within: NodeSet) -> None:
        self.query = query
        self.key = key
        self._nodes = nodes
        self._within = within
        # The groups that match the query and are included in `counts`.
        self.groups: dict[_PodGroup, None] = {}
        # The groups that may match the query, but have not been checked yet.
        self.uncounted: list[_PodGroup] = []
        # The number of pods by the value of the topology key. Domains without pods are omitted.
        self.counts: dict[str, int] = {}
        # True if the counter is new, or nodes have changed their domains. Until the next `refresh`, `counts`
        # is kept current, but `nodes_by_count`, `occupied` and `domain_count` are invalid.
        self.is_stale = True

    def refresh(self) -> None:
        """Rebuilds the sets of nodes. Grouping the nodes into domains may raise DecisionPaused."""
        # The nodes of each domain, and under None the nodes that are in no domain.
        self._domains: Mapping[str | None, NodeSet] = {}
        if self.key == EACH_ZONE:
            # EACH_ZONE is not a real label, so group the nodes by `domain_of`.
            self._domains = self._nodes.partition(key=self.key, class_of=self.domain_of)
        elif self.key != EACH_NODE:
            self._domains = self._nodes.domains(self.key)
        self.is_stale = False
        # Resets the cached property.
        vars(self).pop("domain_count", None)
        # Maps each pod count above 0 to all nodes of the domains that have this count.
        self.nodes_by_count: NodesByValue = {}
        for domain, count in self.counts.items():
            nodes = self._nodes.by_name[domain].bit if self.key == EACH_NODE else self._domains[domain]
            toggle_nodes(self.nodes_by_count, count, nodes)
        # All nodes of the domains that have matching pods.
        self.occupied: NodeSet = union(self.nodes_by_count.values())

    def domain_of(self, node: NodeView) -> str | None:
        """Returns the name of a node's domain, or None if it is in none."""
        if self.key == EACH_NODE:
            return node.name
        return node.labels.get(ZONE, "") if self.key == EACH_ZONE else node.labels.get(self.key)

    def count_at(self, node: NodeView) -> int:
        """Returns the number of matching pods in a node's domain."""
        domain = self.domain_of(node)
        return 0 if domain is None else self.counts.get(domain, 0)

    def nodes_with_pods_near(self, node: NodeView) -> Iterator[NodeView]:
        """Yields the nodes that are in the same domain as `node` and have matching pods."""
        domain = self._domains.get(self.domain_of(node), 0) & self._within
        if domain == node.bit:
            yield node
            return
        # Callers take only the first few nodes, so duplicates are removed lazily.
        seen: set[NodeView] = set()
        for each in (each for group in self.groups for each in group.counts if each.bit & domain):
            if each not in seen:
                seen.add(each)
                yield each

    def nodes_with_pods(self) -> NodeSet:
        """Returns the nodes that themselves have a matching pod."""
        return union(node.bit for node in {node for group in self.groups for node in group.counts})

    def add(self, node: NodeView, pods: int) -> None:
        """Adds a number of matching pods on a node. A negative number subtracts them."""
        domain = self.domain_of(node)
        if domain is None or not (self._within == ALL_NODES or self._within & node.bit):
            return
        before = self.counts.pop(domain, 0)
        if after := before + pods:
            self.counts[domain] = after
        if self.is_stale:
            return
        nodes = node.bit if self.key == EACH_NODE else self._domains[domain]
        # Move the domain's nodes from the old count to the new one.
        if before:
            toggle_nodes(self.nodes_by_count, before, nodes)
        if after:
            toggle_nodes(self.nodes_by_count, after, nodes)
        if not before or not after:
            self.occupied ^= nodes

    @cached_property
    def domain_count(self) -> int:
        """The number of domains, with or without pods, that have at least one of the nodes `within`."""
        return sum(1 for value, nodes in self._domains.items() if value is not None and nodes & self._within)


def _anti_affinity_keys(term: AffinityTerm) -> list[str]:
    """Returns the label keys that a required anti-affinity term selects by, and none for other terms."""
    excludes = term.is_required and term.weight < 0
    return [each.key for each in term.scope.selector.requirements] if excludes else []


class TopologyIndex:
    """The pod groups of the cluster, and the counters that plugins have recently requested."""

    def __init__(self, nodes: NumberedNodes) -> None:
        self._nodes = nodes
        # The labels of each namespace that has any.
        self._namespaces: dict[str, Mapping[str, str]] = {}
        self._groups: dict[Hashable, _PodGroup] = {}
        # By (query, topology key, counted nodes), the least recently used first.
        self._counters: OrderedDict[tuple[PodQuery, str, NodeSet], DomainCounter] = OrderedDict()
        self._group_index: _TagIndex[_PodGroup] = _TagIndex()
        self._counter_index: _TagIndex[DomainCounter] = _TagIndex()
        # The affinity and anti-affinity terms of placed pods, by the tags of their scopes.
        self._term_index: _TagIndex[AffinityTerm] = _TagIndex()
        # The label keys in the required anti-affinity terms of placed pods, with the number of uses of each.
        self.anti_affinity_keys: Counter[str] = Counter()

    def set_namespace(self, name: str, labels: Mapping[str, str]) -> bool:
        """Records a namespace's labels, and returns whether they changed. A deleted namespace has none."""
        if self._namespaces.get(name, {}) == labels:
            return False
        self._namespaces[name] = dict(labels)
        if not labels:
            del self._namespaces[name]
        # If the namespace has pods, they may now match other namespace selectors than before.
        if (name,) in self._group_index.by_tag:
            for each in list(self._counters):
                self._drop(each)
        return True

    def domains_changed(self) -> None:
        """Invalidates the domains because a node was added, removed or relabeled.

        To relabel a node, remove its pods with `count`, change its labels, call this, and add the pods again.
        """
        self.drop_partial_counters()
        for counter in self._counters.values():
            counter.is_stale = True

    def drop_partial_counters(self) -> None:
        """Drops the counters that cover only some nodes.

        Their `within` is the set of nodes that some pod is allowed to run on. A change of a node's labels or
        taints can change that set. The counter for the old set would then be kept up to date for nothing.
        """
        for query, key, within in list(self._counters):
            if within != ALL_NODES:
                self._drop((query, key, within))

    def drop_empty_counters(self) -> None:
        """Drops the counters without pods. Deleted workloads leave them, and they are cheap to rebuild."""
        for cache_key, counter in list(self._counters.items()):
            if not counter.groups and not counter.uncounted:
                self._drop(cache_key)

    def _drop(self, cache_key: tuple[PodQuery, str, NodeSet]) -> None:
        counter = self._counters.pop(cache_key)
        self._counter_index.remove(counter, counter.query.tags())
        for group in counter.groups:
            del group.counters[counter]

    def count(self, node: NodeView, shape: PodShape, sign: int) -> None:
        """Records that a pod was placed on a node (`sign` 1) or removed from it (`sign` -1)."""
        key = shape.namespace, shape.labels, shape.owner, shape.rules, shape.is_terminating
        group = self._groups.get(key)
        if group is None:
            group = self._groups[key] = self._add_group(shape)
        for counter in group.counters:
            counter.add(node, sign)
        if count := group.counts.pop(node, 0) + sign:
            group.counts[node] = count
        elif not group.counts:
            self._remove_group(self._groups.pop(key))

    def _add_group(self, shape: PodShape) -> _PodGroup:
        group = _PodGroup(shape)
        tags = group.tags()
        for term in dict.fromkeys(shape.rules.terms):
            # A group's terms are among its tags, so this tests whether no other group has the term.
            if term not in self._group_index.by_tag:
                self._term_index.add(term, term.scope.tags())
                self.anti_affinity_keys.update(_anti_affinity_keys(term))
        self._group_index.add(group, tags)
        for counter in self._counter_index.find(tags):
            if self.matches(shape, counter.query):
                group.counters[counter] = counter.groups[group] = None
        return group

    def _remove_group(self, group: _PodGroup) -> None:
        self._group_index.remove(group, group.tags())
        for term in set(group.shape.rules.terms):
            if term not in self._group_index.by_tag:
                self._term_index.remove(term, term.scope.tags())
                for key in _anti_affinity_keys(term):
                    self.anti_affinity_keys[key] -= 1
                    if not self.anti_affinity_keys[key]:
                        del self.anti_affinity_keys[key]
        for counter in group.counters:
            del counter.groups[group]

    def without_unread_labels(self, shape: PodShape) -> PodShape:
        """Returns the shape without the labels that no required scheduling rule currently looks at.

        A label is kept if its key is in the selector of one of the pod's own required rules, or of a placed
        pod's required anti-affinity term. So pods that differ only in other labels, as those of a StatefulSet
        usually do, get equal shapes, and callers can reuse one result for all of them.
        """
        rules: list[AffinityTerm | SpreadConstraint] = [*shape.rules.terms, *shape.rules.spreads]
        own_keys = {
            each.key for rule in rules if rule.is_required for each in rule.scope.selector.requirements
        }
        labels = [each for each in shape.labels if each[0] in own_keys or each[0] in self.anti_affinity_keys]
        return replace(shape, labels=tuple(labels))

    def is_in_scopes(self, shape: PodShape, *scopes: PodScope) -> bool:
        """Whether a pod is in all of the scopes."""
        labels = dict(shape.labels)
        namespace_labels = self._namespaces.get(shape.namespace, {})
        return all(scope.contains(shape.namespace, labels, namespace_labels) for scope in scopes)

    def matches(self, shape: PodShape, query: PodQuery) -> bool:
        """Whether a pod matches a query."""
        if shape.is_terminating and not query.counts_terminating:
            return False
        if query.scopes:
            return self.is_in_scopes(shape, *query.scopes)
        return shape.owner == query.owner if query.owner else query.term in shape.rules.terms

    def counter(self, query: PodQuery, key: str, within: NodeSet = ALL_NODES) -> DomainCounter:
        """Returns the up-to-date counter for a query and a topology key, restricted to the nodes `within`.

        Raises: DecisionPaused.
        """
        within = ALL_NODES if within == self._nodes.all else within
        cache_key = query, key, within
        counter = self._counters.get(cache_key)
        if counter is not None:
            self._counters.move_to_end(cache_key)
        else:
            if len(self._counters) >= COUNTERS_KEPT:
                self._drop(next(iter(self._counters)))
            counter = self._counters[cache_key] = DomainCounter(self._nodes, query, key, within)
            self._counter_index.add(counter, query.tags())
            counter.uncounted = list(self._group_index.find(query.tags()))[::-1]
        while counter.uncounted:
            group = counter.uncounted.pop()
            if group.counts and self.matches(group.shape, query):
                group.counters[counter] = counter.groups[group] = None
                for node, count in group.counts.items():
                    counter.add(node, count)
            # The estimated microseconds: 8 for matching the group, and a half for each of its nodes.
            self._nodes.work_budget.spend(8 + len(group.counts) // 2)
        if counter.is_stale:
            counter.refresh()
        return counter

    @property
    def has_terms(self) -> bool:
        """Whether any placed pod has an affinity or anti-affinity term that can select pods."""
        # A term with a null label selector selects nothing. It has no tags, so it is not in the index.
        return bool(self._term_index.by_tag)

    def terms_matching(self, shape: PodShape, *, is_required: bool | None = None) -> Iterator[AffinityTerm]:
        """Yields the terms of placed pods that select this pod.

        `is_required` restricts them to required (True) or preferred (False) terms.
        """
        # NO_NAMESPACE marks a shape from `without_inter_pod_rules`, which no term may select.
        if self.has_terms and shape.namespace != NO_NAMESPACE:
            for term in self._term_index.find(tags_of(shape.namespace, shape.labels)):
                if is_required in (None, term.is_required) and self.is_in_scopes(shape, term.scope):
                    yield term
