"""Tells a VPN over which the cluster runs from one that merely carries all of the machine's traffic.

The second kind is a *full tunnel*: wg-quick with AllowedIPs 0.0.0.0/0, a Tailscale exit node, or OpenVPN's
redirect-gateway. It says nothing about where the machine is, so the node's address and uplink look past it.
The functions block.
"""

from collections.abc import Iterable
from ipaddress import IPv4Address, IPv6Address, ip_network
from typing import Final

from orchestra.linux.ip import Ip, IpNetwork
from orchestra.linux.rtnetlink import MAIN_TABLE, ORCHESTRA_PROTOCOL, UNICAST, Link, Route, Rtnetlink
from orchestra.objects.network.sites import is_private

# By IP version: an address for documentation, which only a default route leads to. Nothing is sent to it.
OUTSIDE: Final[dict[int, Ip]] = {4: IPv4Address("192.0.2.255"), 6: IPv6Address("2001:db8:ffff::1")}
# The values of `Link.kind` that VPNs have. "tun" includes TAP devices.
_TUNNEL_KINDS: Final = ("wireguard", "amneziawg", "tun", "ovpn", "ovpn-dco", "xfrm", "vti", "vti6")
# A route with a shorter prefix leads to no particular network, like OpenVPN's 0.0.0.0/1.
_PREFIX_MIN: Final = 8
# As in `network/addressing/layout.py`, which is in a higher layer.
_MESH_DEVICE_PREFIX: Final = "orchw"


def _is_tunnel(link: Link) -> bool:
    return link.kind in _TUNNEL_KINDS


def full_tunnel(kernel: Rtnetlink, version: int) -> int:
    """Returns the ifindex of the VPN that leads to the internet in an IP version, or 0. Raises: OSError."""
    hop = kernel.next_hop(OUTSIDE[version])
    return hop.link if hop is not None and hop.link and _is_tunnel(kernel.link(hop.link)) else 0


def physical_route(kernel: Rtnetlink, version: int) -> Route | None:
    """Returns the route that leads to the internet without a VPN, or None. Raises: OSError.

    A VPN that has replaced the default route has left a route to its own server through the same router.
    """
    routes = (each for each in _physical_routes(kernel, version) if each.via or not each.to.prefixlen)
    return min(routes, key=lambda each: (each.to.prefixlen > 0, each.metric), default=None)


def _physical_routes(kernel: Rtnetlink, version: int) -> list[Route]:
    links = {each.ifindex for each in kernel.links() if not _is_tunnel(each)}
    return [
        each
        for each in kernel.routes()
        if (each.to.version, each.table, each.kind) == (version, MAIN_TABLE, UNICAST)
        and each.link in links
        and each.protocol != ORCHESTRA_PROTOCOL
    ]


def device_past_tunnel(source: Ip, master: Ip, registered: str) -> str | None:
    """Returns the device that would lead to a master without a full tunnel, or "" if there is none.

    Returns None if `source`, which the kernel has chosen for that master, is right for the node: it is not a
    VPN's, or the cluster runs over that VPN. `registered` is the machine's own address in the mesh, or "".
    """
    if source.is_loopback:
        return None
    try:
        with Rtnetlink() as kernel:
            return _device_past_tunnel(kernel, source, master, registered)
    except OSError:
        # Some sandboxes have no netlink, and a device may vanish at any time.
        return None


def _device_past_tunnel(kernel: Rtnetlink, source: Ip, master: Ip, registered: str) -> str | None:
    own = next((each for each in kernel.assigned_addresses() if each.ip == source), None)
    if own is None or source == master:
        return None
    link = kernel.link(own.link)
    if not _is_tunnel(link):
        return None
    # The mesh never gives a node its own address, whichever masters it leads to.
    if not link.name.startswith(_MESH_DEVICE_PREFIX):
        if own.link != full_tunnel(kernel, source.version):
            return None
        # Tailscale also takes the traffic for the LAN while it has an exit node.
        for route in _physical_routes(kernel, source.version):
            if route.via is None and route.to.prefixlen >= _PREFIX_MIN and master in route.to:
                return kernel.link(route.link).name
        subnet = ip_network((source, own.prefix_length), strict=False)
        networks = (each.to for each in kernel.routes() if each.link == own.link)
        is_placed_elsewhere = registered not in ("", str(source))
        if _is_behind_vpn(master, subnet, networks, is_placed_elsewhere=is_placed_elsewhere):
            return None
    default = physical_route(kernel, source.version)
    return "" if default is None else kernel.link(default.link).name


def _is_behind_vpn(
    master: Ip, subnet: IpNetwork, networks: Iterable[IpNetwork], *, is_placed_elsewhere: bool
) -> bool:
    """Whether a master is reached only through a full tunnel, which has this `subnet` and these routes.

    `is_placed_elsewhere` means that the machine is a member of the mesh with an address outside the VPN.
    """
    if master in subnet:
        return True
    if not is_private(master):
        return False
    has_own_route = any(master in each and each.prefixlen >= _PREFIX_MIN for each in networks)
    # Without such a route, only the VPN or the mesh can lead to a private address.
    return has_own_route or not is_placed_elsewhere
