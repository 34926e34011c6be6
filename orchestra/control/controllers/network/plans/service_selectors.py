"""Finds the Services that select a pod without looking at all Services."""

from orchestra.control.controllers.network.plans.endpoint_slices import keeps_slices
from orchestra.pb import core

# Namespace, key and value.
_Label = tuple[str, str, str]


class Selections:
    """An index of Services by their selectors.

    Each Service is filed under one label of its selector: the label that has the fewest Services so far.
    """

    def __init__(self) -> None:
        self._selectors: dict[_Label, dict[str, dict[str, str]]] = {}
        self._filed: dict[tuple[str, str], _Label] = {}

    def service_changed(self, old: core.Service | None, new: core.Service | None) -> None:
        """Updates the index. It is a handler for the informer of Services."""
        if old is not None and keeps_slices(old):
            label = self._filed.pop((old.metadata.namespace, old.metadata.name))
            del self._selectors[label][old.metadata.name]
            if not self._selectors[label]:
                del self._selectors[label]
        if new is not None and keeps_slices(new):
            namespace = new.metadata.namespace
            name = new.metadata.name
            selector = dict(new.spec.selector)
            labels = [(namespace, key, value) for key, value in sorted(selector.items())]
            label = self._filed[namespace, name] = min(
                labels, key=lambda each: len(self._selectors.get(each, ()))
            )
            self._selectors.setdefault(label, {})[name] = selector

    def of(self, pod: core.Pod | None) -> list[tuple[str, str]]:
        """Namespace and name of each Service whose slices are to list the pod."""
        if pod is None or not self._filed:
            return []
        namespace = pod.metadata.namespace
        labels = dict(pod.metadata.labels).items()
        return sorted(
            (namespace, name)
            for key, value in labels
            for name, selector in self._selectors.get((namespace, key, value), {}).items()
            if selector.items() <= labels
        )
