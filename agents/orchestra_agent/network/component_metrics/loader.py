"""Waits for a Service in kube-system that may be a monitoring stack's, and then loads `ports.py`.

`NodeNetwork` runs the loader. An agent in a cluster without such a Service imports only this module.
"""

import asyncio
from collections.abc import Iterable
from typing import TYPE_CHECKING

from orchestra_agent.network.netfilter.kernel_services import KernelServices
from orchestra_agent.network.pod_network.host_ports import HostPortKey
from orchestra_agent.network.servers import NetworkServers
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey

if TYPE_CHECKING:
    from orchestra_agent.network.component_metrics.ports import ComponentPorts

# The values of the labels `component` and `k8s-app` by which stacks select the pods of these components. They
# repeat `orchestra/objects/components.py`, which an idle agent does not import.
_SELECTED = ("kube-scheduler", "kube-controller-manager", "etcd", "kube-proxy", "kube-dns")


class ComponentMetricsLoader:
    """Creates the ports on demand. If `run` is called again after a crash, it reuses them."""

    def __init__(self, catalog: ServiceCatalog, rules: KernelServices, servers: NetworkServers) -> None:
        self._catalog = catalog
        self._rules = rules
        self._servers = servers
        # The node's IP address, or "" until `move` sets it.
        self._address = ""
        # The TCP host ports of the node's pods.
        self._host_ports: set[int] = set()
        # Whether a Service that may be a monitoring stack's has been seen.
        self._is_used = False
        # Set when the ports to open may have changed.
        self._changed = asyncio.Event()
        self._ports: ComponentPorts | None = None
        catalog.subscribe(self._service_changed)

    def _service_changed(self, key: ServiceKey) -> None:
        if key[0] != "kube-system":
            return
        service = self._catalog.service(key)
        if service is not None and any(value in _SELECTED for value in service.spec.selector.values()):
            self._is_used = True
        if self._is_used:
            self._changed.set()

    def move(self, address: str) -> None:
        """Sets the node's IP address, at which the ports listen."""
        self._address = address
        if self._is_used:
            self._changed.set()

    def yield_to(self, host_ports: Iterable[HostPortKey]) -> None:
        """Sets the host ports of the node's pods. The agent does not listen on a port that is among them."""
        ports = {port for protocol, _, port in host_ports if protocol == "TCP"}
        if ports != self._host_ports and self._is_used:
            self._changed.set()
        self._host_ports = ports

    def _listening_address(self, port: int) -> str:
        return "" if port in self._host_ports else self._address

    async def run(self) -> None:
        """Opens and closes the ports until it is cancelled."""
        if self._ports is None:
            await self._changed.wait()
            from orchestra_agent.network.component_metrics.ports import ComponentPorts

            self._ports = ComponentPorts(self._catalog, self._rules, self._servers, self._listening_address)
        await self._ports.run(self._changed)
