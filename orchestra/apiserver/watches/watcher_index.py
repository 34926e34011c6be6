"""Indexes the watchers of one kind by their filters, so that a change costs unrelated watchers nothing.

A group of watchers with equal filters is indexed by its namespace and by one "term": a name, a
`spec.nodeName` or a label that an object must have to match the filter. The index only finds candidates, to
which the caller still applies the whole filter.
"""

from collections import Counter
from collections.abc import Iterator
from typing import Any, Final, Generic, TypeVar

from orchestra.apiserver.encoding import ObjectDecoder
from orchestra.apiserver.lists.filters import Filter
from orchestra.apiserver.watches.events import lacks_previous_state
from orchestra.objects.kinds import Kind
from orchestra.store.mvcc.keyindex import in_range
from orchestra.store.mvcc.model import Event, EventType

GroupT = TypeVar("GroupT")
# (_NAME, name), (_NODE, node), (_LABEL, key, value), or (_ANY,) for a filter that requires none of these.
Term = tuple[str, ...]
_NAME: Final = "metadata.name"
_NODE: Final = "spec.nodeName"
_LABEL: Final = "label"
_ANY: Final = "any"


def _index_term(object_filter: Filter) -> Term:
    """Returns the most selective term that a filter requires."""
    for path in (_NAME, _NODE):
        if (value := object_filter.exact(path)) is not None:
            return path, value
    if object_filter.labels is not None:
        labels = object_filter.labels.exact()
        if labels:
            return _LABEL, *next(iter(labels.items()))
    return (_ANY,)


class WatcherIndex(Generic[GroupT]):
    """Holds one group of watchers for each filter."""

    def __init__(self, kind: Kind, decoder: ObjectDecoder) -> None:
        self._kind = kind
        self._decoder = decoder
        self.by_filter: dict[Filter, GroupT] = {}
        # The groups by namespace ("" for all), then by term, then by filter.
        self._index: dict[str, dict[Term, dict[Filter, GroupT]]] = {}
        # The number of filters for each type of term. A changed object is decoded only if some filter is
        # indexed by a node or a label.
        self._term_counts: Counter[str] = Counter()

    def add(self, object_filter: Filter, group: GroupT) -> None:
        """Adds the group for a filter that has none yet."""
        term = _index_term(object_filter)
        self.by_filter[object_filter] = group
        self._index.setdefault(object_filter.scope, {}).setdefault(term, {})[object_filter] = group
        self._term_counts[term[0]] += 1

    def remove(self, object_filter: Filter) -> None:
        term = _index_term(object_filter)
        terms = self._index[object_filter.scope]
        del self.by_filter[object_filter], terms[term][object_filter]
        self._term_counts[term[0]] -= 1
        if not terms[term]:
            del terms[term]
        if not terms:
            del self._index[object_filter.scope]

    def candidates(self, change: Event) -> Iterator[GroupT]:
        """Yields each group whose filter may match the object before or after a change, once."""
        key = change.kv.key
        if lacks_previous_state(change):
            # The store has discarded the object's previous version when it compacted its history, so the old
            # labels and node are unknown. Every filter whose range of store keys includes the object is a
            # candidate.
            yield from (
                group
                for object_filter, group in self.by_filter.items()
                if in_range(key, *object_filter.keys())
            )
            return
        # An object's key in the store is its kind's prefix, followed by NAMESPACE/NAME or by NAME alone.
        namespace, _, name = key.decode(errors="replace").removeprefix(self._kind.prefix).rpartition("/")
        scopes = [
            self._index[scope] for scope in (("", namespace) if namespace else ("",)) if scope in self._index
        ]
        if scopes:
            for term in self._terms_of(change, name):
                for terms in scopes:
                    if term in terms:
                        yield from terms[term].values()

    def _terms_of(self, change: Event, name: str) -> dict[Term, None]:
        """Returns the terms of the object before and after a change, as an ordered set."""
        terms: dict[Term, None] = {(_ANY,): None, (_NAME, name): None}
        by_node = self._term_counts[_NODE]
        by_label = self._term_counts[_LABEL]
        if by_node or by_label:
            for kv in (change.prev_kv, change.kv if change.type == EventType.PUT else None):
                if kv is not None:
                    # Only kinds with a `spec.nodeName` have watchers by node.
                    obj: Any = self._decoder.decode(self._kind, kv)
                    if by_node:
                        terms[_NODE, obj.spec.nodeName] = None
                    if by_label:
                        terms.update({(_LABEL, *label): None for label in obj.metadata.labels.items()})
        return terms
