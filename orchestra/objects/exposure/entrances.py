"""Recognizes the endpoints that lead to an ingress proxy.

A proxy tells a stranger by the connection's source address. A Service or another proxy that forwards to it
replaces that address with a node's. So whatever forwards to such an endpoint must refuse or mark strangers.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import lru_cache
from ipaddress import IPv6Address, ip_address
from typing import Final, NamedTuple

from orchestra.objects.exposure.defaults import leads_to_proxy
from orchestra.objects.network.published_ports import publishes_ports
from orchestra.objects.network.ranges import Network
from orchestra.pb import core, discovery

# The Node annotation with the TCP ports of the node's proxy and its machine's addresses, separated by commas.
PROXY_SOCKETS: Final = "orchestra.dev/proxy-sockets"
PROXY_SOCKET_WORDS_MAX: Final = 256
# The host of a socket that is at the addresses of all nodes.
_ANY_NODE: Final = ""
# Where a proxy may listen that has not reported its ports.
_USUAL_PORTS: Final = (80, 443)
_NODE_PORTS: Final = range(30000, 32768)

Socket = tuple[str, int]


def proxy_socket_words(node: core.Node) -> list[str]:
    """Returns the valid words of PROXY_SOCKETS. A node can edit its own Node."""
    words = node.metadata.annotations.get(PROXY_SOCKETS, "").split(",")[:PROXY_SOCKET_WORDS_MAX]
    return [word for word in words if _is_port(word) or _plain_address(word)]


def _is_port(word: str) -> bool:
    return word.isascii() and word.isdecimal() and len(word) <= 5


@lru_cache(maxsize=4096)
def _plain_address(host: str) -> str:
    """Returns an IP address in its usual form, "localhost" for the machine's own, or "" for another text."""
    with suppress(ValueError):
        ip = ip_address(ip_address(host).packed)
        ip = ip.ipv4_mapped or ip if isinstance(ip, IPv6Address) else ip
        return "localhost" if ip.is_loopback or ip.is_unspecified else str(ip)
    return ""


def relaying_sockets(service: core.Service) -> frozenset[Socket]:
    """Returns the published ports and outer addresses of a Service that may lead to a proxy."""
    spec = service.spec
    if spec.selector and not leads_to_proxy(service):
        return frozenset()
    addresses = [*spec.externalIPs, *(it.ip for it in service.status.loadBalancer.ingress)]
    hosts = {
        *filter(None, map(_plain_address, addresses)),
        *([_ANY_NODE] if publishes_ports(service) else ()),
    }
    return frozenset((host, port.port) for host in hosts for port in spec.ports if port.protocol != "UDP")


class ProxyEntrances(NamedTuple):
    # All known addresses of the nodes.
    node_hosts: frozenset[str] = frozenset()
    # Where the proxies listen.
    listening: frozenset[Socket] = frozenset()
    # The `relaying_sockets` of all Services.
    relaying: frozenset[Socket] = frozenset()
    # The ranges of cluster IPs, any of which may belong to such a Service.
    service_networks: tuple[Network, ...] = ()

    @classmethod
    def of_nodes(
        cls, nodes: Iterable[Iterable[str]], service_networks: Iterable[Network]
    ) -> "ProxyEntrances":
        """Each node is given as its addresses and its `proxy_socket_words`."""
        node_hosts = {"localhost"}
        listening: set[Socket] = set()
        for words in map(list, nodes):
            hosts = set(filter(None, map(_plain_address, words)))
            node_hosts |= hosts
            ports = [int(word) for word in words if _is_port(word)]
            listening.update((host, port) for host in (*hosts, "localhost") for port in ports)
        return cls(frozenset(node_hosts), frozenset(listening), service_networks=tuple(service_networks))

    def includes(self, host: str, port: int, *, is_pod: bool) -> bool:
        """Whether a TCP endpoint may lead to a proxy. `is_pod` says that a selector has chosen it."""
        address = _plain_address(host)
        if (address, port) in self.listening:
            return True
        if is_pod:
            return False
        if (address, port) in self.relaying:
            return True
        if address not in ("", "localhost") and any(
            ip_address(address) in it for it in self.service_networks
        ):
            return True
        # A DNS name may resolve to a node.
        return (not address or address in self.node_hosts) and (
            port in _USUAL_PORTS
            or port in _NODE_PORTS
            or (_ANY_NODE, port) in self.relaying
            or (not address and ("localhost", port) in self.listening)
        )

    def addresses_at(self, port: int) -> list[str]:
        """Returns the IPv4 addresses at which a port may lead to a proxy, except loopback and cluster IPs."""
        hosts = self.node_hosts.union(host for host, _ in self.relaying) - {_ANY_NODE, "localhost"}
        return sorted(host for host in hosts if ":" not in host and self.includes(host, port, is_pod=False))

    def are_behind(self, service: core.Service, slices: Iterable[discovery.EndpointSlice]) -> bool:
        """Whether any endpoint of a Service may lead to a proxy."""
        return any(self.includes(*each, is_pod=bool(service.spec.selector)) for each in _endpoints(slices))


def _endpoints(slices: Iterable[discovery.EndpointSlice]) -> Iterator[Socket]:
    for each in slices:
        ports = [port.port for port in each.ports if port.protocol in ("", "TCP")]
        yield from ((host, port) for it in each.endpoints for host in it.addresses for port in ports)
