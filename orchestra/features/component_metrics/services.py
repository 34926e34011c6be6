"""Follows the Services with which a monitoring stack asks for the components' metrics."""

import asyncio
from typing import TYPE_CHECKING

from orchestra.control.controllers.framework.contract import Key, key_of
from orchestra.control.controllers.network.plans.endpoint_slices import lists_components
from orchestra.informers import Informers, latest
from orchestra.objects.components import Component, component_of
from orchestra.objects.kinds import ENDPOINT_SLICE, SERVICE
from orchestra.pb import core, discovery

if TYPE_CHECKING:
    from orchestra.aio.prometheus import Metrics


class MetricsServices:
    def __init__(self, informers: Informers) -> None:
        # The component of each metrics Service, by the Service's name.
        self.components: dict[str, Component] = {}
        self.first_seen = asyncio.Event()
        # Set when the ports to open may have changed.
        self.changed = asyncio.Event()
        self._state_metrics_services: set[Key] = set()
        informers.of(SERVICE).subscribe(self._service_changed)
        informers.of(ENDPOINT_SLICE).subscribe(self._slice_changed)

    def _service_changed(self, old: core.Service | None, new: core.Service | None) -> None:
        if new is not None and new.metadata.labels.get("app.kubernetes.io/name") == "kube-state-metrics":
            self._state_metrics_services.add(key_of(new))
        elif old is not None:
            self._state_metrics_services.discard(key_of(old))
        component = component_of(new)
        if component is None and component_of(old) is None:
            return
        name = latest(old, new).metadata.name
        self.components.pop(name, None)
        if component is not None:
            self.components[name] = component
        self.first_seen.set()
        self.changed.set()

    def _slice_changed(
        self, old: discovery.EndpointSlice | None, new: discovery.EndpointSlice | None
    ) -> None:
        # An earlier leader may have left the slices of a Service that has since got another selector.
        if old is None and new is not None and lists_components(new):
            self.first_seen.set()

    def add_metrics(self, metrics: "Metrics") -> None:
        # With this gauge, /metrics leaves out the metrics that a scraper would get twice.
        for namespace in sorted({namespace for namespace, _ in self._state_metrics_services}):
            help_text = "1 while kube-state-metrics has a Service in this namespace."
            metrics.gauge("orchestra_kube_state_metrics_found", help_text, 1, namespace=namespace)
