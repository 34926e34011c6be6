"""Maintains the routes from this node to the pods of other nodes.

A node on the same network is reached directly, and any other through a VXLAN tunnel. The checks in
`paths` correct that choice where packets do not get through.
"""

from collections.abc import Iterable, Mapping
from dataclasses import field
from functools import lru_cache
from ipaddress import ip_network
from typing import Final, NamedTuple

from orchestra.base.records import dataclass
from orchestra.linux.ip import Ip, IpNetwork
from orchestra.linux.rtnetlink import (
    BLACKHOLE,
    LOCAL,
    ORCHESTRA_PROTOCOL,
    Link,
    Neighbour,
    Route,
    Rtnetlink,
)
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.network import devices
from orchestra_agent.network.addressing.layout import VXLAN_PORT, NetworkLayout, gateway_of, mac_of, vni_of
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.routing.device_repair import KernelSnapshot
from orchestra_agent.network.services.frontends import parse_ip

_ETHERNET_MTU: Final = 1500
# The outer IP, UDP and VXLAN headers and the inner Ethernet header, by the IP version between nodes.
_VXLAN_BYTES: Final = {4: 50, 6: 70}
# The kernel switches IPv6 off on a device whose MTU is smaller than this.
_IPV6_MTU_MIN: Final = 1280


class RouteOverride(NamedTuple):
    """What trying a path has shown to be necessary."""

    # Whether it takes the tunnel although plain routes could lead there.
    tunnel: bool = False
    # The size of the largest packet that passes; 0 if that is the devices' MTU.
    mtu: int = 0


# The ways that are not the usual one, by the range that they lead to.
RouteOverrides = Mapping[IpNetwork, RouteOverride]


class PeerPath(NamedTuple):
    """The way to one range of a node on another machine."""

    node: str
    address: Ip
    # The node's first range, from which its VNI and MAC address are derived.
    primary: IpNetwork
    to: IpNetwork
    # Whether plain routes could lead there.
    is_near: bool
    # The MTU of the device that its packets take.
    mtu: int


@dataclass(frozen=True, slots=True)
class RoutingState:
    """How the pods of other nodes are reached."""

    # Whether plain routes lead to some nodes, and whether the tunnel does.
    direct: bool = False
    tunnelled: bool = False
    # The names of the nodes to which no route leads.
    unreachable: tuple[str, ...] = ()
    # The MTU that new pods get.
    mtu: int = _ETHERNET_MTU
    # Why routes or the tunnel could not be set up; "" if they could.
    error: str = ""
    each: Mapping[IpNetwork, PeerPath] = field(default_factory=dict)
    ways: RouteOverrides = field(default_factory=dict)


class _Survey(NamedTuple):
    """What the machine's routing table says about the other nodes."""

    # The paths, each with the device that leads to its node, or None if none does.
    paths: list[tuple[PeerPath, Link | None]]
    unreachable: list[str]
    # Whether one of the nodes is on this machine.
    has_siblings: bool


class PeerRoutes:
    """Makes the kernel's routes and tunnel equal to the wanted ones, which also undoes others' changes.

    `always_vxlan` tunnels even to nodes on the same network, without trying plain routes first.
    """

    def __init__(self, *, always_vxlan: bool = False) -> None:
        self._always_vxlan = always_vxlan

    def sync(
        self,
        kernel: Rtnetlink,
        found: KernelSnapshot,
        layout: NetworkLayout,
        nodes: Iterable[wire.NodeNetwork],
        ways: RouteOverrides | None = None,
        *,
        serves_host: bool,
    ) -> RoutingState:
        """Sets the routes and the tunnel for these nodes, and returns how each node is reached.

        Without `ways` it keeps those of the previous agent. `serves_host` says that this node serves the
        machine's own connections to cluster IPs (see host_route_owner.py). The call blocks.
        Raises: OSError.
        """
        links = {link.ifindex: link for link in found.links.values()}
        metric = layout.names.route_metric
        paths, unreachable, has_siblings = self._survey(kernel, layout, links, nodes)
        ways = _ways_in(found, layout, paths) if ways is None else ways
        gateway = kernel.link(layout.names.gateway_device).ifindex
        wanted = _cluster_routes(layout, gateway, serves_host)
        far = []
        mtus = []
        for path, link in paths:
            way = ways.get(path.to, RouteOverride())
            if link is not None and path.is_near and not way.tunnel:
                wanted.add(Route(path.to, link.ifindex, path.address, metric=metric, mtu=way.mtu))
                mtus.append(link.mtu)
            elif link is not None:
                far.append(path)
                mtus.append(link.mtu - _VXLAN_BYTES[path.address.version])
        least = _IPV6_MTU_MIN if layout.family(6) else 0
        mtu = max(min([_uplink_mtu(layout, links, found.routes), *mtus]), least)
        why = ""
        direct = has_siblings or len(far) < len(mtus)
        try:
            # The tunnel is open even if no route takes it, so that other nodes can try it.
            wanted |= _sync_tunnel(kernel, found, layout, far if mtus else None, ways, mtu)
        except OSError as error:
            why = f"VXLAN does not work here ({error.strerror or error})" if far else ""
            unreachable, far = [*unreachable, *(path.node for path in far)], []
        _replace_routes(kernel, found.routes, wanted, gateway, metric)
        each = {path.to: path for path, _ in paths} | {path.to: path._replace(mtu=mtu) for path in far}
        mtu = max(min([mtu, *(way.mtu for way in ways.values() if way.mtu)]), least)
        return RoutingState(direct, bool(far), tuple(sorted(set(unreachable))), mtu, why, each, ways)

    def _survey(
        self,
        kernel: Rtnetlink,
        layout: NetworkLayout,
        links: Mapping[int, Link],
        nodes: Iterable[wire.NodeNetwork],
    ) -> _Survey:
        paths = []
        unreachable = []
        has_siblings = False
        for node in nodes:
            address = address_of(node)
            ranges = _ranges_of(node, layout)
            if node.name == layout.node or not ranges:
                continue
            route = kernel.next_hop(address) if address is not None else None
            if route is not None and route.kind == LOCAL:
                has_siblings = True
                continue
            link = None
            is_near = False
            if route and address and route.link in links and _can_reach(layout, address):
                link = links[route.link]
                is_near = route.is_direct and link.is_ethernet and not (node.vxlan or self._always_vxlan)
            else:
                unreachable.append(node.name)
            mtu = link.mtu if link is not None else _IPV6_MTU_MIN
            if address is not None:
                paths += [
                    (
                        PeerPath(
                            node.name, address, ranges[0], to, is_near and to.version == address.version, mtu
                        ),
                        link,
                    )
                    for to in ranges
                ]
        return _Survey(paths, unreachable, has_siblings)


def _ways_in(
    found: KernelSnapshot, layout: NetworkLayout, paths: Iterable[tuple[PeerPath, Link | None]]
) -> RouteOverrides:
    """Returns the ways that the kernel's routes take."""
    routes = {route.to: route for route in found.routes if route.metric == layout.names.route_metric}
    tunnel = found.links.get(layout.names.tunnel_device)
    ways = {
        path.to: RouteOverride(
            path.is_near and tunnel is not None and route.link == tunnel.ifindex, route.mtu
        )
        for path, _ in paths
        if (route := routes.get(path.to)) is not None
    }
    return {to: way for to, way in ways.items() if way != RouteOverride()}


def _sync_tunnel(
    kernel: Rtnetlink,
    found: KernelSnapshot,
    layout: NetworkLayout,
    paths: list[PeerPath] | None,
    ways: RouteOverrides,
    mtu: int,
) -> set[Route]:
    """Makes the tunnel serve exactly these paths, and returns their routes. None removes the tunnel."""
    if paths is None:
        kernel.delete_link(layout.names.tunnel_device)
        return set()
    link, is_untouched = _open_tunnel(kernel, found, layout, mtu)
    wanted = set()
    for path in paths:
        mac = mac_of(gateway_of(path.primary))
        wanted.add(Neighbour(link, path.address, mac, vni_of(path.primary)))
        wanted.add(Neighbour(link, gateway_of(path.to), mac))
    present = {
        each for each in (found.neighbours if is_untouched else kernel.neighbours()) if each.link == link
    }
    for neighbour in present - wanted:
        kernel.delete_neighbour(neighbour)
    for neighbour in wanted - present:
        kernel.set_neighbour(neighbour)
    # With the gateway as their source, the answers to the host's packets take the tunnel too.
    sources = {family.version: family.gateway for family in layout.families}
    metric = layout.names.route_metric
    return {
        Route(to, link, gateway_of(to), sources[to.version], metric, mtu=ways.get(to, RouteOverride()).mtu)
        for to in (path.to for path in paths)
    }


def _open_tunnel(
    kernel: Rtnetlink, found: KernelSnapshot, layout: NetworkLayout, mtu: int
) -> tuple[int, bool]:
    """Returns the number of the tunnel's device, and whether it was as it should be."""
    name = layout.names.tunnel_device
    primary = layout.families[0]
    # The alias says from which address the device sends, which cannot be changed.
    alias = f"orchestra {layout.address} {primary.node_cidr}"
    mac = mac_of(primary.gateway)
    link = found.links.get(name)
    if link is None or link.alias != alias:
        kernel.delete_link(name)
        # slirp4netns would open a socket for each source port.
        source = netns.pod_network.tunnel_source
        vni = vni_of(primary.node_cidr)
        kernel.add_vxlan(
            name, mac, vni, source or layout.address, VXLAN_PORT, fixed_source_port=source is not None
        )
        link = kernel.link(name)
        kernel.set_alias(link.ifindex, alias)
    elif found.is_whole(link, layout) and (link.mtu, link.mac) == (mtu, mac):
        return link.ifindex, True
    # This comes first because it may fail: another program may have the port. What follows causes
    # notifications, and so the next attempt.
    kernel.set_up(link.ifindex, mtu=mtu, mac=mac if link.mac != mac else b"")
    devices.set_ipv6_sysctls(name, layout)
    # With several nodes on this machine, the way back may be another one's tunnel.
    devices.set_sysctl(f"ipv4/conf/{name}/rp_filter", 2)
    for family in layout.families:
        kernel.add_address(link.ifindex, family.gateway)
    return link.ifindex, False


def _can_reach(layout: NetworkLayout, address: Ip) -> bool:
    return address.version == layout.address.version and not layout.address.is_loopback


def address_of(node: wire.NodeNetwork) -> Ip | None:
    """Returns a node's address, or None if it has none."""
    return _address(node.address)


# The cache of `parse_ip` is too small for the nodes of a large cluster, all of which each sync reads.
_address: Final = lru_cache(maxsize=16_384)(parse_ip)


@lru_cache(maxsize=16_384)
def _range(text: str) -> IpNetwork:
    """Parses a range once, so that all who keep it share one object."""
    return ip_network(text, strict=False)


def _ranges_of(node: wire.NodeNetwork, layout: NetworkLayout) -> list[IpNetwork]:
    """Returns those ranges of a node that lie within the cluster's pod range.

    The others are ignored, so that a Node that somebody has edited cannot divert other traffic.
    """
    return [
        each
        for each in map(_range, node.pod_cidrs)
        for family in layout.families
        if each.network_address in family.cluster_cidr
        and family.cluster_cidr.prefixlen <= each.prefixlen < each.max_prefixlen
    ]


def _cluster_routes(layout: NetworkLayout, gateway: int, serves_host: bool) -> set[Route]:
    metric = layout.names.route_metric
    found = set()
    for family in layout.families:
        # No error goes back for a pod that has ended, so that its client's next SYN draws another endpoint.
        found.add(Route(family.cluster_cidr, metric=metric, kind=BLACKHOLE))
        for each in (1, metric) if serves_host else (metric,):
            found.update(Route(to, gateway, None, family.gateway, each) for to in family.service_cidrs)
    return found


def _uplink_mtu(layout: NetworkLayout, links: dict[int, Link], routes: list[Route]) -> int:
    """Returns the MTU of the device that has the node's address.

    For a node on loopback, it is the MTU of the device with the default route.
    """
    own = [route for route in routes if route.kind == LOCAL and layout.address in route.to]
    defaults = [route for route in routes if not route.to.prefixlen]
    found = (links[route.link] for route in (*own, *defaults) if route.link in links)
    return next((link.mtu for link in found if link.name != "lo"), _ETHERNET_MTU)


def _replace_routes(
    kernel: Rtnetlink, present: list[Route], wanted: set[Route], gateway: int, metric: int
) -> None:
    ours = {
        # IPv6 lists a blackhole with the loopback device.
        route._replace(link=0) if route.kind == BLACKHOLE else route
        for route in present
        if route.protocol == ORCHESTRA_PROTOCOL and (route.metric == metric or route.link == gateway)
    }
    for route in wanted - ours:
        kernel.set_route(route)
    replaced = {(route.to, route.metric) for route in wanted}
    for route in ours:
        if (route.to, route.metric) not in replaced:
            kernel.delete_route(route)
