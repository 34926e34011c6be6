"""Runs the servers that the agent itself provides on a pod network.

They answer DNS, and ARP and NDP for LoadBalancer addresses. Their code is loaded only on nodes that need it.
"""

import asyncio
import contextlib
import socket
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any, Final

from orchestra.aio.supervisor import Supervisor
from orchestra.aio.waiting import first_of
from orchestra.linux.ip import Ip
from orchestra.objects.network.dns_service import DNS_SERVICE
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter.kernel_services import DNS_SERVER, KernelServices
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey
from orchestra_agent.network.services.frontends import NatFrontend, NatTarget, dns_frontends
from orchestra_agent.node.address import NodeAddress
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent
from orchestra_agent.runtime.local import LocalRuntime
from orchestra_agent.runtime.spawner.server import dns_sockets

if TYPE_CHECKING:
    from orchestra_agent.network.dns.server import DnsServer
    from orchestra_agent.network.load_balancer.announcer import Announcer

# After a start, queries wait up to this long for a master to send the Services. The stored Services lack the
# last changes, and a client would believe a wrong "no such name". glibc waits for 5 s.
_MASTERS_WAIT_S: Final = 3.0


class NetworkServers:
    """Runs the DNS server and the LoadBalancer announcer while the node has a pod network.

    `record` sends an event about a Service. `alarm` is called when a node seems to be out of reach.
    """

    def __init__(
        self,
        node: str,
        runtime: LocalRuntime,
        address: NodeAddress,
        catalog: ServiceCatalog,
        rules: KernelServices,
        record: Callable[[core.Service, RecordEvent], None],
        alarm: Callable[[], None],
    ) -> None:
        self._node = node
        self._runtime = runtime
        self._address = address
        self._catalog = catalog
        self._rules = rules
        self._record = record
        self._alarm = alarm
        self._can_serve = True
        self._pool: str | None = None
        self._gateway: Ip | None = None
        # This event is set, and replaced by a new one, whenever the gateway changes.
        self._moved = asyncio.Event()
        self._cluster = wire.ClusterNetwork()
        self._dns: DnsServer | None = None
        # The DNS server's port for each protocol.
        self._dns_ports: dict[int, int] = {}
        self._own_dns_sockets: dict[str, list[int]] = {}
        self._announcer: Announcer | None = None
        self._has_load_balancer = asyncio.Event()
        catalog.subscribe(self._service_changed)

    def _service_changed(self, key: ServiceKey) -> None:
        service = self._catalog.service(key)
        if service is not None and service.spec.type == "LoadBalancer":
            self._has_load_balancer.set()
        if key == DNS_SERVICE and self._dns_ports:
            self._rules.set_extra_frontends(DNS_SERVER, self._dns_frontends)

    async def use(self, layout: NetworkLayout | None, cluster: wire.ClusterNetwork) -> None:
        """Moves the servers to the layout's gateway, or stops them if the layout is None.

        The machine must already have the gateway's address. Raises: OSError.
        """
        if self._dns is not None and cluster != self._cluster:
            self._dns.set_network(cluster)
        self._cluster = cluster
        if layout is not None:
            self._pool = layout.load_balancer_pool
            if self._announcer is not None:
                self._announcer.set_pool(self._pool)
        gateway = layout.families[0].gateway if layout is not None else None
        if gateway == self._gateway:
            return
        if gateway is not None:
            await self._lead_to_dns(gateway)
        self._gateway = gateway
        self._moved.set()
        self._moved = asyncio.Event()

    async def _lead_to_dns(self, gateway: Ip) -> None:
        """Adds rules that forward port 53 of the gateway, and of kube-dns, to the DNS server's sockets.

        The server itself uses other ports, so that a resolver such as Pi-hole can listen on 0.0.0.0:53.
        """
        ports: dict[int, int] = {}
        sockets = await self._dns_sockets(str(gateway))
        for protocol, bound in zip((socket.IPPROTO_UDP, socket.IPPROTO_TCP), sockets, strict=True):
            with bound:
                ports[protocol] = bound.getsockname()[1]
        self._dns_ports = ports
        self._rules.set_extra_frontends(DNS_SERVER, self._dns_frontends)

    async def _dns_sockets(self, host: str) -> tuple[socket.socket, socket.socket]:
        if not netns.pod_network.is_rootless:
            return await self._runtime.dns_sockets(host)
        # The spawner is in the machine's network.
        udp, tcp = netns.in_pod_network(dns_sockets.bind)(self._own_dns_sockets, host)
        return socket.socket(fileno=udp), socket.socket(fileno=tcp)

    def _dns_frontends(self, layout: NetworkLayout) -> dict[NatFrontend, NatTarget]:
        return dns_frontends(layout, self._dns_ports, self._catalog.service(DNS_SERVICE))

    def set_can_serve(self, can_serve: bool) -> None:
        """Says whether the node forwards packets to pods. If not, it leaves LoadBalancers to others."""
        self._can_serve = can_serve
        if self._announcer is not None:
            self._announcer.set_can_serve(can_serve)

    def _is_healthy(self) -> bool:
        return self._can_serve and not self._rules.error

    def start(self, supervisor: Supervisor, synced: asyncio.Event) -> None:
        """Starts a task for each server. `synced` is set once a master has sent all Services."""
        supervisor.start("dns", lambda: self._run_dns(synced))
        supervisor.start("dns-flows", self._rules.delete_stale_dns_flows)
        if not netns.pod_network.is_rootless:
            supervisor.start("load-balancers", lambda: self._at_each_gateway(self._serve_load_balancers))

    async def _run_dns(self, synced: asyncio.Event) -> None:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(synced.wait(), _MASTERS_WAIT_S)
        await self._at_each_gateway(self._serve_dns)

    async def _at_each_gateway(self, serve: Callable[[], Coroutine[Any, Any, None]]) -> None:
        while True:
            moved = self._moved.wait()
            await (moved if self._gateway is None else first_of(moved, serve()))

    async def _serve_dns(self) -> None:
        from orchestra_agent.network.dns.server import DnsServer

        self._dns = self._dns or DnsServer(self._catalog, self._cluster)
        await self._dns.serve(*await self._dns_sockets(str(self._gateway)))

    async def _serve_load_balancers(self) -> None:
        await self._has_load_balancer.wait()
        from orchestra_agent.network.load_balancer.announcer import Announcer

        if self._announcer is None:
            self._announcer = Announcer(
                self._catalog,
                self._node,
                lambda: self._address.value,
                self._record,
                self._alarm,
                self._is_healthy,
            )
            self._announcer.set_can_serve(self._can_serve)
            self._announcer.set_pool(self._pool)
        await self._announcer.run()
