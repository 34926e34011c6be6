"""An index from label selectors to the pods that they match, and from pods to their selectors.

Controllers share one `PodSelectorIndex`, each through its own `ControllerSelectors`.

- A *group* is the pods of one namespace that have identical labels. Selectors are matched against groups, so
  another pod from the same template costs only one look-up.
- A *selection* is the selector of one object, such as a Service, together with the groups that it matches.
- A *tag* is a namespace, alone or with one label, such as ("default", "app", "web"). A group is indexed under
  all its tags and a selection under one, and the two are compared only if they share a tag.

Dictionaries whose values are None serve as ordered sets.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import TypeVar

from orchestra.informers import Informer
from orchestra.objects.pods.labels import Labels, labels_of
from orchestra.objects.selectors import NOTHING, Selector
from orchestra.pb import core

T = TypeVar("T")

# The namespace and the name of the object that has a selector.
_Key = tuple[str, str]
# Either (namespace,) or (namespace, label key, label value).
_Tag = tuple[str, ...]
# Called with the key of a selector's object, the old pod and the new pod. Either pod is None if it does not
# exist, or if the selector does not match it.
Handler = Callable[[_Key, core.Pod | None, core.Pod | None], None]


@dataclass(slots=True, eq=False)
class _Group:
    """The pods of a namespace that have the same labels."""

    # Pairs of key and value, sorted by key.
    labels: Labels
    # The names of the pods.
    names: dict[str, None] = field(default_factory=dict)
    # The selections that match these labels.
    selections: dict["_Selection", None] = field(default_factory=dict)


@dataclass(slots=True, eq=False)
class _Selection:
    """The selector of one object, and the groups that it matches."""

    key: _Key
    selector: Selector
    handler: Handler
    # The tag under which the selection is indexed. Every group that the selector can match has this tag.
    tag: _Tag
    groups: dict[_Group, None] = field(default_factory=dict)


def _tags(namespace: str, labels: Labels) -> list[_Tag]:
    return [(namespace,), *((namespace, *label) for label in labels)]


def _remove_from_index(index: dict[_Tag, dict[T, None]], tag: _Tag, item: T) -> None:
    del index[tag][item]
    if not index[tag]:
        del index[tag]


class PodSelectorIndex:
    """The groups of all pods, and the selections of all controllers."""

    def __init__(self, pods: Informer[core.Pod]) -> None:
        self.pods = pods
        # By namespace and labels. No group is empty.
        self._groups: dict[tuple[str, Labels], _Group] = {}
        self._groups_by_tag: dict[_Tag, dict[_Group, None]] = {}
        self._selections_by_tag: dict[_Tag, dict[_Selection, None]] = {}
        pods.subscribe(self._pod_changed)

    def add(self, key: _Key, selector: Selector, handler: Handler) -> _Selection:
        """Registers a selector in the namespace of `key`. `handler` is called when a matching pod changes."""
        tags = _tags(key[0], tuple(selector.exact().items()))
        label_tags = tags[1:]
        # Any one of these labels would do, since a matching group has them all. Choose the tag with the
        # fewest selections, because a new group is compared with all selections under its tags. A selector
        # without such labels is indexed under its namespace.
        tag = min(label_tags or tags, key=lambda each: len(self._selections_by_tag.get(each, ())))
        selection = _Selection(key, selector, handler, tag)
        self._selections_by_tag.setdefault(tag, {})[selection] = None
        for group in self._candidate_groups(tags):
            if selector.matches(dict(group.labels)):
                group.selections[selection] = selection.groups[group] = None
        return selection

    def _candidate_groups(self, tags: list[_Tag]) -> dict[_Group, None]:
        """Returns a superset of the groups that have all these tags: the groups of the rarest tag."""
        return min((self._groups_by_tag.get(tag, {}) for tag in tags), key=len)

    def remove(self, selection: _Selection) -> None:
        """Unregisters a selection that `add` returned."""
        _remove_from_index(self._selections_by_tag, selection.tag, selection)
        for group in selection.groups:
            del group.selections[selection]

    def names(self, namespace: str, selector: Selector) -> Iterator[str]:
        """Yields the names of the pods that a selector matches now. Do not await while iterating."""
        tags = _tags(namespace, tuple(selector.exact().items()))
        for group in self._candidate_groups(tags):
            if selector.matches(dict(group.labels)):
                yield from group.names

    def selections_of(self, pod: core.Pod) -> list[_Selection]:
        """Returns the selections that match a pod, which must be in the informer's cache."""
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
        # The selections that matched the pod before this change.
        matched_before = group.selections
        if new is None:
            self._remove_from_group(namespace, labels, name)
        elif name not in group.names:
            # The pod is new, or its labels have changed.
            group.names[name] = None
            matched_before = (
                {} if old is None else self._remove_from_group(namespace, labels_of(old), name).selections
            )
            for selection in matched_before:
                if selection not in group.selections:
                    selection.handler(selection.key, old, None)
        for selection in group.selections:
            selection.handler(selection.key, old if selection in matched_before else None, new)

    def _new_group(self, namespace: str, labels: Labels) -> _Group:
        group = self._groups[namespace, labels] = _Group(labels)
        by_key = dict(labels)
        for tag in _tags(namespace, labels):
            self._groups_by_tag.setdefault(tag, {})[group] = None
            for selection in self._selections_by_tag.get(tag, ()):
                if selection.selector.matches(by_key):
                    group.selections[selection] = selection.groups[group] = None
        return group

    def _remove_from_group(self, namespace: str, labels: Labels, name: str) -> _Group:
        """Removes a pod from its group, and drops the group if it is then empty. Returns the group."""
        group = self._groups[namespace, labels]
        del group.names[name]
        if not group.names:
            del self._groups[namespace, labels]
            for tag in _tags(namespace, labels):
                _remove_from_index(self._groups_by_tag, tag, group)
            for selection in group.selections:
                del selection.groups[group]
        return group


class ControllerSelectors:
    """One controller's part of the shared index: the selectors of its objects, by the objects' keys.

    `handler` is called for each change of a pod that one of these selectors matches.
    """

    def __init__(self, shared: PodSelectorIndex, handler: Handler) -> None:
        self._shared = shared
        self._handler = handler
        self._selections: dict[_Key, _Selection] = {}

    def set(self, key: _Key, selector: Selector) -> None:
        """Sets the selector of an object. `NOTHING`, the selector that matches no pod, removes it."""
        before = self._selections.get(key)
        if selector == (NOTHING if before is None else before.selector):
            return
        if before is not None:
            self._shared.remove(self._selections.pop(key))
        if not selector.nothing:
            self._selections[key] = self._shared.add(key, selector, self._handler)

    def pods(self, key: _Key) -> Iterator[core.Pod]:
        """Yields the pods that an object selects now, each in its state at the time when it is yielded.

        The caller may await between two pods. The handler is called for any pod that changes meanwhile.
        """
        selection = self._selections.get(key)
        if selection is None:
            return iter(())
        get_pod = self._shared.pods.get
        names = [name for group in selection.groups for name in group.names]
        return (pod for name in names if (pod := get_pod(key[0], name)) is not None)

    def keys_of(self, pod: core.Pod) -> list[_Key]:
        """Returns the keys of this controller's objects that select a pod, which must be in the cache."""
        return [each.key for each in self._shared.selections_of(pod) if each.handler is self._handler]

    def overlapping_keys(self, key: _Key, is_relevant: Callable[[core.Pod], bool]) -> list[_Key]:
        """Returns the keys of this controller's other objects that select a pod which `key` selects too.

        Only pods for which `is_relevant` returns true count. A key may occur more than once.
        """
        selection = self._selections.get(key)
        if selection is None:
            return []
        keys = []
        for group in selection.groups:
            for other in group.selections:
                if other.handler is self._handler and other is not selection:
                    pods = (self._shared.pods.get(key[0], name) for name in group.names)
                    if any(pod is not None and is_relevant(pod) for pod in pods):
                        keys.append(other.key)
        return keys
