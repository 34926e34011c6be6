"""Writes the routes from this node to the pods of other nodes, and maintains the VXLAN tunnel device.

A node on the same Ethernet link is reached by a direct route, as with flannel's host-gw. Any other node is
reached through the tunnel. A node to which traffic must be encrypted is instead reached through the mesh's
WireGuard device, or not at all. If probes do not get through, a `RouteOverride` asks for the tunnel or a
lower MTU.

Several nodes may share a machine, so each node marks its routes with a metric of its own (for the exception,
see _HOST_ROUTE_METRIC).
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from ipaddress import ip_network
from typing import Final, NamedTuple

from orchestra.linux.ip import Ip, IpNetwork
from orchestra.linux.rtnetlink import (
    BLACKHOLE,
    LOCAL,
    MAIN_TABLE,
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
_VXLAN_OVERHEAD_BYTES: Final = {4: 50, 6: 70}
# The kernel turns IPv6 off on a device whose MTU is smaller than this.
_IPV6_MTU_MIN: Final = 1280
# If several nodes share a machine, each has routes to the Service CIDRs. One node (see `serves_host` in
# `PeerRoutes.sync`) also adds them with this metric, the lowest, so that the machine's programs use them.
_HOST_ROUTE_METRIC: Final = 1
# The value of rp_filter that accepts a packet if any device has a route back to its source.
_LOOSE_REVERSE_PATH_FILTER: Final = 2


class RouteOverride(NamedTuple):
    """A change to a route that probes have shown to be necessary. The default values change nothing."""

    # Whether the route uses the tunnel, although a direct route would be possible.
    use_tunnel: bool = False
    # The size of the largest packet that passes; 0 if that is the device's MTU.
    mtu: int = 0


# The overrides, by the pod CIDR that their route leads to.
RouteOverrides = Mapping[IpNetwork, RouteOverride]


class PeerPath(NamedTuple):
    """The network path to one pod CIDR of a node on another machine."""

    # The other node's name and its InternalIP.
    node: str
    address: Ip
    # That node's first pod CIDR, from which its VXLAN network identifier (VNI) and MAC address are derived.
    primary_cidr: IpNetwork
    # The pod CIDR that this path leads to. A dual-stack node has two paths.
    pod_cidr: IpNetwork
    # Whether a direct route is possible and allowed. An override may still choose the tunnel.
    can_route_directly: bool
    # The MTU of the tunnel device if the route uses it, and otherwise of the device that leads to `address`.
    mtu: int
    # Whether the path leads through the WireGuard device, and must never use a direct route or VXLAN.
    is_encrypted: bool = False


@dataclass(frozen=True, slots=True)
class RoutingState:
    """The result of a sync: how the pods of other nodes are reached."""

    # Whether any node is reached without the tunnel. Another node on this machine counts.
    uses_direct_routes: bool = False
    # Whether any node is reached through the tunnel.
    uses_tunnel: bool = False
    # Whether any node is reached through WireGuard.
    uses_wireguard: bool = False
    # The sorted names of the nodes to whose pods there is no route.
    unroutable_nodes: tuple[str, ...] = ()
    # The MTU that new pods get. It is small enough for the routes to all other nodes.
    mtu: int = _ETHERNET_MTU
    # Why the routes or the tunnel could not be set up; "" if they could.
    error: str = ""
    # All paths, by their pod CIDR, including those to unroutable nodes.
    paths: Mapping[IpNetwork, PeerPath] = field(default_factory=dict)
    # The overrides that this sync has applied.
    overrides: RouteOverrides = field(default_factory=dict)


class _PeerLookup(NamedTuple):
    """The result of looking up the addresses of all other nodes in the machine's routing table."""

    # The paths, each with the device that leads to its node's address, or None if that is unroutable.
    paths: list[tuple[PeerPath, Link | None]]
    unroutable_nodes: list[str]
    # Whether another node is on this machine. Its own agent adds the routes to its pods.
    has_local_peer: bool


class PeerRoutes:
    """Brings the kernel's routes and tunnel to the desired state, which also undoes other programs' changes.

    With `always_vxlan` it uses the tunnel even for nodes on the same link, without trying direct routes.
    """

    def __init__(self, *, always_vxlan: bool = False) -> None:
        self._always_vxlan = always_vxlan

    def sync(
        self,
        kernel: Rtnetlink,
        snapshot: KernelSnapshot,
        layout: NetworkLayout,
        nodes: Iterable[wire.NodeNetwork],
        overrides: RouteOverrides | None = None,
        *,
        serves_host: bool,
        encrypted: Collection[str] = (),
    ) -> RoutingState:
        """Sets the routes and the tunnel for these nodes, and returns how each node is reached.

        If `overrides` is None, they are recovered from the kernel's routes, so that they survive a restart of
        the agent. The call blocks. Raises: OSError.

        `serves_host` means that this node's nftables rules serve cluster IPs for the machine's programs that
        run outside of pods. If several nodes share a machine, it is true for one of them. `encrypted` has the
        names of the nodes to which traffic must be encrypted.
        """
        links = {link.ifindex: link for link in snapshot.links.values()}
        metric = layout.names.route_metric
        paths, unroutable, has_local_peer = self._look_up_peers(kernel, layout, links, nodes, encrypted)
        if overrides is None:
            overrides = _overrides_in_kernel(snapshot, layout, paths)
        gateway_link = kernel.link(layout.names.gateway_device).ifindex
        wanted = _cluster_routes(layout, gateway_link, serves_host)
        tunnelled = []
        # The usable MTU of each path that gets a route.
        path_mtus = []
        uses_direct_routes = has_local_peer
        # The MTU of the WireGuard device, once for each route through it.
        encrypted_mtus = []
        for path, link in paths:
            if link is None:
                continue
            override = overrides.get(path.pod_cidr, RouteOverride())
            if path.is_encrypted:
                # The machine's own packets get the gateway address as their source, as with VXLAN.
                source = next(
                    each.gateway for each in layout.families if each.version == path.pod_cidr.version
                )
                wanted.add(Route(path.pod_cidr, link.ifindex, source=source, metric=metric, mtu=override.mtu))
                encrypted_mtus.append(link.mtu)
            elif path.can_route_directly and not override.use_tunnel:
                wanted.add(Route(path.pod_cidr, link.ifindex, path.address, metric=metric, mtu=override.mtu))
                path_mtus.append(link.mtu)
                uses_direct_routes = True
            else:
                tunnelled.append(path)
                path_mtus.append(link.mtu - _VXLAN_OVERHEAD_BYTES[path.address.version])
        uses_ipv6 = layout.family(6) is not None
        mtu_min = _IPV6_MTU_MIN if uses_ipv6 else 0
        tunnel_mtu = max(min([_uplink_mtu(layout, links, snapshot.routes), *path_mtus]), mtu_min)
        tunnel_error = ""
        try:
            if path_mtus:
                # The tunnel device exists even if no route uses it, to receive the probes of other nodes.
                wanted |= _sync_tunnel(kernel, snapshot, layout, tunnelled, overrides, tunnel_mtu)
            else:
                kernel.delete_link(layout.names.tunnel_device)
        except OSError as error:
            if tunnelled:
                tunnel_error = f"VXLAN does not work here ({error.strerror or error})"
            unroutable += [path.node for path in tunnelled]
            tunnelled = []
        _replace_routes(kernel, snapshot.routes, wanted, gateway_link, metric)
        paths_by_cidr = {path.pod_cidr: path for path, _ in paths}
        paths_by_cidr |= {path.pod_cidr: path._replace(mtu=tunnel_mtu) for path in tunnelled}
        lowered_mtus = [override.mtu for override in overrides.values() if override.mtu]
        return RoutingState(
            uses_direct_routes=uses_direct_routes,
            uses_tunnel=bool(tunnelled),
            uses_wireguard=bool(encrypted_mtus),
            unroutable_nodes=tuple(sorted(set(unroutable))),
            mtu=max(min([tunnel_mtu, *encrypted_mtus, *lowered_mtus]), mtu_min),
            error=tunnel_error,
            paths=paths_by_cidr,
            overrides=overrides,
        )

    def _look_up_peers(
        self,
        kernel: Rtnetlink,
        layout: NetworkLayout,
        links: Mapping[int, Link],
        nodes: Iterable[wire.NodeNetwork],
        encrypted: Collection[str],
    ) -> _PeerLookup:
        mesh_link = next((each for each in links.values() if each.name == layout.names.mesh_device), None)
        if mesh_link is not None and not mesh_link.is_up:
            mesh_link = None
        paths = []
        unroutable = []
        has_local_peer = False
        for node in nodes:
            address = address_of(node)
            pod_cidrs = _pod_cidrs_of(node, layout)
            if node.name == layout.node or not pod_cidrs:
                continue
            if address is None:
                unroutable.append(node.name)
                continue
            if node.name in encrypted:
                # Without the device, the blackhole route of the cluster's CIDR drops the packets.
                if mesh_link is None:
                    unroutable.append(node.name)
                mtu = mesh_link.mtu if mesh_link is not None else _IPV6_MTU_MIN
                for pod_cidr in pod_cidrs:
                    path = PeerPath(node.name, address, pod_cidrs[0], pod_cidr, False, mtu, is_encrypted=True)
                    paths.append((path, mesh_link))
                continue
            # The lookup is that of `ip route get`. LOCAL means that the address belongs to this machine.
            hop = kernel.next_hop(address)
            if hop is not None and hop.kind == LOCAL:
                has_local_peer = True
                continue
            link = None
            allows_direct = False
            if hop is not None and hop.link in links and _can_reach(layout, address):
                link = links[hop.link]
                # `node.vxlan` means that the other node must be reached by VXLAN even if no router lies in
                # between.
                allows_direct = hop.is_direct and link.is_ethernet and not (node.vxlan or self._always_vxlan)
            else:
                unroutable.append(node.name)
            # An unroutable node is still probed. Its MTU is unknown, so a small one is assumed.
            mtu = link.mtu if link is not None else _IPV6_MTU_MIN
            for pod_cidr in pod_cidrs:
                # The node's address is the router of a direct route, so it must be in the same IP family.
                can_route_directly = allows_direct and pod_cidr.version == address.version
                path = PeerPath(node.name, address, pod_cidrs[0], pod_cidr, can_route_directly, mtu)
                paths.append((path, link))
        return _PeerLookup(paths, unroutable, has_local_peer)


def _overrides_in_kernel(
    snapshot: KernelSnapshot, layout: NetworkLayout, paths: Iterable[tuple[PeerPath, Link | None]]
) -> RouteOverrides:
    """Returns the overrides that this node's routes in the kernel have now."""
    routes = {route.to: route for route in snapshot.routes if route.metric == layout.names.route_metric}
    tunnel = snapshot.links.get(layout.names.tunnel_device)
    overrides = {}
    for path, _ in paths:
        if (route := routes.get(path.pod_cidr)) is not None:
            is_tunnelled = tunnel is not None and route.link == tunnel.ifindex
            overrides[path.pod_cidr] = RouteOverride(path.can_route_directly and is_tunnelled, route.mtu)
    return {cidr: override for cidr, override in overrides.items() if override != RouteOverride()}


def _sync_tunnel(
    kernel: Rtnetlink,
    snapshot: KernelSnapshot,
    layout: NetworkLayout,
    paths: list[PeerPath],
    overrides: RouteOverrides,
    mtu: int,
) -> set[Route]:
    """Configures the tunnel device for exactly these paths, and returns the routes that they need."""
    link, was_unchanged = _ensure_tunnel_device(kernel, snapshot, layout, mtu)
    wanted = set()
    for path in paths:
        # The route leads to the other node's gateway address. A neighbour entry resolves that to a MAC
        # address, and a forwarding database entry sends the frames for this MAC address to the node.
        mac = mac_of(gateway_of(path.primary_cidr))
        forwarding_entry = Neighbour(link, ip=path.address, mac=mac, vni=vni_of(path.primary_cidr))
        wanted.add(forwarding_entry)
        wanted.add(Neighbour(link, ip=gateway_of(path.pod_cidr), mac=mac))
    # Changing the device may have flushed its entries, so the snapshot would be out of date.
    neighbours = snapshot.neighbours if was_unchanged else kernel.neighbours()
    present = {each for each in neighbours if each.link == link}
    for neighbour in present - wanted:
        kernel.delete_neighbour(neighbour)
    for neighbour in wanted - present:
        kernel.set_neighbour(neighbour)
    # The machine's own packets get the gateway address as their source, so that replies use the tunnel too.
    sources = {family.version: family.gateway for family in layout.families}
    return {
        Route(
            path.pod_cidr,
            link,
            via=gateway_of(path.pod_cidr),
            source=sources[path.pod_cidr.version],
            metric=layout.names.route_metric,
            mtu=overrides.get(path.pod_cidr, RouteOverride()).mtu,
        )
        for path in paths
    }


def _ensure_tunnel_device(
    kernel: Rtnetlink, snapshot: KernelSnapshot, layout: NetworkLayout, mtu: int
) -> tuple[int, bool]:
    """Creates or repairs the VXLAN device. Returns its ifindex, and whether it needed no change."""
    name = layout.names.tunnel_device
    primary = layout.families[0]
    # The source address and the VNI of a VXLAN device cannot be changed. They follow from the node's address
    # and pod CIDR, which are therefore stored in the device's alias. If it differs, the device is recreated.
    alias = f"orchestra {layout.address} {primary.node_cidr}"
    mac = mac_of(primary.gateway)
    link = snapshot.links.get(name)
    if link is None or link.alias != alias:
        kernel.delete_link(name)
        # A rootless agent's tunnel is behind slirp4netns, which opens a socket for each UDP source port. So
        # that tunnel uses a single port.
        source = netns.pod_network.tunnel_source
        vni = vni_of(primary.node_cidr)
        kernel.add_vxlan(
            name, mac, vni, source or layout.address, VXLAN_PORT, fixed_source_port=source is not None
        )
        link = kernel.link(name)
        kernel.set_alias(link.ifindex, alias)
    elif snapshot.is_up_with_gateway_addresses(link, layout) and (link.mtu, link.mac) == (mtu, mac):
        return link.ifindex, True
    # Bringing the device up fails if another program has its UDP port. Do that before adding addresses: each
    # change causes a netlink notification and so another sync, and failing syncs would repeat forever.
    mac_if_changed = mac if link.mac != mac else b""
    kernel.set_up(link.ifindex, mtu=mtu, mac=mac_if_changed)
    devices.set_ipv6_sysctls(name, layout)
    # With several nodes on this machine, the route back to a packet's source may use another node's tunnel.
    devices.set_sysctl(f"ipv4/conf/{name}/rp_filter", _LOOSE_REVERSE_PATH_FILTER)
    for family in layout.families:
        kernel.add_address(link.ifindex, family.gateway)
    return link.ifindex, False


def _can_reach(layout: NetworkLayout, address: Ip) -> bool:
    """Returns whether this node's address can exchange packets with an address on another machine."""
    return address.version == layout.address.version and not layout.address.is_loopback


def address_of(node: wire.NodeNetwork) -> Ip | None:
    """Returns a node's address, or None if it has none."""
    return _parse_node_address(node.address)


# Each sync reads the addresses of all nodes, and the cache of `parse_ip` is too small for a large cluster.
_parse_node_address: Final = lru_cache(maxsize=16_384)(parse_ip)


@lru_cache(maxsize=16_384)
def _parse_cidr(text: str) -> IpNetwork:
    """Parses a CIDR. The cache also saves memory, because all users of a CIDR share one object."""
    return ip_network(text, strict=False)


def _pod_cidrs_of(node: wire.NodeNetwork, layout: NetworkLayout) -> list[IpNetwork]:
    """Returns the pod CIDRs of a node that lie within the cluster's pod CIDR.

    Any other is ignored, so that an edited Node object cannot divert unrelated traffic.
    """
    return [
        cidr
        for cidr in map(_parse_cidr, node.pod_cidrs)
        for family in layout.families
        if cidr.network_address in family.cluster_cidr
        and family.cluster_cidr.prefixlen <= cidr.prefixlen < cidr.max_prefixlen
    ]


def _cluster_routes(layout: NetworkLayout, gateway_link: int, serves_host: bool) -> set[Route]:
    """Returns the routes for the cluster's whole pod CIDR and for its Service CIDRs."""
    own_metric = layout.names.route_metric
    service_metrics = (_HOST_ROUTE_METRIC, own_metric) if serves_host else (own_metric,)
    routes = set()
    for family in layout.families:
        # A packet to a pod that has ended is dropped without an ICMP error. Its client then retransmits its
        # SYN, and the nftables rules for its Service pick another endpoint.
        routes.add(Route(family.cluster_cidr, metric=own_metric, kind=BLACKHOLE))
        # The machine's own programs need a route to a cluster IP before nftables can translate it.
        for cidr in family.service_cidrs:
            for metric in service_metrics:
                routes.add(Route(cidr, gateway_link, source=family.gateway, metric=metric))
    return routes


def _uplink_mtu(layout: NetworkLayout, links: dict[int, Link], routes: list[Route]) -> int:
    """Returns the MTU of the device that has the node's address.

    If that address is on loopback, it returns the MTU of the device with the default route.
    """
    to_node_address = [route for route in routes if route.kind == LOCAL and layout.address in route.to]
    defaults = [route for route in routes if not route.to.prefixlen]
    candidates = (links[route.link] for route in (*to_node_address, *defaults) if route.link in links)
    return next((link.mtu for link in candidates if link.name != "lo"), _ETHERNET_MTU)


def _replace_routes(
    kernel: Rtnetlink, present: list[Route], wanted: set[Route], gateway_link: int, metric: int
) -> None:
    """Adds the `wanted` routes that are missing, and deletes this node's other routes."""
    # A route is this node's if it has its metric, or uses its gateway device (see _HOST_ROUTE_METRIC).
    own_routes = {
        # In IPv6, the kernel lists a blackhole route with the loopback device.
        route._replace(link=0) if route.kind == BLACKHOLE else route
        for route in present
        if (route.protocol, route.table) == (ORCHESTRA_PROTOCOL, MAIN_TABLE)
        and (route.metric == metric or route.link == gateway_link)
    }
    for route in wanted - own_routes:
        kernel.set_route(route)
    # Setting a route has replaced any old route with the same destination and metric.
    replaced = {(route.to, route.metric) for route in wanted}
    for route in own_routes:
        if (route.to, route.metric) not in replaced:
            kernel.delete_route(route)
