"""An index that finds the Services that select a pod, without testing the selectors of all Services."""

from orchestra.control.controllers.network.plans.endpoint_slices import needs_managed_slices
from orchestra.pb import core

# A namespace, a label key and a label value.
_Label = tuple[str, str, str]


class ServiceSelectorIndex:
    """An index of Services by their selectors.

    Each Service is indexed under only one label of its selector, since a matching pod must have them all. The
    label with the fewest Services so far is chosen, which keeps the candidates for each pod few.
    """

    def __init__(self) -> None:
        # For each label, the selectors of the Services that are indexed under it, by Service name.
        self._selectors: dict[_Label, dict[str, dict[str, str]]] = {}
        # The label under which each Service is indexed, by the Service's namespace and name.
        self._label_by_service: dict[tuple[str, str], _Label] = {}

    def service_changed(self, old: core.Service | None, new: core.Service | None) -> None:
        """Updates the index. It is a handler for the informer of Services.

        It indexes only the Services that have a selector and are not of the type ExternalName.
        """
        if old is not None and needs_managed_slices(old):
            label = self._label_by_service.pop((old.metadata.namespace, old.metadata.name))
            del self._selectors[label][old.metadata.name]
            if not self._selectors[label]:
                del self._selectors[label]
        if new is not None and needs_managed_slices(new):
            namespace = new.metadata.namespace
            name = new.metadata.name
            selector = dict(new.spec.selector)
            labels = [(namespace, key, value) for key, value in sorted(selector.items())]
            label = self._label_by_service[namespace, name] = min(
                labels, key=lambda each: len(self._selectors.get(each, ()))
            )
            self._selectors.setdefault(label, {})[name] = selector

    def services_of(self, pod: core.Pod | None) -> list[tuple[str, str]]:
        """Returns the namespace and the name of each Service that selects the pod."""
        if pod is None or not self._label_by_service:
            return []
        namespace = pod.metadata.namespace
        labels = dict(pod.metadata.labels).items()
        return sorted(
            (namespace, name)
            for key, value in labels
            for name, selector in self._selectors.get((namespace, key, value), {}).items()
            if selector.items() <= labels
        )
