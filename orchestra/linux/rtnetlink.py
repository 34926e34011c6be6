"""Reads and changes the links, addresses, routes and neighbours of a network namespace, as `ip` does.

Source: rtnetlink(7), linux/if_link.h, linux/neighbour.h.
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

# Groups of notifications, each for both IP families.
ADDRESS_CHANGES: Final = 0x10 | 0x100
ROUTE_CHANGES: Final = 0x40 | 0x400
LINK_CHANGES: Final = 1
# These three, and the changes of neighbours and of forwarding.
ALL_CHANGES: Final = LINK_CHANGES | ADDRESS_CHANGES | ROUTE_CHANGES | 4 | 0x800000 | 0x1000000
# Kinds of routes, and tables.
UNICAST = 1
LOCAL = 2
BLACKHOLE = 6
MAIN_TABLE = 254
LOCAL_TABLE = 255
# Marks the routes that agents make: `ip route show proto 79`.
ORCHESTRA_PROTOCOL: Final = 79

_NEWLINK = 16
_DELLINK = 17
_GETLINK = 18
_SETLINK = 19
_NEWADDR = 20
_NEWROUTE = 24
_DELROUTE = 25
_GETROUTE = 26
_NEWNEIGH = 28
_DELNEIGH = 29
_GETNEIGH = 30
_GETNETCONF = 82
_NETCONF_IFINDEX = 1
_NETCONF_FORWARDING = 2
_RTA_METRICS = 8
_RTAX_LOCK = 1
_RTAX_MTU = 2
_IFLA_ADDRESS = 1
_IFLA_IFNAME = 3
_IFLA_MTU = 4
_IFLA_LINKINFO = 18
_IFLA_IFALIAS = 20
_IFLA_NET_NS_FD = 28
_INFO_KIND = 1
_INFO_DATA = 2
_VETH_PEER = 1
_VXLAN_ID = 1
_VXLAN_LOCAL = 4
_VXLAN_LEARNING = 7
_VXLAN_PORT = 15
_VXLAN_LOCAL6 = 17
_VXLAN_PORT_RANGE = 10
_RTA_DST = 1
_RTA_OIF = 4
_RTA_GATEWAY = 5
_RTA_PRIORITY = 6
_RTA_PREFSRC = 7
_NDA_DST = 1
_NDA_LLADDR = 2
_NDA_VNI = 7
_IFA_LOCAL = 2
_IFA_F_NODAD = 2
_DELADDR = 21
_GETADDR = 22
_IFA_ADDRESS = 1
_IFA_CACHEINFO = 6
_IFA_FLAGS = 8
_IFA_F_DEPRECATED = 0x20
_IFA_F_PERMANENT = 0x80
_IFA_F_NOPREFIXROUTE = 0x200
_NETLINK_HEADER_BYTES: Final = 16
_IFF_UP = 1
_IFF_NOARP = 0x80
_ARPHRD_ETHER = 1
_SCOPE_LINK = 253
_RTNH_F_ONLINK = 4
_NUD_PERMANENT = 0x80
_NTF_SELF = 2

_LINK: Final = struct.Struct("=xxHiII")
_ADDRESS: Final = struct.Struct("=BBBxI")
_ROUTE: Final = struct.Struct("=BBxxBBBBI")
_NEIGHBOUR: Final = struct.Struct("=BxxxiHBx")

# A filter for notifications that leaves out what ARP and NDP learn all the time.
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
    alias: str
    is_up: bool = True


class Neighbour(NamedTuple):
    """A permanent entry that gives an address a MAC address, or that leads a tunnel's frames to a machine."""

    link: int
    ip: Ip
    mac: bytes
    # The machine's VXLAN network identifier, or None if this is no entry of a tunnel.
    vni: int | None = None


class Route(NamedTuple):
    """An entry of a routing table."""

    to: IpNetwork
    # The number of the outgoing device; 0 for none.
    link: int = 0
    via: Ip | None = None
    # The source address that the machine's own packets get.
    source: Ip | None = None
    metric: int = 0
    kind: int = UNICAST
    table: int = MAIN_TABLE
    protocol: int = ORCHESTRA_PROTOCOL
    # The size of the largest packet; 0 for the device's MTU.
    mtu: int = 0


class NextHop(NamedTuple):
    """The start of the way to an address."""

    kind: int
    link: int
    # Whether no router is in between.
    is_direct: bool


def family_of(ip: Ip | IpNetwork) -> int:
    """Returns the socket family of an address or a range: AF_INET or AF_INET6."""
    return socket.AF_INET if ip.version == 4 else socket.AF_INET6


def link_of_neighbour(notification: bytes) -> int | None:
    """Returns the number of the device whose neighbour has changed, or None for any other notification."""
    is_neighbour = message_type(notification) in (_NEWNEIGH, _DELNEIGH)
    return int.from_bytes(notification[20:24], sys.byteorder) if is_neighbour else None


def is_about_virtual_ip(notification: bytes) -> bool:
    """Whether a notification is of a master that renews its virtual IP, as it does twice a second."""
    return message_type(notification) == _NEWADDR and _is_virtual_ip(notification[_NETLINK_HEADER_BYTES:])


def _is_virtual_ip(body: bytes) -> bool:
    """Whether an address looks as `set_virtual_ip` makes it: single, deprecated, and with a lifetime."""
    family, prefix, flags, _ = _ADDRESS.unpack_from(body)
    is_single = prefix == (32 if family == socket.AF_INET else 128)
    return bool(is_single and flags & _IFA_F_DEPRECATED and not flags & _IFA_F_PERMANENT)


class Rtnetlink(Netlink):
    """A netlink socket for the kernel's routing subsystem.

    Its methods raise OSError. Deleting something that does not exist is no error.
    """

    # -- links -----------------------------------------------------------------------------------

    # The last list of routes, by their encoding. It has one for each node, and parsing them takes long.
    _last_routes: ClassVar[dict[bytes, Route]] = {}

    def links(self) -> list[Link]:
        """All devices."""
        return [_link(body) for body in self.iter_replies(_GETLINK, bytes(_LINK.size), DUMP)]

    def link(self, which: str | int) -> Link:
        """A device by name or number."""
        body = _named(which) if isinstance(which, str) else _LINK.pack(0, which, 0, 0)
        return _link(self.request(_GETLINK, body)[0])

    def add_bridge(self, name: str) -> None:
        """Makes a bridge without ports."""
        self._add_link(_named(name), "bridge", b"")

    def add_veth(self, ends: tuple[tuple[str, bytes], tuple[str, bytes]], mtu: int, namespace: int) -> None:
        """Makes a veth pair with one end here and the other in `namespace`.

        `ends` has the name and the MAC address of each end, in that order.
        """
        here, there = (
            _named(name) + encode_attribute(_IFLA_ADDRESS, mac) + encode_attribute(_IFLA_MTU, mtu)
            for name, mac in ends
        )
        self._add_link(
            here, "veth", encode_attribute(_VETH_PEER, there + encode_attribute(_IFLA_NET_NS_FD, namespace))
        )

    def add_vxlan(
        self, name: str, mac: bytes, vni: int, local: Ip, port: int, *, one_flow: bool = False
    ) -> None:
        """Makes a VXLAN device that sends only to the machines that `set_neighbour` names.

        With `one_flow` all packets have the same source port.
        """
        data = encode_attribute(_VXLAN_ID, vni) + encode_attribute(_VXLAN_LEARNING, b"\0")
        data += encode_attribute(_VXLAN_LOCAL if local.version == 4 else _VXLAN_LOCAL6, local.packed)
        data += encode_attribute(_VXLAN_PORT, port.to_bytes(2, "big"))
        if one_flow:
            data += encode_attribute(_VXLAN_PORT_RANGE, struct.pack("!HH", port + 1, port + 2))
        self._add_link(_named(name) + encode_attribute(_IFLA_ADDRESS, mac), "vxlan", data)

    def _add_link(self, head: bytes, kind: str, data: bytes) -> None:
        info = encode_attribute(_INFO_KIND, kind) + (encode_attribute(_INFO_DATA, data) if data else b"")
        self.request(_NEWLINK, head + encode_attribute(_IFLA_LINKINFO, info), CREATE)

    def set_up(self, link: int, *, mtu: int = 0, mac: bytes = b"") -> None:
        """Switches a device on."""
        body = _LINK.pack(0, link, _IFF_UP, _IFF_UP) + (encode_attribute(_IFLA_MTU, mtu) if mtu else b"")
        self.request(_SETLINK, body + (encode_attribute(_IFLA_ADDRESS, mac) if mac else b""))

    def set_alias(self, link: int, alias: str) -> None:
        """Gives a device a description."""
        self.request(_SETLINK, _LINK.pack(0, link, 0, 0) + encode_attribute(_IFLA_IFALIAS, alias))

    def delete_link(self, name: str) -> None:
        """Deletes a device with its addresses and routes. The kernel takes tens of milliseconds."""
        self._delete(_DELLINK, _named(name))

    def add_address(self, link: int, ip: Ip) -> None:
        """Gives a device a single address, which works at once."""
        head = _ADDRESS.pack(family_of(ip), ip.max_prefixlen, _IFA_F_NODAD * (ip.version == 6), link)
        self.request(_NEWADDR, head + encode_attribute(_IFA_LOCAL, ip.packed), CREATE_OR_REPLACE)

    def set_virtual_ip(self, link: int, ip: Ip, lifetime_seconds: int) -> None:
        """Adds or renews a single address that the kernel removes after its lifetime.

        It is deprecated from the start, so that the machine's own connections do not come from it.
        """
        body = _ADDRESS.pack(family_of(ip), ip.max_prefixlen, 0, link) + encode_attribute(
            _IFA_LOCAL, ip.packed
        )
        body += encode_attribute(_IFA_CACHEINFO, struct.pack("=II8x", 0, lifetime_seconds))
        if ip.version == 6:
            body += encode_attribute(_IFA_FLAGS, _IFA_F_NODAD | _IFA_F_NOPREFIXROUTE)
        self.request(_NEWADDR, body, CREATE_OR_REPLACE)

    def delete_virtual_ip(self, ip: Ip) -> None:
        """Undoes `set_virtual_ip`. The same address stays if something else has added it."""
        for body in self.request(_GETADDR, _ADDRESS.pack(family_of(ip), 0, 0, 0), DUMP):
            if decode_attributes(body, _ADDRESS.size).get(_IFA_ADDRESS) == ip.packed and _is_virtual_ip(body):
                self._delete(_DELADDR, body[: _ADDRESS.size] + encode_attribute(_IFA_LOCAL, ip.packed))

    def links_without_forwarding(self) -> set[int]:
        """The numbers of the devices whose IPv4 packets the kernel does not forward."""
        found = (
            decode_attributes(body, 4)
            for body in self.iter_replies(_GETNETCONF, bytes((socket.AF_INET, 0, 0, 0)), DUMP)
        )
        return {_number(each, _NETCONF_IFINDEX) for each in found if not _number(each, _NETCONF_FORWARDING)}

    # -- routes ----------------------------------------------------------------------------------

    def routes(self) -> list[Route]:
        """The routes of all tables."""
        bodies = self.iter_replies(_GETROUTE, bytes(_ROUTE.size), DUMP)
        known = Rtnetlink._last_routes
        families = (socket.AF_INET, socket.AF_INET6)
        found = {body: known.get(body) or _route(body) for body in bodies if body[0] in families}
        Rtnetlink._last_routes = found
        return list(found.values())

    def next_hop(self, ip: Ip) -> NextHop | None:
        """Returns where a packet to an address would go first, or None if there is no route."""
        head = _ROUTE.pack(family_of(ip), ip.max_prefixlen, 0, 0, 0, 0, 0)
        try:
            body = self.request(_GETROUTE, head + encode_attribute(_RTA_DST, ip.packed))[0]
        except OSError as error:
            # No route, or one of the kinds unreachable, prohibit and blackhole.
            if error.errno in (errno.ENETUNREACH, errno.EHOSTUNREACH, errno.EACCES, errno.EINVAL):
                return None
            raise
        found = decode_attributes(body, _ROUTE.size)
        return NextHop(_ROUTE.unpack_from(body)[5], _number(found, _RTA_OIF), _RTA_GATEWAY not in found)

    def set_route(self, route: Route) -> None:
        """Adds a route, in place of one with the same destination and metric."""
        self.request(_NEWROUTE, _route_body(route), CREATE_OR_REPLACE)

    def delete_route(self, route: Route) -> None:
        """Deletes a route."""
        self._delete(_DELROUTE, _route_body(route))

    # -- neighbours ------------------------------------------------------------------------------

    def neighbours(self) -> set[Neighbour]:
        """The permanent entries of all devices."""
        found = set()
        for wanted in (socket.AF_UNSPEC, socket.AF_BRIDGE):
            for body in self.iter_replies(_GETNEIGH, _NEIGHBOUR.pack(wanted, 0, 0, 0), DUMP):
                family, link, state, _ = _NEIGHBOUR.unpack_from(body)
                values = decode_attributes(body, _NEIGHBOUR.size) if state & _NUD_PERMANENT else {}
                if len(values.get(_NDA_DST, b"")) in (4, 16):
                    vni = _number(values, _NDA_VNI) if family == socket.AF_BRIDGE else None
                    found.add(
                        Neighbour(link, ip_address(values[_NDA_DST]), values.get(_NDA_LLADDR, b""), vni)
                    )
        return found

    def set_neighbour(self, neighbour: Neighbour) -> None:
        """Adds or replaces an entry, so that the kernel never asks."""
        self.request(_NEWNEIGH, _neighbour_body(neighbour), CREATE_OR_REPLACE)

    def delete_neighbour(self, neighbour: Neighbour) -> None:
        """Undoes `set_neighbour`."""
        self._delete(_DELNEIGH, _neighbour_body(neighbour))

    def _delete(self, kind: int, body: bytes) -> None:
        try:
            self.request(kind, body)
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.ENODEV, errno.ESRCH, errno.EADDRNOTAVAIL):
                raise


def _named(name: str) -> bytes:
    return bytes(_LINK.size) + encode_attribute(_IFLA_IFNAME, name)


def _number(found: dict[int, bytes], kind: int) -> int:
    return int.from_bytes(found.get(kind, b""), sys.byteorder)


def _link(body: bytes) -> Link:
    hardware, number, flags, _ = _LINK.unpack_from(body)
    found = decode_attributes(body, _LINK.size)
    name, alias = (os.fsdecode(found.get(kind, b"").rstrip(b"\0")) for kind in (_IFLA_IFNAME, _IFLA_IFALIAS))
    is_ethernet = hardware == _ARPHRD_ETHER and not flags & _IFF_NOARP
    return Link(
        number,
        name,
        _number(found, _IFLA_MTU),
        found.get(_IFLA_ADDRESS, b""),
        is_ethernet,
        alias,
        bool(flags & _IFF_UP),
    )


def _route(body: bytes) -> Route:
    family, prefix, table, protocol, _, kind, _ = _ROUTE.unpack_from(body)
    found = decode_attributes(body, _ROUTE.size)
    to = ip_network((found.get(_RTA_DST, bytes(4 if family == socket.AF_INET else 16)), prefix), strict=False)
    via, source = (ip_address(found[at]) if at in found else None for at in (_RTA_GATEWAY, _RTA_PREFSRC))
    mtu = _number(decode_attributes(found[_RTA_METRICS]), _RTAX_MTU) if _RTA_METRICS in found else 0
    return Route(
        to, _number(found, _RTA_OIF), via, source, _number(found, _RTA_PRIORITY), kind, table, protocol, mtu
    )


def _route_body(route: Route) -> bytes:
    scope = _SCOPE_LINK if route.kind == UNICAST and route.via is None else 0
    flags = _RTNH_F_ONLINK if route.via is not None else 0
    to = route.to
    body = _ROUTE.pack(family_of(to), to.prefixlen, route.table, route.protocol, scope, route.kind, flags)
    body += encode_attribute(_RTA_DST, to.network_address.packed) + encode_attribute(
        _RTA_PRIORITY, route.metric
    )
    if route.kind in (UNICAST, LOCAL):
        body += encode_attribute(_RTA_OIF, route.link)
    for kind, ip in ((_RTA_GATEWAY, route.via), (_RTA_PREFSRC, route.source)):
        if ip is not None:
            body += encode_attribute(kind, ip.packed)
    if route.mtu:
        # Only a locked MTU holds for forwarded packets.
        body += encode_attribute(
            _RTA_METRICS,
            encode_attribute(_RTAX_LOCK, 1 << _RTAX_MTU) + encode_attribute(_RTAX_MTU, route.mtu),
        )
    return body


def _neighbour_body(neighbour: Neighbour) -> bytes:
    link, ip, mac, vni = neighbour
    body = encode_attribute(_NDA_DST, ip.packed) + encode_attribute(_NDA_LLADDR, mac)
    if vni is None:
        return _NEIGHBOUR.pack(family_of(ip), link, _NUD_PERMANENT, 0) + body
    # The kernel lists no identifier where it is the device's own.
    body += encode_attribute(_NDA_VNI, vni) if vni else b""
    return _NEIGHBOUR.pack(socket.AF_BRIDGE, link, _NUD_PERMANENT, _NTF_SELF) + body
