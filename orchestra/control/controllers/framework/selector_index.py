"""Finds the pods of a selector, and the selectors of a pod, without looking at all of either.

Services, disruption budgets and autoscalers share it. The pods of a namespace that have the same labels are
one group, and selectors are matched against groups. So a further pod of a template costs one look-up.
"""

from collections.abc import Callable, Iterator
from dataclasses import field
from typing import TypeVar

from orchestra.base.records import dataclass
from orchestra.objects.pods.labels import Labels, labels_of
from orchestra.objects.selectors import NOTHING, Selector
from orchestra.pb import core
from orchestra.store.informer import Informer

T = TypeVar("T")

_Key = tuple[str, str]
# A namespace, alone or with the key and the value of a label.
_Tag = tuple[str, ...]
# It gets the key of a selector, and a pod before and after a change. A state that is not selected is None.
Handler = Callable[[_Key, core.Pod | None, core.Pod | None], None]


@dataclass(slots=True, eq=False)
class _Group:
    """The pods of a namespace that have the same labels."""

    labels: Labels
    names: dict[str, None] = field(default_factory=dict)
    selections: dict["_Selection", None] = field(default_factory=dict)


@dataclass(slots=True, eq=False)
class _Selection:
    """The selector of one object, and the groups that it matches."""

    key: _Key
    selector: Selector
    handler: Handler
    # A tag that all of its groups have.
    tag: _Tag
    groups: dict[_Group, None] = field(default_factory=dict)


def _tags(namespace: str, labels: Labels) -> list[_Tag]:
    return [(namespace,), *((namespace, *label) for label in labels)]


def _unfile(index: dict[_Tag, dict[T, None]], tag: _Tag, item: T) -> None:
    del index[tag][item]
    if not index[tag]:
        del index[tag]


class PodSelections:
    """The groups of all pods, and the selectors of all controllers. A controller uses it through `Selectors`.

    Bound: one name for each pod, and one entry for each label of a group and for each match.
    """

    def __init__(self, pods: Informer[core.Pod]) -> None:
        self.pods = pods
        self._groups: dict[tuple[str, Labels], _Group] = {}
        self._groups_by_tag: dict[_Tag, dict[_Group, None]] = {}
        self._selections_by_tag: dict[_Tag, dict[_Selection, None]] = {}
        pods.subscribe(self._pod_changed)

    def add(self, key: _Key, selector: Selector, handler: Handler) -> _Selection:
        """Follows a selector in the namespace of `key`."""
        tags = _tags(key[0], tuple(selector.exact().items()))
        # It is filed under the label that has the fewest selectors so far.
        tag = min(tags[1:] or tags, key=lambda each: len(self._selections_by_tag.get(each, ())))
        selection = _Selection(key, selector, handler, tag)
        self._selections_by_tag.setdefault(tag, {})[selection] = None
        for group in min((self._groups_by_tag.get(each, {}) for each in tags), key=len):
            if selector.matches(dict(group.labels)):
                group.selections[selection] = selection.groups[group] = None
        return selection

    def remove(self, selection: _Selection) -> None:
        """Undoes `add`."""
        _unfile(self._selections_by_tag, selection.tag, selection)
        for group in selection.groups:
            del group.selections[selection]

    def names(self, namespace: str, selector: Selector) -> Iterator[str]:
        """Yields the names of the pods that a selector matches now. The caller must not wait in between."""
        tags = _tags(namespace, tuple(selector.exact().items()))
        for group in min((self._groups_by_tag.get(each, {}) for each in tags), key=len):
            if selector.matches(dict(group.labels)):
                yield from group.names

    def of(self, pod: core.Pod) -> list[_Selection]:
        """Returns the selections that have a pod of the cache."""
        group = self._groups.get((pod.metadata.namespace, labels_of(pod)))
        return [] if group is None else list(group.selections)

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        pod = old if new is None else new
        assert pod is not None
        metadata = pod.metadata
        labels = labels_of(pod)
        namespace = metadata.namespace
        name = metadata.name
        group = self._groups.get((namespace, labels)) or self._new_group(namespace, labels)
        before = group.selections
        if new is None:
            self._leave(namespace, labels, name)
        elif name not in group.names:
            group.names[name] = None
            before = {} if old is None else self._leave(namespace, labels_of(old), name).selections
            for each in before:
                if each not in group.selections:
                    each.handler(each.key, old, None)
        for each in group.selections:
            each.handler(each.key, old if each in before else None, new)

    def _new_group(self, namespace: str, labels: Labels) -> _Group:
        group = self._groups[namespace, labels] = _Group(labels)
        by_key = dict(labels)
        for tag in _tags(namespace, labels):
            self._groups_by_tag.setdefault(tag, {})[group] = None
            for selection in self._selections_by_tag.get(tag, ()):
                if selection.selector.matches(by_key):
                    group.selections[selection] = selection.groups[group] = None
        return group

    def _leave(self, namespace: str, labels: Labels, name: str) -> _Group:
        group = self._groups[namespace, labels]
        del group.names[name]
        if not group.names:
            del self._groups[namespace, labels]
            for tag in _tags(namespace, labels):
                _unfile(self._groups_by_tag, tag, group)
            for selection in group.selections:
                del selection.groups[group]
        return group


class Selectors:
    """The selectors of one controller, by the keys of its objects. `handler` hears of their pods' changes."""

    def __init__(self, shared: PodSelections, handler: Handler) -> None:
        self._shared = shared
        self._handler = handler
        self._selections: dict[_Key, _Selection] = {}

    def set(self, key: _Key, selector: Selector) -> None:
        """Sets the selector of an object. NOTHING removes it."""
        before = self._selections.get(key)
        if selector == (NOTHING if before is None else before.selector):
            return
        if before is not None:
            self._shared.remove(self._selections.pop(key))
        if not selector.nothing:
            self._selections[key] = self._shared.add(key, selector, self._handler)

    def pods(self, key: _Key) -> Iterator[core.Pod]:
        """Yields the pods that an object selects now, each in its state at the time when it is yielded.

        The caller may wait between two pods. The handler hears of whatever changes meanwhile.
        """
        selection = self._selections.get(key)
        get = self._shared.pods.get
        names = [name for group in (selection.groups if selection else ()) for name in group.names]
        return (pod for name in names if (pod := get(key[0], name)) is not None)

    def keys_of(self, pod: core.Pod) -> list[_Key]:
        """Returns the keys of the objects that select a pod of the cache."""
        return [each.key for each in self._shared.of(pod) if each.handler is self._handler]

    def rivals(self, key: _Key, counts: Callable[[core.Pod], bool]) -> list[_Key]:
        """Returns the keys of the other objects that select one of an object's pods which `counts`."""
        selection = self._selections.get(key)
        get = self._shared.pods.get
        return [
            other.key
            for group in (selection.groups if selection else ())
            for other in group.selections
            if other.handler is self._handler and other is not selection
            if any((pod := get(key[0], name)) is not None and counts(pod) for name in group.names)
        ]
