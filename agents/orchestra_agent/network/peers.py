"""Maintains the routes from this node to the pods of other nodes.

A node on the same network is reached directly, and any other through a VXLAN tunnel.
"""

import errno
from collections.abc import Iterable
from dataclasses import dataclass
from ipaddress import ip_network
from typing import Final, NamedTuple

from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.kernel.ip import Ip, Range
from orchestra_agent.kernel.rtnetlink import BLACKHOLE, LOCAL, OUR_PROTOCOL, Link, Route, Rtnetlink
from orchestra_agent.network import devices
from orchestra_agent.network.frontends import parsed
from orchestra_agent.network.layout import VXLAN_PORT, Layout, gateway_of, mac_of, tunnel_id

_ETHERNET_MTU: Final = 1500
# The outer IP, UDP and VXLAN headers and the inner Ethernet header, by the IP version between nodes.
_VXLAN_BYTES: Final = {4: 50, 6: 70}
# The kernel switches IPv6 off on a device whose MTU is smaller than this.
_IPV6_MTU_MIN: Final = 1280


@dataclass(frozen=True, slots=True)
class Paths:
    """The names of the other nodes, grouped by how their pods are reached."""

    direct: tuple[str, ...] = ()
    tunnelled: tuple[str, ...] = ()
    unreachable: tuple[str, ...] = ()
    # The MTU that new pods get.
    mtu: int = _ETHERNET_MTU
    # Why routes or the tunnel could not be set up; "" if they could.
    error: str = ""


class _Remote(NamedTuple):
    """A node that is reached through the tunnel."""

    address: Ip
    # The node's first range, from which its VNI and MAC address are derived.
    primary: Range
    # The ranges of the node that are routed through the tunnel.
    ranges: tuple[Range, ...]


class PeerRoutes:
    """Makes the kernel's routes equal to the wanted ones, and so also restores routes that others deleted.

    `always_vxlan` tunnels even to nodes on the same network. It is for networks that drop packets with pods'
    addresses, as those of many clouds do.
    """

    def __init__(self, *, always_vxlan: bool = False) -> None:
        self._always_vxlan = always_vxlan
        self._remotes: set[_Remote] = set()

    def sync(self, layout: Layout, nodes: Iterable[wire.NodeNetwork], *, serves_host: bool) -> Paths:
        """Sets the routes and the tunnel for these nodes, and returns how each node is reached.

        `serves_host` says that this node serves the machine's own connections to cluster IPs (see
        host_claim.py). The call blocks. Raises: OSError.
        """
        with Rtnetlink() as kernel:
            links, present = {link.number: link for link in kernel.links()}, kernel.routes()
            gateway, metric = kernel.link(layout.names.gateway).number, layout.names.metric
            wanted = _cluster_routes(layout, gateway, serves_host)
            direct, unreachable, remotes, mtus = [], [], {}, [_uplink_mtu(layout, links, present)]
            for node in nodes:
                address, ranges = parsed(node.address), _ranges_of(node, layout)
                if node.name == layout.node or not ranges:
                    continue
                way = kernel.route_to(address) if address is not None else None
                if way is not None and way.kind == LOCAL:
                    direct.append(node.name)
                    continue
                if address is None or way is None or way.link not in links or not _can_reach(layout, address):
                    unreachable.append(node.name)
                    continue
                link = links[way.link]
                is_near = way.via is None and link.is_ethernet and not (node.vxlan or self._always_vxlan)
                near = [each for each in ranges if is_near and each.version == address.version]
                wanted.update(Route(each, link.number, address, metric=metric) for each in near)
                if far := tuple(each for each in ranges if each not in near):
                    remotes[node.name] = _Remote(address, ranges[0], far)
                if near:
                    direct.append(node.name)
                mtus.append(link.mtu - (_VXLAN_BYTES[address.version] if far else 0))
            mtu, why = max(min(mtus), _IPV6_MTU_MIN if layout.family(6) else 0), ""
            try:
                wanted |= self._sync_tunnel(kernel, layout, set(remotes.values()), mtu)
            except OSError as error:
                why = f"VXLAN does not work here ({error.strerror or error})"
                unreachable, remotes = [*unreachable, *remotes], {}
            _replace_routes(kernel, present, wanted, gateway, metric)
        return Paths(tuple(direct), tuple(remotes), tuple(sorted(unreachable)), mtu, why)

    def _sync_tunnel(self, kernel: Rtnetlink, layout: Layout, remotes: set[_Remote], mtu: int) -> set[Route]:
        """Makes the tunnel lead to exactly these nodes, and returns the routes that should go into it."""
        if not remotes:
            kernel.delete_link(layout.names.tunnel)
            return set()
        link = self._open_tunnel(kernel, layout, mtu)
        for remote in self._remotes - remotes:
            mac = mac_of(gateway_of(remote.primary))
            kernel.delete_tunnel_peer(link, mac, remote.address, tunnel_id(remote.primary))
            for each in remote.ranges:
                kernel.delete_neighbour(link, gateway_of(each), mac)
        for remote in remotes - self._remotes:
            mac = mac_of(gateway_of(remote.primary))
            kernel.set_tunnel_peer(link, mac, remote.address, tunnel_id(remote.primary))
            for each in remote.ranges:
                kernel.set_neighbour(link, gateway_of(each), mac)
        self._remotes = remotes
        # With the gateway as their source, the answers to the host's packets take the tunnel too.
        sources = {family.version: family.gateway for family in layout.families}
        return {
            Route(each, link, gateway_of(each), sources[each.version], layout.names.metric)
            for remote in remotes
            for each in remote.ranges
        }

    def _open_tunnel(self, kernel: Rtnetlink, layout: Layout, mtu: int) -> int:
        name, primary = layout.names.tunnel, layout.families[0]
        # The alias is set last: a device that has it is complete, and sends from that address.
        alias = f"orchestra {layout.address} {primary.own}"
        try:
            link: Link | None = kernel.link(name)
        except OSError as error:
            if error.errno != errno.ENODEV:
                raise
            link = None
        if link is None or link.alias != alias:
            kernel.delete_link(name)
            self._remotes = set()
            kernel.add_vxlan(
                name, mac_of(primary.gateway), tunnel_id(primary.own), layout.address, VXLAN_PORT
            )
            link = kernel.link(name)
            devices.prepare_link(name, layout)
            # With several nodes on this machine, the way back may be another one's tunnel.
            devices.set_setting(f"ipv4/conf/{name}/rp_filter", 2)
            for family in layout.families:
                kernel.add_address(link.number, family.gateway)
        if (link.mtu, link.alias) != (mtu, alias):
            kernel.set_up(link.number, mtu=mtu, alias=alias)
        return link.number


def _can_reach(layout: Layout, address: Ip) -> bool:
    return address.version == layout.address.version and not layout.address.is_loopback


def _ranges_of(node: wire.NodeNetwork, layout: Layout) -> list[Range]:
    """Returns those ranges of a node that lie within the cluster's pod range.

    The others are ignored, so that a Node that somebody has edited cannot divert other traffic.
    """
    ranges = [ip_network(text, strict=False) for text in node.pod_cidrs]
    return [
        each
        for each in ranges
        for family in layout.families
        if each[0] in family.pods and each[-1] in family.pods and each.num_addresses > 1
    ]


def _cluster_routes(layout: Layout, gateway: int, serves_host: bool) -> set[Route]:
    metric, found = layout.names.metric, set()
    for family in layout.families:
        # No error goes back for a pod that has ended, so that its client's next SYN draws another endpoint.
        found.add(Route(family.pods, metric=metric, kind=BLACKHOLE))
        for each in (1, metric) if serves_host else (metric,):
            found.update(Route(to, gateway, None, family.gateway, each) for to in family.services)
    return found


def _uplink_mtu(layout: Layout, links: dict[int, Link], routes: list[Route]) -> int:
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
        if route.protocol == OUR_PROTOCOL and (route.metric == metric or route.link == gateway)
    }
    for route in wanted - ours:
        kernel.set_route(route)
    replaced = {(route.to, route.metric) for route in wanted}
    for route in ours:
        if (route.to, route.metric) not in replaced:
            kernel.delete_route(route)
