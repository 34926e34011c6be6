"""Routes the mesh's range and other machines' own addresses into the WireGuard device.

The routes to pods are in `routing/peers.py`. The addresses of machines need policy routing, because
WireGuard's own packets go to the same addresses, and must not enter the tunnel. The rules, in their order:

1. WireGuard's packets, and those for pods, skip the remaining rules.
2. The first table has the mesh's range and the private addresses at other sites.
3. SSH and the connections to the masters skip the remaining rule. They are encrypted anyway, and this way a
   node reaches a master with a public address even while UDP is blocked.
4. The second table has the addresses that are also reachable without the mesh.

Behind each route is an `unreachable` route, so that no packet leaves in plaintext if the device disappears.
"""

import socket
from collections.abc import Iterator
from ipaddress import ip_network
from typing import Final

from orchestra.linux.ip import Ip, IpNetwork
from orchestra.linux.routing_rules import Rule, set_rules
from orchestra.linux.rtnetlink import ORCHESTRA_PROTOCOL, UNREACHABLE, Route, Rtnetlink, family_of
from orchestra.objects.network.sites import MESH_PORT
from orchestra_agent.network.addressing.layout import (
    BYPASSABLE_TABLE,
    MESH_ONLY_TABLE,
    MESH_RULE_PRIORITIES,
    KernelNames,
)
from orchestra_agent.network.mesh.members import MeshPlan

SSH_PORT: Final = 22


def sync_routes(names: KernelNames, plan: MeshPlan, link: int) -> None:
    """Writes the routes and rules of a plan. Blocks. Raises: OSError.

    `link` is the ifindex of the WireGuard device, or 0 if there is none.
    """
    wanted = set(wanted_routes(names, plan, link))
    with Rtnetlink() as kernel:
        present = [
            # In IPv6, the kernel lists an unreachable route with the loopback device.
            route._replace(link=0) if route.kind == UNREACHABLE else route
            for route in kernel.routes()
            if route.protocol == ORCHESTRA_PROTOCOL and route.table in (MESH_ONLY_TABLE, BYPASSABLE_TABLE)
        ]
        own = {route for route in present if route.metric in (names.route_metric, names.fallback_metric)}
        for route in wanted - own:
            kernel.set_route(route)
        # Setting a route has replaced any old route with the same destination, table and metric.
        replaced = {(route.to, route.table, route.metric) for route in wanted}
        for route in own:
            if (route.to, route.table, route.metric) not in replaced:
                kernel.delete_route(route)
        set_rules(kernel, MESH_RULE_PRIORITIES, wanted_rules(plan))


def wanted_routes(names: KernelNames, plan: MeshPlan, link: int) -> Iterator[Route]:
    """Yields the routes of both tables."""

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


def wanted_rules(plan: MeshPlan) -> list[Rule]:
    """Returns the rules, in an order in which adding them one by one never diverts an exempt packet."""
    addresses = (plan.address, *plan.private_addresses, *plan.public_addresses, *plan.same_site_addresses)
    wireguard, mesh_only, control, bypassable, end = MESH_RULE_PRIORITIES
    rules = []
    for family in sorted(set(map(family_of, addresses))):
        udp = Rule(family, wireguard, goto=end, ip_protocol=socket.IPPROTO_UDP, input_device="lo")
        tcp = Rule(family, control, goto=end, ip_protocol=socket.IPPROTO_TCP)
        # Most packets are for pods. Their routes are in the main table, and skipping the rules saves time.
        pod_cidrs = (each for each in plan.cluster_cidrs if family_of(each) == family)
        rules += [
            Rule(family, end),
            *(Rule(family, wireguard, goto=end, to=each) for each in pod_cidrs),
            udp._replace(source_port=MESH_PORT),
            udp._replace(destination_port=MESH_PORT),
        ]
        for port in dict.fromkeys((SSH_PORT, *plan.control_ports)):
            # A pod's reply from such a port still needs the tunnel, because it has the pod's address.
            rules += [tcp._replace(destination_port=port), tcp._replace(source_port=port, input_device="lo")]
        rules += [Rule(family, mesh_only, MESH_ONLY_TABLE), Rule(family, bypassable, BYPASSABLE_TABLE)]
    return rules
