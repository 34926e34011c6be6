"""Reads and changes the links, addresses, routes and neighbours of a network namespace, as `ip` does.

An integer named `link` is the device's interface index (ifindex).

Source: rtnetlink(7), linux/if_link.h, linux/neighbour.h. The private constants have the kernel's names, some
without their prefix.
"""

import errno
import os
import socket
import struct
import sys
from ipaddress import ip_address, ip_network
from typing import ClassVar, Final, NamedTuple

from orchestra.linux.ip import Ip, IpNetwork
from orchestra.linux.netlink import (
    CREATE,
    CREATE_OR_REPLACE,
    DUMP,
    Netlink,
    decode_attributes,
    encode_attribute,
    message_type,
)
from orchestra.linux.socket_filter import JUMP_IF_EQUAL, LOAD_HALF, RETURN

# Bit masks of multicast groups for notifications (RTMGRP_*), each for both IP families.
ADDRESS_CHANGES: Final = 0x10 | 0x100
ROUTE_CHANGES: Final = 0x40 | 0x400
LINK_CHANGES: Final = 1
_NEIGHBOUR_CHANGES = 4
# RTNLGRP_IPV4_NETCONF and RTNLGRP_IPV6_NETCONF report changes of settings such as forwarding.
_NETCONF_CHANGES = 0x800000 | 0x1000000
ALL_CHANGES: Final = LINK_CHANGES | ADDRESS_CHANGES | ROUTE_CHANGES | _NEIGHBOUR_CHANGES | _NETCONF_CHANGES
# Route types (RTN_*).
UNICAST = 1
LOCAL = 2
BLACKHOLE = 6
UNREACHABLE = 7
# Routing tables (RT_TABLE_*).
MAIN_TABLE = 254
LOCAL_TABLE = 255
# The protocol number on the routes that the agent adds: `ip route show proto 79` lists them.
ORCHESTRA_PROTOCOL: Final = 79

# Message types (RTM_*).
_NEWLINK = 16
_DELLINK = 17
_GETLINK = 18
_SETLINK = 19
_NEWADDR = 20
_DELADDR = 21
_GETADDR = 22
_NEWROUTE = 24
_DELROUTE = 25
_GETROUTE = 26
_NEWNEIGH = 28
_DELNEIGH = 29
_GETNEIGH = 30
_GETNETCONF = 82
# Attributes and flags of links.
_IFLA_ADDRESS = 1
_IFLA_IFNAME = 3
_IFLA_MTU = 4
_IFLA_MASTER = 10
_IFLA_LINKINFO = 18
_IFLA_IFALIAS = 20
_IFLA_NET_NS_FD = 28
_INFO_KIND = 1
_INFO_DATA = 2
_VETH_PEER = 1
_VXLAN_ID = 1
_VXLAN_LOCAL = 4
_VXLAN_LEARNING = 7
_VXLAN_PORT_RANGE = 10
_VXLAN_PORT = 15
_VXLAN_LOCAL6 = 17
_NETCONF_IFINDEX = 1
_NETCONF_FORWARDING = 2
_IFF_UP = 1
_IFF_NOARP = 0x80
_ARPHRD_ETHER = 1
# Attributes and flags of addresses.
_IFA_ADDRESS = 1
_IFA_LOCAL = 2
_IFA_CACHEINFO = 6
_IFA_FLAGS = 8
_IFA_F_NODAD = 2
_IFA_F_DEPRECATED = 0x20
_IFA_F_TENTATIVE = 0x40
_IFA_F_PERMANENT = 0x80
_IFA_F_NOPREFIXROUTE = 0x200
# Attributes and flags of routes.
_RTA_DST = 1
_RTA_OIF = 4
_RTA_GATEWAY = 5
_RTA_PRIORITY = 6
_RTA_PREFSRC = 7
_RTA_METRICS = 8
_RTAX_LOCK = 1
_RTAX_MTU = 2
_SCOPE_LINK = 253
_RTN_BROADCAST = 3
_RTNH_F_ONLINK = 4
# Attributes and flags of neighbours.
_NDA_DST = 1
_NDA_LLADDR = 2
_NDA_VNI = 7
_NUD_PERMANENT = 0x80
_NTF_SELF = 2

_NETLINK_HEADER_BYTES: Final = 16
# The fixed part of each message, which its attributes follow.
# struct ifinfomsg: hardware type, ifindex, flags, and the mask of the flags to change.
_LINK: Final = struct.Struct("=xxHiII")
# struct ifaddrmsg: family, prefix length, flags and ifindex.
_ADDRESS: Final = struct.Struct("=BBBxI")
# struct rtmsg: family, prefix length, table, protocol, scope, route type and flags.
_ROUTE: Final = struct.Struct("=BBxxBBBBI")
# struct ndmsg: family, ifindex, state and flags.
_NEIGHBOUR: Final = struct.Struct("=BxxxiHBx")

# A BPF filter for notifications. It drops those about neighbours that ARP and NDP have learned, which are
# frequent: the type (offset 4) is RTM_NEWNEIGH and the state (offset 24) is not NUD_PERMANENT. It truncates
# all others to 64 bytes, which is enough for `link_of_neighbour` and `is_about_virtual_ip`. LOAD_HALF loads
# 16 bits from an offset as a big-endian number, hence the `htons`.
SKIP_LEARNED_NEIGHBOURS: Final = (
    (LOAD_HALF, 0, 0, 4),
    (JUMP_IF_EQUAL, 0, 2, socket.htons(_NEWNEIGH)),
    (LOAD_HALF, 0, 0, 24),
    (JUMP_IF_EQUAL, 0, 1, socket.htons(_NUD_PERMANENT)),
    (RETURN, 0, 0, 64),
    (RETURN, 0, 0, 0),
)


class Link(NamedTuple):
    """A network device."""

    ifindex: int
    name: str
    mtu: int
    mac: bytes
    # Whether the device has neighbours with MAC addresses, unlike loopback or WireGuard.
    is_ethernet: bool
    # The free-text description that `ip link` shows.
    alias: str
    is_up: bool = True
    # The type of a virtual device, such as "veth", "tun" or "wireguard"; "" for hardware.
    kind: str = ""


class AssignedAddress(NamedTuple):
    ip: Ip
    prefix_length: int
    link: int
    # Whether it is like those that `set_virtual_ip` adds.
    is_virtual: bool = False


class Neighbour(NamedTuple):
    """A permanent neighbour entry, or a permanent forwarding database (FDB) entry of a VXLAN device.

    A neighbour entry maps `ip` to `mac`. An FDB entry sends the frames for `mac` to the machine at `ip`.
    """

    link: int
    ip: Ip
    mac: bytes
    # In an FDB entry, the remote machine's VXLAN network identifier, or 0 for the device's own identifier.
    # None in a neighbour entry.
    vni: int | None = None


class Route(NamedTuple):
    # The destination.
    to: IpNetwork
    # The ifindex of the outgoing device; 0 for none.
    link: int = 0
    # The next router; None if the destination is directly on the link.
    via: Ip | None = None
    # The preferred source address for packets that the machine itself sends.
    source: Ip | None = None
    metric: int = 0
    # The route type: UNICAST, LOCAL, BLACKHOLE or another RTN_* value.
    kind: int = UNICAST
    table: int = MAIN_TABLE
    protocol: int = ORCHESTRA_PROTOCOL
    # The route's own MTU; 0 for the device's MTU.
    mtu: int = 0


class NextHop(NamedTuple):
    """The result of a route lookup, as `ip route get` shows it."""

    # The route type. LOCAL means that the address belongs to this machine.
    kind: int
    # The ifindex of the outgoing device.
    link: int
    # Whether the address is reached without a router.
    is_direct: bool
    # The address of that router, if it has one of the same IP family.
    router: Ip | None = None


def family_of(ip: Ip | IpNetwork) -> int:
    """Returns the socket family of an address or a network: AF_INET or AF_INET6."""
    return socket.AF_INET if ip.version == 4 else socket.AF_INET6


def link_of_neighbour(notification: bytes) -> int | None:
    """Returns the ifindex in a notification about a neighbour, or None for any other notification."""
    is_neighbour = message_type(notification) in (_NEWNEIGH, _DELNEIGH)
    # The ifindex is 4 bytes into struct ndmsg.
    start = _NETLINK_HEADER_BYTES + 4
    return int.from_bytes(notification[start : start + 4], sys.byteorder) if is_neighbour else None


def is_about_virtual_ip(notification: bytes) -> bool:
    """Whether a notification is about adding a virtual IP, or about renewing its lifetime."""
    return message_type(notification) == _NEWADDR and _is_virtual_ip(notification[_NETLINK_HEADER_BYTES:])


def _is_virtual_ip(body: bytes) -> bool:
    """Whether an address is a deprecated, expiring /32 or /128, like those that `set_virtual_ip` adds."""
    family, prefix, flags, _ = _ADDRESS.unpack_from(body)
    is_single = prefix == (32 if family == socket.AF_INET else 128)
    return bool(is_single and flags & _IFA_F_DEPRECATED and not flags & _IFA_F_PERMANENT)


class Rtnetlink(Netlink):
    """A netlink socket for the kernel's routing subsystem.

    The inherited `request` sends a message and returns the bodies of its replies, and `iter_replies` yields
    them one by one. All methods raise OSError. Deleting something that does not exist is not an error.
    """

    # The routes of the last call of `routes`, by their encoded form, so that they need not be decoded again.
    # A machine has a route for each node of the cluster, and decoding them all is slow.
    _last_routes: ClassVar[dict[bytes, Route]] = {}

    # -- links and addresses ---------------------------------------------------------------------

    def links(self) -> list[Link]:
        return [_decode_link(body) for body in self.iter_replies(_GETLINK, bytes(_LINK.size), DUMP)]

    def link(self, name_or_index: str | int) -> Link:
        body = (
            _link_by_name(name_or_index)
            if isinstance(name_or_index, str)
            else _LINK.pack(0, name_or_index, 0, 0)
        )
        return _decode_link(self.request(_GETLINK, body)[0])

    def add_bridge(self, name: str) -> None:
        """Creates a bridge without ports."""
        self._add_link(_link_by_name(name), "bridge", b"")

    def add_wireguard(self, name: str) -> None:
        """Creates a WireGuard device. The error is EOPNOTSUPP if the kernel has no WireGuard."""
        self._add_link(_link_by_name(name), "wireguard", b"")

    def add_veth(self, ends: tuple[tuple[str, bytes], tuple[str, bytes]], mtu: int, namespace: int) -> None:
        """Creates a veth pair whose second end is in the network namespace with the descriptor `namespace`.

        `ends` has the name and the MAC address of the local end, and then those of the second end.
        """
        local, peer = (
            _link_by_name(name) + encode_attribute(_IFLA_ADDRESS, mac) + encode_attribute(_IFLA_MTU, mtu)
            for name, mac in ends
        )
        peer += encode_attribute(_IFLA_NET_NS_FD, namespace)
        self._add_link(local, "veth", encode_attribute(_VETH_PEER, peer))

    def add_vxlan(
        self, name: str, mac: bytes, vni: int, local: Ip, port: int, *, fixed_source_port: bool = False
    ) -> None:
        """Creates a VXLAN device that learns no peers, and sends only to those that `set_neighbour` adds.

        `local` is the source address and `port` the destination port of the encapsulated packets. With
        `fixed_source_port` they all have the same UDP source port, instead of a hash of their flow.
        """
        data = encode_attribute(_VXLAN_ID, vni) + encode_attribute(_VXLAN_LEARNING, b"\0")
        data += encode_attribute(_VXLAN_LOCAL if local.version == 4 else _VXLAN_LOCAL6, local.packed)
        data += encode_attribute(_VXLAN_PORT, port.to_bytes(2, "big"))
        if fixed_source_port:
            # The source port is `port + 1`. The range is half-open, so it contains only that port.
            data += encode_attribute(_VXLAN_PORT_RANGE, struct.pack("!HH", port + 1, port + 2))
        self._add_link(_link_by_name(name) + encode_attribute(_IFLA_ADDRESS, mac), "vxlan", data)

    def _add_link(self, body: bytes, kind: str, data: bytes) -> None:
        """Creates the device that `body` names. `data` has the attributes that are specific to its kind."""
        info = encode_attribute(_INFO_KIND, kind) + (encode_attribute(_INFO_DATA, data) if data else b"")
        self.request(_NEWLINK, body + encode_attribute(_IFLA_LINKINFO, info), CREATE)

    def set_up(self, link: int, *, mtu: int = 0, mac: bytes = b"") -> None:
        """Brings a device up. Also sets its MTU and its MAC address, if they are given."""
        body = _LINK.pack(0, link, _IFF_UP, _IFF_UP) + (encode_attribute(_IFLA_MTU, mtu) if mtu else b"")
        self.request(_SETLINK, body + (encode_attribute(_IFLA_ADDRESS, mac) if mac else b""))

    def join_bridge(self, link: int, bridge: int) -> None:
        """Makes a device a port of a bridge."""
        self.request(_SETLINK, _LINK.pack(0, link, 0, 0) + encode_attribute(_IFLA_MASTER, bridge))

    def set_alias(self, link: int, alias: str) -> None:
        self.request(_SETLINK, _LINK.pack(0, link, 0, 0) + encode_attribute(_IFLA_IFALIAS, alias))

    def delete_link(self, name: str) -> None:
        """Deletes a device with its addresses and routes. The kernel takes tens of milliseconds."""
        self._delete(_DELLINK, _link_by_name(name))

    def addresses(self) -> list[Ip]:
        """Returns the addresses of all devices, except those that await duplicate address detection."""
        return [each.ip for each in self.assigned_addresses()]

    def assigned_addresses(self) -> list[AssignedAddress]:
        """Returns the same addresses as `addresses`, each with its prefix length and its device."""
        found = []
        for body in self.iter_replies(_GETADDR, bytes(_ADDRESS.size), DUMP):
            family, prefix, flags, link = _ADDRESS.unpack_from(body)
            if family in (socket.AF_INET, socket.AF_INET6) and not flags & _IFA_F_TENTATIVE:
                attributes = decode_attributes(body, _ADDRESS.size)
                # On a point-to-point link, IFA_ADDRESS is the peer's address.
                ip = ip_address(attributes.get(_IFA_LOCAL) or attributes[_IFA_ADDRESS])
                found.append(AssignedAddress(ip, prefix, link, _is_virtual_ip(body)))
        return found

    def add_address(self, link: int, ip: Ip, prefix: int | None = None) -> None:
        """Adds an address, by default a /32 or /128, without waiting for duplicate address detection."""
        flags = _IFA_F_NODAD if ip.version == 6 else 0
        head = _ADDRESS.pack(family_of(ip), prefix or ip.max_prefixlen, flags, link)
        self.request(_NEWADDR, head + encode_attribute(_IFA_LOCAL, ip.packed), CREATE_OR_REPLACE)

    def set_virtual_ip(self, link: int, ip: Ip, lifetime_seconds: int) -> None:
        """Adds or renews a /32 or /128 address that the kernel removes after its lifetime.

        Its preferred lifetime is 0. That marks it as deprecated, so the kernel does not choose it as the
        source address of the machine's own connections.
        """
        body = _ADDRESS.pack(family_of(ip), ip.max_prefixlen, 0, link)
        body += encode_attribute(_IFA_LOCAL, ip.packed)
        body += encode_attribute(_IFA_CACHEINFO, struct.pack("=II8x", 0, lifetime_seconds))
        if ip.version == 6:
            body += encode_attribute(_IFA_FLAGS, _IFA_F_NODAD | _IFA_F_NOPREFIXROUTE)
        self.request(_NEWADDR, body, CREATE_OR_REPLACE)

    def delete_virtual_ip(self, ip: Ip) -> None:
        """Undoes `set_virtual_ip`. Leaves the address in place if it was added in another way."""
        for body in self.request(_GETADDR, _ADDRESS.pack(family_of(ip), 0, 0, 0), DUMP):
            if decode_attributes(body, _ADDRESS.size).get(_IFA_ADDRESS) == ip.packed and _is_virtual_ip(body):
                self._delete(_DELADDR, body[: _ADDRESS.size] + encode_attribute(_IFA_LOCAL, ip.packed))

    def links_without_forwarding(self) -> set[int]:
        """Returns the ifindex of each device on which IPv4 forwarding is off."""
        # The fixed part of these messages is only the family, padded to 4 bytes.
        configs = (
            decode_attributes(body, offset=4)
            for body in self.iter_replies(_GETNETCONF, bytes((socket.AF_INET, 0, 0, 0)), DUMP)
        )
        return {
            _int_attribute(each, _NETCONF_IFINDEX)
            for each in configs
            if not _int_attribute(each, _NETCONF_FORWARDING)
        }

    # -- routes ----------------------------------------------------------------------------------

    def routes(self) -> list[Route]:
        """Returns the IPv4 and IPv6 routes of all tables."""
        bodies = self.iter_replies(_GETROUTE, bytes(_ROUTE.size), DUMP)
        cached = Rtnetlink._last_routes
        families = (socket.AF_INET, socket.AF_INET6)
        routes = {body: cached.get(body) or _decode_route(body) for body in bodies if body[0] in families}
        Rtnetlink._last_routes = routes
        return list(routes.values())

    def next_hop(self, ip: Ip) -> NextHop | None:
        """Returns where a packet to an address would go first, or None if there is no route."""
        head = _ROUTE.pack(family_of(ip), ip.max_prefixlen, 0, 0, 0, 0, 0)
        try:
            body = self.request(_GETROUTE, head + encode_attribute(_RTA_DST, ip.packed))[0]
        except OSError as error:
            # There is no route, or the route's type is unreachable, prohibit or blackhole.
            if error.errno in (errno.ENETUNREACH, errno.EHOSTUNREACH, errno.EACCES, errno.EINVAL):
                return None
            raise
        values = decode_attributes(body, _ROUTE.size)
        *_, route_type, _flags = _ROUTE.unpack_from(body)
        router = ip_address(values[_RTA_GATEWAY]) if _RTA_GATEWAY in values else None
        return NextHop(route_type, _int_attribute(values, _RTA_OIF), router is None, router)

    def set_route(self, route: Route) -> None:
        """Adds a route, or replaces the route with the same destination and metric."""
        self.request(_NEWROUTE, _encode_route(route), CREATE_OR_REPLACE)

    def delete_route(self, route: Route) -> None:
        self._delete(_DELROUTE, _encode_route(route))

    def delete_broadcast_route(self, link: int, ip: Ip) -> None:
        """Makes the broadcast address of a device's subnet an ordinary address."""
        # The protocol 0 matches any.
        head = _ROUTE.pack(family_of(ip), ip.max_prefixlen, LOCAL_TABLE, 0, _SCOPE_LINK, _RTN_BROADCAST, 0)
        self._delete(
            _DELROUTE, head + encode_attribute(_RTA_DST, ip.packed) + encode_attribute(_RTA_OIF, link)
        )

    # -- neighbours ------------------------------------------------------------------------------

    def neighbours(self) -> set[Neighbour]:
        """Returns the permanent neighbour entries and VXLAN FDB entries of all devices."""
        entries = set()
        # The kernel lists FDB entries under the family AF_BRIDGE.
        for dumped_family in (socket.AF_UNSPEC, socket.AF_BRIDGE):
            for body in self.iter_replies(_GETNEIGH, _NEIGHBOUR.pack(dumped_family, 0, 0, 0), DUMP):
                family, link, state, _ = _NEIGHBOUR.unpack_from(body)
                values = decode_attributes(body, _NEIGHBOUR.size) if state & _NUD_PERMANENT else {}
                if len(values.get(_NDA_DST, b"")) in (4, 16):
                    vni = _int_attribute(values, _NDA_VNI) if family == socket.AF_BRIDGE else None
                    entries.add(
                        Neighbour(link, ip_address(values[_NDA_DST]), values.get(_NDA_LLADDR, b""), vni)
                    )
        return entries

    def set_neighbour(self, neighbour: Neighbour) -> None:
        """Adds or replaces a permanent entry, for which the kernel never sends ARP or NDP queries."""
        self.request(_NEWNEIGH, _encode_neighbour(neighbour), CREATE_OR_REPLACE)

    def delete_neighbour(self, neighbour: Neighbour) -> None:
        self._delete(_DELNEIGH, _encode_neighbour(neighbour))

    def _delete(self, request_type: int, body: bytes) -> None:
        """Sends a request to delete something, and ignores the errors that mean that it does not exist."""
        try:
            self.request(request_type, body)
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.ENODEV, errno.ESRCH, errno.EADDRNOTAVAIL):
                raise


def _link_by_name(name: str) -> bytes:
    """Encodes a link message that identifies its device by name."""
    return bytes(_LINK.size) + encode_attribute(_IFLA_IFNAME, name)


def _int_attribute(values: dict[int, bytes], attribute_type: int) -> int:
    """Returns the value of an integer attribute, or 0 if the attribute is missing."""
    return int.from_bytes(values.get(attribute_type, b""), sys.byteorder)


def _decode_link(body: bytes) -> Link:
    hardware_type, ifindex, flags, _ = _LINK.unpack_from(body)
    values = decode_attributes(body, _LINK.size)
    return Link(
        ifindex,
        name=os.fsdecode(values.get(_IFLA_IFNAME, b"").rstrip(b"\0")),
        mtu=_int_attribute(values, _IFLA_MTU),
        mac=values.get(_IFLA_ADDRESS, b""),
        is_ethernet=hardware_type == _ARPHRD_ETHER and not flags & _IFF_NOARP,
        alias=os.fsdecode(values.get(_IFLA_IFALIAS, b"").rstrip(b"\0")),
        is_up=bool(flags & _IFF_UP),
        kind=decode_attributes(values.get(_IFLA_LINKINFO, b"")).get(_INFO_KIND, b"").rstrip(b"\0").decode(),
    )


def _decode_route(body: bytes) -> Route:
    family, prefix, table, protocol, _, kind, _ = _ROUTE.unpack_from(body)
    values = decode_attributes(body, _ROUTE.size)
    # A default route has no destination attribute.
    destination = values.get(_RTA_DST, bytes(4 if family == socket.AF_INET else 16))
    to = ip_network((destination, prefix), strict=False)
    via = ip_address(values[_RTA_GATEWAY]) if _RTA_GATEWAY in values else None
    source = ip_address(values[_RTA_PREFSRC]) if _RTA_PREFSRC in values else None
    mtu = _int_attribute(decode_attributes(values[_RTA_METRICS]), _RTAX_MTU) if _RTA_METRICS in values else 0
    metric = _int_attribute(values, _RTA_PRIORITY)
    return Route(to, _int_attribute(values, _RTA_OIF), via, source, metric, kind, table, protocol, mtu)


def _encode_route(route: Route) -> bytes:
    scope = _SCOPE_LINK if route.kind == UNICAST and route.via is None else 0
    # With "onlink" the kernel accepts a router whose address is in no subnet of the device.
    flags = _RTNH_F_ONLINK if route.via is not None else 0
    to = route.to
    body = _ROUTE.pack(family_of(to), to.prefixlen, route.table, route.protocol, scope, route.kind, flags)
    body += encode_attribute(_RTA_DST, to.network_address.packed)
    body += encode_attribute(_RTA_PRIORITY, route.metric)
    if route.kind in (UNICAST, LOCAL):
        body += encode_attribute(_RTA_OIF, route.link)
    for attribute_type, ip in ((_RTA_GATEWAY, route.via), (_RTA_PREFSRC, route.source)):
        if ip is not None:
            body += encode_attribute(attribute_type, ip.packed)
    if route.mtu:
        # The kernel applies a route's MTU to forwarded packets only if the MTU is locked.
        body += encode_attribute(
            _RTA_METRICS,
            encode_attribute(_RTAX_LOCK, 1 << _RTAX_MTU) + encode_attribute(_RTAX_MTU, route.mtu),
        )
    return body


def _encode_neighbour(neighbour: Neighbour) -> bytes:
    link, ip, mac, vni = neighbour
    body = encode_attribute(_NDA_DST, ip.packed) + encode_attribute(_NDA_LLADDR, mac)
    if vni is None:
        return _NEIGHBOUR.pack(family_of(ip), link, _NUD_PERMANENT, 0) + body
    # The kernel omits the VNI of an entry that uses the device's own VNI, and `neighbours` then returns 0.
    body += encode_attribute(_NDA_VNI, vni) if vni else b""
    return _NEIGHBOUR.pack(socket.AF_BRIDGE, link, _NUD_PERMANENT, _NTF_SELF) + body
