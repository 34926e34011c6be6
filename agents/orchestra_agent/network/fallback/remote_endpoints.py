"""Lets a node that has no routes to pod addresses reach the pods of other nodes, through their node ports.

A cluster may mix nodes with and without a pod network. On a node without one, the userspace proxy and the
ingress proxy replace an endpoint in another node's pod CIDR by the Service's node port at that node. That
replacement is called a *detour*.
"""

from collections.abc import Callable, Iterable
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network

from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.network.services.endpoints import Address


class NodePortDetours:
    """Maps pod addresses that this node cannot reach to the addresses of the nodes that have them.

    `nodes` are all nodes that have pod CIDRs, and `own_name` is this node's name. `reaches` takes a node's
    address, and returns whether that node's pods can be reached directly.
    """

    def __init__(
        self,
        nodes: Iterable[wire.NodeNetwork] = (),
        own_name: str = "",
        *,
        reaches: Callable[[str], bool] = lambda node: False,
    ) -> None:
        # The unreachable pod CIDRs, each with the address of its node, which is "" if that is unknown.
        self._node_by_cidr: dict[IPv4Network | IPv6Network, str] = {}
        self._node_addresses: set[str] = set()
        for node in nodes:
            self._node_addresses.add(node.address)
            if node.name != own_name and not reaches(node.address):
                self._node_by_cidr |= dict.fromkeys(map(ip_network, node.pod_cidrs), node.address)
        # The distinct (IP version, prefix length) pairs. An address is looked up once for each.
        self._prefix_lengths = {(network.version, network.prefixlen) for network in self._node_by_cidr}

    def node_of(self, host: str) -> str | None:
        """Returns the address of the node whose pod CIDR contains `host`, or None if no detour is needed."""
        # The cluster's pod CIDR may overlap the machines' network, so a node's address can look like a pod's.
        if host in self._node_addresses:
            return None
        try:
            ip = ip_address(host)
        except ValueError:
            # An EndpointSlice of the type FQDN has names.
            return None
        candidates = (
            ip_network((ip, length), strict=False)
            for version, length in self._prefix_lengths
            if version == ip.version
        )
        return next((self._node_by_cidr[cidr] for cidr in candidates if cidr in self._node_by_cidr), None)

    def reachable(self, endpoints: Iterable[Address], node_port: int) -> frozenset[Address]:
        """Replaces each endpoint in an unreachable pod CIDR by the node port at the endpoint's node.

        If `node_port` is 0, such endpoints are left out.
        """
        reachable = set()
        for endpoint in endpoints:
            node = self.node_of(endpoint.host)
            if node is None:
                reachable.add(endpoint)
            elif node and node_port:
                reachable.add(Address(node, node_port))
        return frozenset(reachable)
