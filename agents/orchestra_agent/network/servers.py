"""Runs the agent's DNS server and LoadBalancer announcer, on nodes that have a pod network.

The DNS server listens at the pods' gateway address. The code of each server is imported only on nodes that
need it.
"""

import asyncio
import socket
from collections.abc import Awaitable, Callable, Collection, Mapping
from ipaddress import IPv4Network
from typing import TYPE_CHECKING, Final, Protocol

from orchestra.aio.waiting import first_of, wait_until_set
from orchestra.linux.ip import Ip
from orchestra.objects.network.dns_service import DNS_SERVICE
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.network.dns.proxy_link import ProxyLink
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter.kernel_services import DNS_SERVER, KernelServices
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey
from orchestra_agent.network.services.frontends import NatFrontend, NatTarget, dns_frontends
from orchestra_agent.runtime.local import LocalRuntime
from orchestra_agent.runtime.spawner.server import dns_sockets

if TYPE_CHECKING:
    from orchestra_agent.network.dns.responder import ComposeView
    from orchestra_agent.network.dns.server import DnsServer, QueryObserver

# After the agent starts, DNS queries wait up to this long for the leader to send the Services. Until then the
# agent knows only the Services that it saved to disk, and might wrongly answer NXDOMAIN for a newer one. The
# wait is shorter than glibc's DNS timeout of 5 s.
_INITIAL_SYNC_WAIT_SECONDS: Final = 3.0


class AddressAnnouncer(Protocol):
    """Attracts the traffic for the addresses of LoadBalancer Services to this node."""

    def set_can_serve(self, can_serve: bool) -> None: ...
    def set_nodes(self, nodes: Mapping[str, wire.NodeNetwork]) -> None: ...
    def set_pool(self, pool: str | None) -> None: ...
    async def run(self) -> None: ...


class NetworkServers:
    """Runs the DNS server and the LoadBalancer announcer while the node has a pod network."""

    def __init__(
        self,
        runtime: LocalRuntime,
        catalog: ServiceCatalog,
        rules: KernelServices,
        docker_pods: Mapping[str, list[str]],
    ) -> None:
        # For the DNS server: the namespaces that each pod with Docker options searches, by its address.
        self._docker_pods = docker_pods
        self._runtime = runtime
        self._catalog = catalog
        self._rules = rules
        # The last values for the announcer's setters, kept for when it is created.
        self._can_serve = True
        self._nodes: Mapping[str, wire.NodeNetwork] = {}
        self._load_balancer_pool: str | None = None
        # The gateway address of the primary IP family; None while the node has no pod network.
        self._gateway: Ip | None = None
        # This event is set, and replaced by a new one, whenever `_gateway` changes.
        self._gateway_changed = asyncio.Event()
        # The cluster's CIDRs and DNS domain.
        self._cluster = wire.ClusterNetwork()
        self._dns: DnsServer | None = None
        self._dns_observer: QueryObserver | None = None
        # The port on which the DNS server listens, by protocol number.
        self._dns_ports: dict[int, int] = {}
        # Only for a rootless agent: the file descriptors of the DNS sockets, by their bound address.
        self._rootless_dns_sockets: dict[str, list[int]] = {}
        # On the VPN gateway: the IPv4 range of its clients.
        self._vpn_cidr: IPv4Network | None = None
        self.proxy_link = ProxyLink()
        # Called at the first query of a Compose pod.
        self.load_compose_view: Callable[[], ComposeView] | None = None
        self._announcer: AddressAnnouncer | None = None
        self._has_load_balancer = asyncio.Event()
        catalog.subscribe(self._service_changed)

    def _service_changed(self, key: ServiceKey) -> None:
        service = self._catalog.service(key)
        if service is not None and service.spec.type == "LoadBalancer":
            self._has_load_balancer.set()
        if key == DNS_SERVICE and self._dns_ports:
            # The cluster IP of kube-dns may have changed.
            self._update_dns_frontends()

    async def configure(self, layout: NetworkLayout | None, cluster: wire.ClusterNetwork) -> None:
        """Moves the servers to the gateway address in `layout`, or stops them if the layout is None.

        The machine must already have that address. Raises: OSError.
        """
        if self._dns is not None and cluster != self._cluster:
            self._dns.set_network(cluster)
        self._cluster = cluster
        if layout is not None:
            self._load_balancer_pool = layout.load_balancer_pool
            if self._announcer is not None:
                self._announcer.set_pool(self._load_balancer_pool)
        gateway = layout.families[0].gateway if layout is not None else None
        if gateway == self._gateway:
            return
        if gateway is not None:
            await self._forward_dns_port(gateway)
        self._gateway = gateway
        self._gateway_changed.set()
        self._gateway_changed = asyncio.Event()

    async def _forward_dns_port(self, gateway: Ip) -> None:
        """Adds rules that forward port 53 of the gateway, and of kube-dns, to the DNS server's sockets.

        The sockets are not bound to port 53, so that a resolver such as Pi-hole can listen on 0.0.0.0:53.
        """
        ports: dict[int, int] = {}
        sockets = await self._dns_sockets(str(gateway))
        for protocol, sock in zip((socket.IPPROTO_UDP, socket.IPPROTO_TCP), sockets, strict=True):
            with sock:
                ports[protocol] = sock.getsockname()[1]
        self._dns_ports = ports
        self._update_dns_frontends()

    def _update_dns_frontends(self) -> None:
        """Makes the nftables rules call `_dns_frontends` again."""
        self._rules.set_extra_frontends(name=DNS_SERVER, provider=self._dns_frontends)

    async def _dns_sockets(self, host: str) -> tuple[socket.socket, socket.socket]:
        """Returns duplicates of the DNS server's UDP and TCP sockets. The originals stay open.

        Normally the spawner holds them open. So queries are queued in the sockets, and not lost, while the
        agent restarts.
        """
        if not netns.pod_network.is_rootless:
            return await self._runtime.dns_sockets(host)
        # An agent that is not root has its pod network in a separate network namespace. The spawner is not in
        # that namespace, so the agent holds the sockets itself.
        bind_in_namespace = netns.in_pod_network(dns_sockets.bind)
        udp, tcp = bind_in_namespace(self._rootless_dns_sockets, host)
        return socket.socket(fileno=udp), socket.socket(fileno=tcp)

    def _dns_frontends(self, layout: NetworkLayout) -> dict[NatFrontend, NatTarget]:
        """Returns the addresses and ports that the nftables rules translate to the DNS server."""
        vpn_addresses = {}
        if self._vpn_cidr is not None:
            from orchestra.objects.network import vpn

            version = layout.families[0].version
            address = vpn.gateway_address(self._vpn_cidr, version)
            vpn_addresses[address] = (vpn.client_range(self._vpn_cidr, version),)
        return dns_frontends(layout, self._dns_ports, self._catalog.service(DNS_SERVICE), vpn_addresses)

    def serve_vpn_dns(self, cidr: IPv4Network | None) -> None:
        """Makes the DNS server answer the VPN's clients, which have this IPv4 range. None stops that."""
        if cidr != self._vpn_cidr:
            self._vpn_cidr = cidr
            if self._dns_ports:
                self._update_dns_frontends()

    def observe_dns(self, observer: "QueryObserver | None") -> None:
        """Sets the function that counts the DNS server's queries for its metrics. None stops the counting."""
        self._dns_observer = observer
        if self._dns is not None:
            self._dns.observer = observer

    def cached_dns_replies(self) -> Collection[bytes]:
        """Returns the replies in the DNS server's cache, each without its message id."""
        return () if self._dns is None else self._dns.replies.by_query.values()

    def set_nodes(self, nodes: Mapping[str, wire.NodeNetwork]) -> None:
        """Tells the announcer the cluster's nodes, by name."""
        self._nodes = nodes
        if self._announcer is not None:
            self._announcer.set_nodes(nodes)

    def set_can_serve(self, can_serve: bool) -> None:
        """Sets whether this node can forward packets to pods. If not, it leaves announcing to other nodes."""
        self._can_serve = can_serve
        if self._announcer is not None:
            self._announcer.set_can_serve(can_serve)

    def is_healthy(self) -> bool:
        """Whether the Services' healthCheckNodePorts, which the announcer serves, may report success."""
        return self._can_serve and not self._rules.error

    async def run_announcer(self, create: Callable[[], AddressAnnouncer]) -> None:
        """Runs the announcer. `create` is called when the node first sees a LoadBalancer Service."""
        await self._run_with_gateway(lambda: self._serve_load_balancers(create))

    async def run_dns(self, synced: asyncio.Event) -> None:
        """Serves DNS. `synced` is set once the leader has sent all Services."""
        await wait_until_set(synced, _INITIAL_SYNC_WAIT_SECONDS)
        await self._run_with_gateway(self._serve_dns)

    async def _run_with_gateway(self, serve: Callable[[], Awaitable[None]]) -> None:
        """Runs `serve` while the node has a gateway address, and restarts it when that address changes."""
        while True:
            gateway_changed = self._gateway_changed.wait()
            if self._gateway is None:
                await gateway_changed
            else:
                await first_of(gateway_changed, serve())

    async def _serve_dns(self) -> None:
        from orchestra_agent.network.dns.server import DnsServer

        if self._dns is None:
            self._dns = DnsServer(
                self._catalog,
                self._cluster,
                docker_pods=self._docker_pods,
                proxy_link=self.proxy_link,
                load_compose_view=self.load_compose_view,
            )
            self._dns.observer = self._dns_observer
        await self._dns.serve(*await self._dns_sockets(str(self._gateway)))

    async def _serve_load_balancers(self, create: Callable[[], AddressAnnouncer]) -> None:
        await self._has_load_balancer.wait()
        if self._announcer is None:
            self._announcer = create()
            self._announcer.set_can_serve(self._can_serve)
            self._announcer.set_pool(self._load_balancer_pool)
            self._announcer.set_nodes(self._nodes)
        await self._announcer.run()
