"""A node's ports for the metrics of kube-proxy (10249) and CoreDNS (9153).

Each is open only while its metrics Service exists, and only at the node's address. As in Kubernetes, they are
plain HTTP and need no credentials. So their metrics must name no Service, pod or queried name.
"""

import asyncio
import socket
from collections.abc import Callable
from functools import partial
from ipaddress import ip_address
from typing import TYPE_CHECKING

from orchestra.aio.actor import Actor
from orchestra.aio.optional_ports import OpenServer, serve_wanted
from orchestra.aio.prometheus import Metrics, add_build_info, serve_metrics
from orchestra.base.addresses import LOCAL_API_HOST, host_port
from orchestra.objects.components import (
    COMPONENTS_NAMESPACE,
    DNS,
    KUBE_PROXY,
    MASTER_COMPONENTS,
    component_of,
)
from orchestra_agent.features.component_metrics.rules_meter import RulesMeter
from orchestra_agent.network.netd.client import Netd
from orchestra_agent.network.netfilter.kernel_services import KernelServices
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey
from orchestra_agent.network.services.frontends import NatFrontend, NatTarget, Rank

if TYPE_CHECKING:
    from orchestra_agent.features.component_metrics.netd_part import DnsMeterPart


class ComponentPorts(Actor):
    """Follows the metrics Services in the catalog.

    Given a port, `address` returns the IP address at which to listen, or "" if the port must stay closed.
    """

    def __init__(
        self,
        catalog: ServiceCatalog,
        rules: KernelServices,
        netd: Netd,
        address: Callable[[int], str],
    ) -> None:
        self._catalog = catalog
        self._rules = rules
        self._netd = netd
        self._address = address
        self._rules_meter: RulesMeter | None = None
        self._dns_meter_settings: DnsMeterPart = netd.settings("dns-meter")
        self._dns_meter: DnsMeterPart = netd.calls("dns-meter")
        # The ports at LOCAL_API_HOST that pods may reach.
        self._local_master_ports: set[int] = set()
        # Set it when `address` may return something else.
        self.changed = asyncio.Event()
        catalog.subscribe(self._service_changed)

    def _service_changed(self, key: ServiceKey) -> None:
        if key[0] == COMPONENTS_NAMESPACE:
            self.changed.set()

    async def run(self) -> None:
        await serve_wanted(self._follow_services, self.changed)

    def _follow_services(self) -> dict[str, OpenServer]:
        """Starts and stops the meters, and returns the servers that must run."""
        self._let_pods_reach_local_master()
        components = set(map(component_of, self._catalog.services(COMPONENTS_NAMESPACE)))
        servers: dict[int, OpenServer] = {}
        if KUBE_PROXY in components:
            self._rules_meter = self._rules_meter or RulesMeter(self._catalog, self._rules)
            servers[KUBE_PROXY.port] = partial(serve_metrics, read=self._proxy_metrics)
        if DNS in components:
            self._netd.needed.set()
            servers[DNS.port] = partial(serve_metrics, read=self._dns_metrics)
        self._dns_meter_settings.set_enabled(DNS in components)
        return {
            host_port(self._address(port), port): server
            for port, server in servers.items()
            if self._address(port)
        }

    def _let_pods_reach_local_master(self) -> None:
        """Lets pods reach the metrics ports of a master that listens on this machine's loopback.

        Such a master's endpoint is LOCAL_API_HOST. The node drops pods' packets to other ports of it.
        """
        ports = set()
        for service in self._catalog.services(COMPONENTS_NAMESPACE):
            component = component_of(service)
            if component is None or component not in MASTER_COMPONENTS:
                continue
            slices = self._catalog.slices((COMPONENTS_NAMESPACE, service.metadata.name))
            if any(LOCAL_API_HOST in endpoint.addresses for each in slices for endpoint in each.endpoints):
                ports.add(component.port)
        if ports != self._local_master_ports:
            self._local_master_ports = ports
            host = ip_address(LOCAL_API_HOST)
            frontends = {
                NatFrontend(host, socket.IPPROTO_TCP, port): NatTarget(Rank.MASTER) for port in ports
            }
            self._rules.set_extra_frontends(
                "master-metrics", lambda layout: frontends if layout.family(host.version) else {}
            )

    async def _proxy_metrics(self) -> Metrics:
        metrics = Metrics()
        if self._rules_meter is not None:
            self._rules_meter.add_to(metrics)
        metrics.add_process_metrics()
        add_build_info(metrics)
        return metrics

    async def _dns_metrics(self) -> Metrics:
        try:
            return await self._dns_meter.read()
        except ConnectionError:
            # The next netd counts from zero.
            return Metrics()
