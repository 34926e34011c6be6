"""Routes the mesh's range and other machines' own addresses into the WireGuard device.

The routes to pods are in `routing/peers.py`. The addresses of machines need policy routing, because
WireGuard's own packets go to the same addresses, and must not enter the tunnel. The rules, in their order:

1. A packet that this node relays returns into the device, even if its destination is on this LAN. The
   destination accepts it only from there.
2. Packets for pods and Services use the main table, which another VPN's default route would hide.
3. The remaining rules are skipped for WireGuard's packets, packets with another VPN's mark, and packets
   that the machine forwards as an exit node or for Docker.
4. MESH_ONLY_TABLE has the mesh's range and the private addresses at other sites.
5. SSH, the connections to the masters and other VPNs' ports skip the remaining rule. They are encrypted
   anyway, and this way they reach a public address even while the mesh is down.
6. BYPASSABLE_TABLE has the addresses that are also reachable without the mesh.

The rules come before those of other VPNs, and leave all other packets to them. So WireGuard's own packets
pass through a VPN that has the machine's default route, like those of any program.

Behind each route is an `unreachable` route, so that no packet leaves in plaintext if the device disappears.
"""

import socket
from collections.abc import Collection, Iterator
from ipaddress import ip_network
from typing import Final

from orchestra.linux.ip import Ip, IpNetwork
from orchestra.linux.routing_rules import Mark, Rule, general_priorities, set_rules
from orchestra.linux.rtnetlink import MAIN_TABLE, ORCHESTRA_PROTOCOL, UNREACHABLE, Route, Rtnetlink, family_of
from orchestra.objects.network.sites import MESH_PORT
from orchestra_agent.features.mesh import other_vpns
from orchestra_agent.features.mesh.members import MeshPlan
from orchestra_agent.network.addressing.layout import (
    BYPASSABLE_TABLE,
    MESH_ONLY_TABLE,
    MESH_RULE_PRIORITIES,
    MESH_TABLES,
    RELAY_TABLE,
    VPN_RULE_PRIORITIES,
    KernelNames,
)

SSH_PORT: Final = 22
# The bit in the mark of a packet that only passes through this machine, on its way to another member. The
# marks of Tailscale, wg-quick, kube-proxy and the CNI plugins do not have it.
TRANSIT_MARK: Final = 0x80
# The rules lie in a block of priorities that begins at a multiple of its size. So when they move, the old and
# the new rules do not mix. The default is just before the main table (32766).
_BLOCK_SIZE: Final = 10
_DEFAULT_PRIORITY: Final = 32690


def sync_routes(
    names: KernelNames, plan: MeshPlan, link: int, vpn_ports: Collection[int], *, has_ipv6: bool
) -> None:
    """Writes the routes and rules of a plan. Blocks. Raises: OSError.

    `link` is the ifindex of the WireGuard device, or 0 if there is none. `vpn_ports` are the source ports of
    the machine's other VPNs.
    """
    # The kernel rejects IPv6 routes if IPv6 is turned off.
    wanted = {route for route in wanted_routes(names, plan, link) if has_ipv6 or route.to.version == 4}
    with Rtnetlink() as kernel:
        present = [
            # In IPv6, the kernel lists an unreachable route with the loopback device.
            route._replace(link=0) if route.kind == UNREACHABLE else route
            for route in kernel.routes()
            if route.protocol == ORCHESTRA_PROTOCOL and route.table in MESH_TABLES
        ]
        own = {route for route in present if route.metric in (names.route_metric, names.fallback_metric)}
        for route in wanted - own:
            kernel.set_route(route)
        # Setting a route has replaced any old route with the same destination, table and metric.
        replaced = {(route.to, route.table, route.metric) for route in wanted}
        for route in own:
            if (route.to, route.table, route.metric) not in replaced:
                kernel.delete_route(route)
        rules = wanted_rules(names, plan, vpn_ports, first_priority(general_priorities(kernel)))
        usable = [rule for rule in rules if has_ipv6 or rule.family == socket.AF_INET]
        set_rules(kernel, MESH_RULE_PRIORITIES, usable)


def wanted_routes(names: KernelNames, plan: MeshPlan, link: int) -> Iterator[Route]:
    """Yields the routes of all tables."""

    def routes(to: IpNetwork, table: int, source: Ip) -> Iterator[Route]:
        yield Route(to, metric=names.fallback_metric, kind=UNREACHABLE, table=table)
        if link:
            same_family = source if source.version == to.version else None
            yield Route(to, link, source=same_family, metric=names.route_metric, table=table)

    # With the mesh address as the source, replies return through the mesh whatever their port is, and also
    # after this machine's own address has changed.
    yield from routes(plan.cidr, MESH_ONLY_TABLE, plan.address)
    for ip in plan.private_addresses:
        yield from routes(ip_network(ip), MESH_ONLY_TABLE, plan.address)
    for ip in plan.public_addresses:
        yield from routes(ip_network(ip), BYPASSABLE_TABLE, plan.address)
    # On a LAN, servers such as NFS may admit clients by their addresses, so the source stays the same.
    lan_source = plan.address if plan.uses_mesh_address else plan.local_address
    for ip in plan.same_site_addresses:
        yield from routes(ip_network(ip), BYPASSABLE_TABLE, lan_source)
    # Without the device, there is nothing to relay.
    if link:
        for network in plan.peer_networks:
            yield Route(network, link, metric=names.route_metric, table=RELAY_TABLE)


def first_priority(taken: Collection[int]) -> int:
    """Returns the priority of the first rule, given those of the other programs' rules that it must precede.

    No fixed number would do, because wg-quick puts its rules before all that exist.
    """
    # There is no room before the earliest priorities, such as the 0 of the machine's own addresses.
    earliest = min(
        (each for each in taken if each >= 2 * _BLOCK_SIZE), default=_DEFAULT_PRIORITY + _BLOCK_SIZE
    )
    first = min((earliest // _BLOCK_SIZE - 1) * _BLOCK_SIZE, _DEFAULT_PRIORITY)
    return first - _BLOCK_SIZE if first in VPN_RULE_PRIORITIES else first


def wanted_rules(names: KernelNames, plan: MeshPlan, vpn_ports: Collection[int], first: int) -> list[Rule]:
    """Returns the rules, in an order in which adding them one by one never diverts an exempt packet."""
    addresses = (plan.address, *plan.private_addresses, *plan.public_addresses, *plan.same_site_addresses)
    cluster = (*plan.cluster_cidrs, *plan.service_cidrs)
    relayed, pods, exempt, mesh_only, encrypted_anyway, bypassable, end = range(first, first + 7)
    transit = Mark(TRANSIT_MARK, TRANSIT_MARK)
    rules = []
    for family in sorted({family_of(each) for each in (*addresses, *cluster, *plan.peer_networks)}):
        skip = Rule(family, exempt, goto=end)
        udp = skip._replace(ip_protocol=socket.IPPROTO_UDP, input_device="lo")
        rules += [
            Rule(family, end),
            Rule(family, relayed, RELAY_TABLE, input_device=names.mesh_device, mark=transit),
            *(Rule(family, pods, MAIN_TABLE, to=each) for each in cluster if family_of(each) == family),
            udp._replace(source_port=MESH_PORT),
            udp._replace(destination_port=MESH_PORT),
            *(skip._replace(mark=mark, input_device="lo") for mark in other_vpns.MARKS),
            skip._replace(mark=transit),
        ]
        tcp = Rule(family, encrypted_anyway, goto=end, ip_protocol=socket.IPPROTO_TCP)
        for port in dict.fromkeys((SSH_PORT, *plan.control_ports)):
            # A pod's reply from such a port still needs the tunnel, because it has the pod's address.
            rules += [tcp._replace(destination_port=port), tcp._replace(source_port=port, input_device="lo")]
        vpn = udp._replace(priority=encrypted_anyway)
        rules += [vpn._replace(source_port=port) for port in vpn_ports]
        rules += [vpn._replace(destination_port=port) for port in other_vpns.DESTINATION_PORTS]
        rules += [Rule(family, mesh_only, MESH_ONLY_TABLE), Rule(family, bypassable, BYPASSABLE_TABLE)]
    return rules
