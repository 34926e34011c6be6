"""Connects to a Service as the node's own clients do."""

import asyncio
import random
import socket
from collections.abc import Iterable
from typing import Final

from orchestra.features.chaos.model.probes import tcp_ports
from orchestra.pb import core
from orchestra.pb.faults_v1_pb2 import ProbeTarget
from orchestra_agent.network.fallback.switch import Fallback
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.node_network import NodeNetwork
from orchestra_agent.network.services.endpoints import Address, endpoints_of
from orchestra_agent.network.services.frontends import parse_ip
from orchestra_agent.network.userspace_proxy.proxy import NodePortProxy

# With this option, a bound socket gets its port when it connects, so ports are shared among destinations.
_IP_BIND_ADDRESS_NO_PORT: Final = 24


class ServiceDialer:
    """Looks a Service up again for each connection."""

    def __init__(self, node: str, network: NodeNetwork, fallback: Fallback, proxy: NodePortProxy) -> None:
        self._node = node
        self._network = network
        self._fallback = fallback
        self._proxy = proxy

    async def connect(self, target: ProbeTarget) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Opens a TCP connection to a target. Raises: OSError."""
        service = self._network.catalog.service((target.namespace, target.service))
        port = None if service is None else tcp_ports(service).get(target.port)
        # A Service that has become an ExternalName may keep its ports, but has no address.
        if service is None or port is None or not service.spec.clusterIP:
            raise OSError("no such Service port")
        address = self._address_of(service, port, is_http=bool(target.path))
        sock = self._socket_towards(address.host, is_cluster_ip=address.host == service.spec.clusterIP)
        try:
            await asyncio.get_running_loop().sock_connect(sock, (address.host, address.port))
        except BaseException:
            sock.close()
            raise
        return await asyncio.open_connection(sock=sock)

    def _address_of(self, service: core.Service, port: core.ServicePort, *, is_http: bool) -> Address:
        catalog = self._network.catalog
        key = (service.metadata.namespace, service.metadata.name)
        if service.spec.clusterIP == "None":
            return _any_of(endpoints_of(port, catalog.slices(key), self._node, offline=catalog.offline))
        if self._network.pods.layout is not None:
            return Address(service.spec.clusterIP, port.port)
        place = next((each for each, served in self._fallback.proxy_ports(service) if served == port), None)
        if place is None:
            raise OSError("not served on this node")
        # The userspace proxy accepts a connection even if no endpoint does, which would prove nothing. But
        # only a connection through it wakes a sleeping workload, and keeps it awake.
        endpoints = self._proxy.endpoints_at(place)
        if is_http or endpoints is None or catalog.scales_to_zero(key):
            return Address(place.host, place.port)
        return _any_of(endpoints)

    def _socket_towards(self, host: str, *, is_cluster_ip: bool) -> socket.socket:
        ip = parse_ip(host)
        layout = self._network.pods.layout
        family = layout.family(ip.version) if layout is not None and ip is not None else None
        if family is None or not (is_cluster_ip or ip in family.cluster_cidr):
            return netns.socket_towards(host, socket.SOCK_STREAM)
        domain = socket.AF_INET if family.version == 4 else socket.AF_INET6
        sock = netns.pod_network_socket(domain, socket.SOCK_STREAM | socket.SOCK_NONBLOCK, 0)
        try:
            # Where nodes share a machine, the source address selects this node's rules.
            sock.setsockopt(socket.IPPROTO_IP, _IP_BIND_ADDRESS_NO_PORT, 1)
            sock.bind((str(family.gateway), 0))
        except OSError:
            sock.close()
            raise
        return sock


def _any_of(endpoints: Iterable[Address]) -> Address:
    if choices := list(endpoints):
        return random.choice(choices)
    raise OSError("no ready endpoints")
