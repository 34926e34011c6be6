"""Finds the network interface on which a LoadBalancer address must be announced with ARP or NDP.

That is the Ethernet interface (*link*) whose directly connected network contains the address.
"""

from dataclasses import dataclass
from ipaddress import ip_address
from typing import Self

from orchestra.linux import rtnetlink
from orchestra.linux.ip import Ip, IpNetwork
from orchestra.linux.rtnetlink import Link


@dataclass(frozen=True, slots=True)
class Interfaces:
    """A snapshot of the Ethernet networks that the machine is on."""

    # Each network with its interface, in the kernel's order of preference: longest prefix, then lowest
    # metric.
    networks: tuple[tuple[IpNetwork, Link], ...] = ()
    # The machine's own addresses in these networks.
    own: frozenset[Ip] = frozenset()

    @classmethod
    def read(cls) -> Self:
        """Reads the current state from the kernel. Raises: OSError."""
        with rtnetlink.Rtnetlink() as kernel:
            links = {link.ifindex: link for link in kernel.links() if link.is_ethernet}
            routes = [route for route in kernel.routes() if not route.to.is_link_local]
        # The route of a directly connected network has no gateway. Default routes do not count, and neither
        # do the agents' own routes.
        networks = tuple(
            (route.to, links[route.link])
            for route in sorted(routes, key=lambda route: (-route.to.prefixlen, route.metric))
            if (route.kind, route.table, route.via) == (rtnetlink.UNICAST, rtnetlink.MAIN_TABLE, None)
            if route.link in links and route.to.prefixlen and route.protocol != rtnetlink.ORCHESTRA_PROTOCOL
        )
        # The kernel has a route of the type `local` for each of the machine's own addresses.
        local = (route.to.network_address for route in routes if route.kind == rtnetlink.LOCAL)
        return cls(networks, frozenset(ip for ip in local if any(ip in network for network, _ in networks)))

    def link_for(self, address: bytes) -> Link | str:
        """Returns the interface for an IP address of 4 or 16 bytes, or else why there is none."""
        ip = ip_address(address)
        if ip in self.own:
            return "it is the machine's own address. Take it out of --load-balancer-pool"
        for network, link in self.networks:
            if ip in network:
                return link
        names = ", ".join(str(network) for network, _ in self.networks[:8]) or "none"
        return f"it is in none of the machine's Ethernet networks ({names}). Check --load-balancer-pool"
