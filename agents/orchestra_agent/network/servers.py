"""Tells the DNS server and the LoadBalancer announcer in netd about the node's pod network.

The DNS server listens at the pods' gateway address.
"""

import asyncio
import os
import socket
from collections.abc import Callable, Mapping
from ipaddress import IPv4Network
from typing import TYPE_CHECKING, NamedTuple

from orchestra.objects.network.dns_service import DNS_SERVICE
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.network.dns.proxy_link import ProxyLink
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netd.client import Netd
from orchestra_agent.network.netfilter.kernel_services import DNS_SERVER, KernelServices
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey
from orchestra_agent.network.services.frontends import NatFrontend, NatTarget, dns_frontends
from orchestra_agent.runtime.local import LocalRuntime
from orchestra_agent.runtime.spawner.linux.descriptors import close_all
from orchestra_agent.runtime.spawner.server import dns_sockets

if TYPE_CHECKING:
    from orchestra_agent.network.netd.dns_part import DnsPart


class ForwardingState(NamedTuple):
    """What decides whether the node attracts the traffic of LoadBalancer Services."""

    layout: NetworkLayout
    nodes: Mapping[str, wire.NodeNetwork]
    # Whether the node can forward packets to pods, and whether its rules for Services are current too.
    can_serve: bool
    is_healthy: bool


class NetworkServers:
    """`docker_pods` is as in `DnsServer`. Call `netd.changed` after changing it."""

    def __init__(
        self,
        netd: Netd,
        runtime: LocalRuntime,
        catalog: ServiceCatalog,
        rules: KernelServices,
        docker_pods: Mapping[str, list[str]],
    ) -> None:
        self.netd = netd
        self._docker_pods = docker_pods
        self._runtime = runtime
        self._catalog = catalog
        self._rules = rules
        self._can_serve = True
        self._nodes: Mapping[str, wire.NodeNetwork] = {}
        # None while the node has no pod network.
        self._layout: NetworkLayout | None = None
        self._dns: DnsPart = netd.settings("dns")
        # The DNS server's UDP and TCP socket. It is empty without a pod network.
        self._dns_sockets: tuple[socket.socket, ...] = ()
        # On the VPN gateway: the IPv4 range of its clients.
        self._vpn_cidr: IPv4Network | None = None
        self.proxy_link = netd.targets["proxy-link"] = ProxyLink()
        self._has_load_balancer = asyncio.Event()
        self._forwarding_changed = asyncio.Event()
        catalog.subscribe(self._service_changed)
        netd.on_flush.append(self._send_docker_pods)

    def _send_docker_pods(self) -> None:
        if self._dns_sockets:
            self._dns.set_docker_pods(dict(self._docker_pods))

    def _service_changed(self, key: ServiceKey) -> None:
        service = self._catalog.service(key)
        if service is not None and service.spec.type == "LoadBalancer":
            self._has_load_balancer.set()
        if key == DNS_SERVICE and self._dns_sockets:
            # The cluster IP of kube-dns may have changed.
            self._update_dns_frontends()

    async def configure(self, layout: NetworkLayout | None, cluster: wire.ClusterNetwork) -> None:
        """Moves the servers to the gateway address in `layout`, or stops them if the layout is None.

        The machine must already have that address. Raises: OSError.
        """
        if layout is not None:
            self._dns.set_network(wire.ClusterNetwork.FromString(cluster.SerializeToString()))
        gateway = _gateway_of(layout)
        if gateway != _gateway_of(self._layout):
            self._use_dns_sockets(await self._open_dns_sockets(gateway) if gateway else ())
        self._layout = layout
        self._forwarding_changed.set()

    def _use_dns_sockets(self, sockets: tuple[socket.socket, ...]) -> None:
        """Adds rules that forward port 53 of the gateway, and of kube-dns, to the DNS server's sockets.

        The sockets are not bound to port 53, so that a resolver such as Pi-hole can listen on 0.0.0.0:53.
        """
        self.close()
        self._dns_sockets = sockets
        self._dns.set_sockets(*sockets)
        for each in sockets:
            self.netd.start_on_traffic(each)
        if sockets:
            self._update_dns_frontends()

    def close(self) -> None:
        """Closes the agent's copies of the sockets."""
        for each in self._dns_sockets:
            self.netd.close_socket(each)
        self._dns_sockets = ()

    def _update_dns_frontends(self) -> None:
        """Makes the nftables rules call `_dns_frontends` again."""
        self._rules.set_extra_frontends(name=DNS_SERVER, provider=self._dns_frontends)

    async def _open_dns_sockets(self, host: str) -> tuple[socket.socket, socket.socket]:
        if not netns.pod_network.is_rootless:
            return await self._runtime.dns_sockets(host)
        offered = netns.in_pod_network(dns_sockets.bind)(host)
        try:
            return await self._runtime.dns_sockets(f"{host} {os.fstat(netns.pod_network.fd).st_ino}", offered)
        finally:
            close_all(offered)

    def _dns_frontends(self, layout: NetworkLayout) -> dict[NatFrontend, NatTarget]:
        """Returns the addresses and ports that the nftables rules translate to the DNS server."""
        vpn_addresses = {}
        if self._vpn_cidr is not None:
            from orchestra.objects.network import vpn

            version = layout.families[0].version
            address = vpn.gateway_address(self._vpn_cidr, version)
            vpn_addresses[address] = (vpn.client_range(self._vpn_cidr, version),)
        protocols = (socket.IPPROTO_UDP, socket.IPPROTO_TCP)
        ports = {
            protocol: each.getsockname()[1]
            for protocol, each in zip(protocols, self._dns_sockets, strict=False)
        }
        return dns_frontends(layout, ports, self._catalog.service(DNS_SERVICE), vpn_addresses)

    def serve_vpn_dns(self, cidr: IPv4Network | None) -> None:
        """Makes the DNS server answer the VPN's clients, which have this IPv4 range. None stops that."""
        if cidr != self._vpn_cidr:
            self._vpn_cidr = cidr
            if self._dns_sockets:
                self._update_dns_frontends()

    def set_nodes(self, nodes: Mapping[str, wire.NodeNetwork]) -> None:
        """Tells the announcer the cluster's nodes, by name."""
        self._nodes = nodes
        self._forwarding_changed.set()

    def set_can_serve(self, can_serve: bool) -> None:
        """Sets whether this node can forward packets to pods. Also call it when the rules fail or recover."""
        self._can_serve = can_serve
        self._forwarding_changed.set()

    async def run_announcer(self, create: Callable[[], Callable[[ForwardingState | None], None]]) -> None:
        """Keeps the announcer informed. `create` is called with the first LoadBalancer Service."""
        await self._has_load_balancer.wait()
        update = create()
        while True:
            self._forwarding_changed.clear()
            layout = self._layout
            is_healthy = self._can_serve and not self._rules.error
            update(
                None if layout is None else ForwardingState(layout, self._nodes, self._can_serve, is_healthy)
            )
            await self._forwarding_changed.wait()


def _gateway_of(layout: NetworkLayout | None) -> str:
    return "" if layout is None else str(layout.families[0].gateway)
