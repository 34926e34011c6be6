"""Finds the pods of an autoscaler, and the autoscalers of a pod, without looking at all of either."""

from collections.abc import Mapping

from orchestra.control.controllers.contract import Key
from orchestra.control.controllers.plans.pods import is_deleting, is_finished
from orchestra.objects.selectors import NOTHING, Selector
from orchestra.pb import core
from orchestra.store.informer import Informer

_BY_LABEL = "autoscaled-label"


def _labels(namespace: str, labels: Mapping[str, str]) -> list[str]:
    return [f"{namespace}/{key}={labels[key]}" for key in labels]


class Selections:
    """The selectors of the autoscalers' targets.

    Each is filed under one label that it requires, the one that has the fewest so far. A selector that
    requires no single value is filed under its namespace.
    """

    def __init__(self, pods: Informer) -> None:
        self._pods = pods
        self._filed: dict[Key, tuple[str, Selector]] = {}
        self._selectors: dict[str, dict[Key, Selector]] = {}
        pods.add_index(_BY_LABEL, lambda pod: _labels(pod.metadata.namespace, pod.metadata.labels))

    def select(self, key: Key, selector: Selector) -> list[core.Pod]:
        """Sets an autoscaler's selector, and returns its active pods by name. NOTHING ends that."""
        labels = _labels(key[0], selector.exact())
        place, before = self._filed.get(key, ("", NOTHING))
        if selector != before:
            if self._filed.pop(key, None):
                del self._selectors[place][key]
                if not self._selectors[place]:
                    del self._selectors[place]
            if not selector.nothing:
                place = min(labels, key=lambda each: len(self._selectors.get(each, ())), default=key[0])
                self._filed[key] = place, selector
                self._selectors.setdefault(place, {})[key] = selector
        if selector.nothing:
            return []
        labelled = [self._pods.by_index(_BY_LABEL, each) for each in labels] or [self._pods.list(key[0])]
        found = (pod for pod in min(labelled, key=len) if selector.matches(pod.metadata.labels))
        active = (pod for pod in found if not is_deleting(pod) and not is_finished(pod))
        return sorted(active, key=lambda pod: pod.metadata.name)

    def of(self, pod: core.Pod) -> list[Key]:
        """The autoscalers that select a pod."""
        namespace, labels = pod.metadata.namespace, dict(pod.metadata.labels)
        return sorted(
            key
            for place in (namespace, *_labels(namespace, labels))
            for key, selector in self._selectors.get(place, {}).items()
            if selector.matches(labels)
        )
