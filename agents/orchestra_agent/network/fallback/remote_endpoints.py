"""Lets a node without routes to pod addresses reach the pods of other nodes, through node ports. Pure."""

from collections.abc import Callable, Iterable
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network

from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.network.services.endpoints import Address


class Detours:
    """Knows which other node each pod address belongs to, and sends connections to that node instead.

    `nodes` are all nodes that have ranges, and `own` is this node's name. `reaches` takes a node's
    address, and says whether its pods need no detour.
    """

    def __init__(
        self,
        nodes: Iterable[wire.NodeNetwork] = (),
        own: str = "",
        *,
        reaches: Callable[[str], bool] = lambda node: False,
    ) -> None:
        self._owners: dict[IPv4Network | IPv6Network, str] = {}
        self._nodes: set[str] = set()
        for node in nodes:
            self._nodes.add(node.address)
            if node.name != own and not reaches(node.address):
                self._owners |= dict.fromkeys(map(ip_network, node.pod_cidrs), node.address)
        self._sizes = {(network.version, network.prefixlen) for network in self._owners}

    def node_of(self, host: str) -> str | None:
        """Returns the address of the other node whose range has `host`, or None if no detour is needed."""
        # A node's own address may lie in a range: that is one reason to have no pod network.
        if host in self._nodes:
            return None
        try:
            ip = ip_address(host)
        except ValueError:
            # An EndpointSlice of the type FQDN has names.
            return None
        ranges = (
            ip_network((ip, size), strict=False) for version, size in self._sizes if version == ip.version
        )
        return next((self._owners[each] for each in ranges if each in self._owners), None)

    def reachable(self, endpoints: Iterable[Address], node_port: int) -> frozenset[Address]:
        """Replaces each endpoint in another node's range by the node port of that node.

        If `node_port` is 0, such endpoints are left out.
        """
        found = set()
        for endpoint in endpoints:
            node = self.node_of(endpoint.host)
            if node is None:
                found.add(endpoint)
            elif node and node_port:
                found.add(Address(node, node_port))
        return frozenset(found)
