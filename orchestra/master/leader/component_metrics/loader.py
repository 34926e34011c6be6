"""Waits for a monitoring stack's first metrics Service, and then starts to serve the components' metrics.

`leader/assembly.py` starts a loader with each control plane, also on a master that does not lead, because
every master serves the metrics of its own member of the store.
"""

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING

from orchestra.aio.loading import import_in_thread
from orchestra.aio.waiting import first_of
from orchestra.control.controllers.framework.contract import Key, key_of
from orchestra.control.controllers.framework.runner import AnyController, Controller
from orchestra.control.controllers.network.plans.endpoint_slices import lists_components
from orchestra.master.control_plane import ControlPlane
from orchestra.master.leader.api_endpoints import MasterEndpoints
from orchestra.master.parts import MasterParts
from orchestra.objects.components import Component, component_of
from orchestra.objects.kinds import ENDPOINT_SLICE, SERVICE
from orchestra.pb import core, discovery
from orchestra.store.informer import latest

if TYPE_CHECKING:
    from orchestra.aio.prometheus import Metrics
    from orchestra.master.leader.component_metrics.ports import ComponentPorts


class ComponentMetricsLoader:
    """Follows the metrics Services for one control plane. `run` may be called again after a crash."""

    def __init__(
        self, parts: MasterParts, plane: ControlPlane, endpoints: Callable[[], MasterEndpoints]
    ) -> None:
        self._parts = parts
        self._plane = plane
        self._endpoints = endpoints
        # The component of each metrics Service, by the Service's name.
        self._components: dict[str, Component] = {}
        # The keys of the Services of kube-state-metrics.
        self._state_metrics_services: set[Key] = set()
        # Set permanently by the first metrics Service.
        self._is_used = asyncio.Event()
        # Set when the ports to open may have changed.
        self._changed = asyncio.Event()
        self._controller: AnyController | None = None
        plane.informers.of(SERVICE).subscribe(self._service_changed)
        plane.informers.of(ENDPOINT_SLICE).subscribe(self._slice_changed)

    def _service_changed(self, old: core.Service | None, new: core.Service | None) -> None:
        if new is not None and new.metadata.labels.get("app.kubernetes.io/name") == "kube-state-metrics":
            self._state_metrics_services.add(key_of(new))
        elif old is not None:
            self._state_metrics_services.discard(key_of(old))
        component = component_of(new)
        if component is None and component_of(old) is None:
            return
        name = latest(old, new).metadata.name
        self._components.pop(name, None)
        if component is not None:
            self._components[name] = component
        self._is_used.set()
        self._changed.set()

    def _slice_changed(
        self, old: discovery.EndpointSlice | None, new: discovery.EndpointSlice | None
    ) -> None:
        # An earlier leader may have left the slices of a Service that has since got another selector.
        if old is None and new is not None and lists_components(new):
            self._is_used.set()

    async def run(self) -> None:
        """Waits for the first metrics Service, and then serves until it is cancelled."""
        self._parts.metrics_sources.append(self._add_metrics)
        try:
            await self._is_used.wait()
            await first_of(self._run_ports(), self._run_controller())
        finally:
            self._parts.metrics_sources.remove(self._add_metrics)

    def _add_metrics(self, metrics: "Metrics") -> None:
        # With this gauge, `api/rest/health.py` leaves out the metrics that a scraper would get twice.
        for namespace in sorted({namespace for namespace, _ in self._state_metrics_services}):
            help_text = "1 while kube-state-metrics has a Service in this namespace."
            metrics.gauge("orchestra_kube_state_metrics_found", help_text, 1, namespace=namespace)

    async def _run_ports(self) -> None:
        module = await import_in_thread("orchestra.master.leader.component_metrics.ports")
        ports: ComponentPorts = module.ComponentPorts(self._parts, self._plane)
        await ports.run(self._components.values(), self._changed)

    async def _run_controller(self) -> None:
        await self._plane.is_leading.wait()
        self._changed.set()
        if self._controller is None:
            module = await import_in_thread("orchestra.control.controllers.network.component_endpoints")
            has_own_store = self._parts.backend.members is not None
            # Each has a `MasterEndpoints` of its own, because that caches only the hosts of its last call.
            masters = module.MasterAddresses(
                leader=self._endpoints().own,
                running=self._endpoints(),
                store_members=self._endpoints().all if has_own_store else None,
            )
            reconciler = module.ComponentEndpointsReconciler(self._plane.controllers.context, masters)
            self._controller = Controller("component-endpoints", reconciler, 1)
        await self._controller.run()
