"""Lists and deletes the kernel's connection tracking entries. All calls block, and raise OSError.

Source: linux/netfilter/nfnetlink_conntrack.h, net/netfilter/nf_conntrack_netlink.c.
"""

import contextlib
import socket
import struct
from collections.abc import Collection, Iterator, Mapping
from ipaddress import ip_address
from typing import Final, NamedTuple

from orchestra.linux.netlink import DUMP, NESTED, NETFILTER, Netlink, decode_attributes, encode_attribute
from orchestra.linux.rtnetlink import family_of
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.services.endpoints import Address
from orchestra_agent.network.services.frontends import NatFrontend
from orchestra_agent.node.address import is_assigned

_GET = 1 << 8 | 1
_DELETE = 1 << 8 | 2
_ORIGINAL = 1
_REPLY = 2
_FILTER = 25
_TUPLE_IP = 1
_TUPLE_PROTO = 2
_PROTO_NUM = 1
_SOURCE_PORT = 2
_DESTINATION_PORT = 3
_FILTER_ORIGINAL = 1
_BY_PROTO_NUM = 1 << 3
_BY_DESTINATION_PORT = 1 << 5
_STATUS = 3
_STATUS_MASK = 26
_TRANSLATED = struct.pack("!I", 1 << 5)
_PROTOCOL_INFO = 4
_TCP_INFO = 1
_TCP_STATE = 1
# From SYN_RECV to CLOSE_WAIT. A connection that one end has closed may still carry an answer.
_OPEN_STATES: Final = range(2, 6)
# Where an entry has the address and the port that its client asked for, by address family.
_ASKED: Final[dict[int, struct.Struct]] = {
    socket.AF_INET: struct.Struct("!24x4s24xH"),
    socket.AF_INET6: struct.Struct("!36x16s24xH"),
}
_UDP: Final = bytes((socket.IPPROTO_UDP,))
# This filter asks for UDP flows only. Kernels before 5.8 ignore it, and list all flows.
_ONLY_UDP: Final = encode_attribute(
    _ORIGINAL | NESTED, encode_attribute(_TUPLE_PROTO | NESTED, encode_attribute(_PROTO_NUM, _UDP))
) + encode_attribute(_FILTER | NESTED, encode_attribute(_FILTER_ORIGINAL, _BY_PROTO_NUM))


class ConntrackEntry(NamedTuple):
    """One entry. The ports are 0 if the protocol has none."""

    protocol: int
    # The source and the destination of its first packet.
    client: Address
    original_destination: Address
    # Those of the answers. They differ where an address is translated.
    reply_source: Address
    reply_destination: Address
    # The body of a request about it.
    key: bytes


def dump_entries(kernel: Netlink, family: int, only: bytes = b"") -> Iterator[bytes]:
    """Yields the entries of an address family, for `decode_entry`. `only` is a filter."""
    return kernel.iter_replies(_GET, bytes((family, 0, 0, 0)) + only, DUMP)


def dump_dnat_tcp_entries(kernel: Netlink, family: int, ports: Collection[int]) -> Iterator[bytes]:
    """Yields the TCP connections to some ports whose destination is translated, among others.

    The kernel leaves out as many others as its filters can. Older kernels ignore them.
    """
    protocol = encode_attribute(_PROTO_NUM, bytes((socket.IPPROTO_TCP,)))
    flags = _BY_PROTO_NUM
    if len(ports) == 1:
        protocol += encode_attribute(_DESTINATION_PORT, struct.pack("!H", *ports))
        flags |= _BY_DESTINATION_PORT
    only = encode_attribute(_ORIGINAL | NESTED, encode_attribute(_TUPLE_PROTO | NESTED, protocol))
    only += encode_attribute(_FILTER | NESTED, encode_attribute(_FILTER_ORIGINAL, flags))
    return dump_entries(
        kernel,
        family,
        only + encode_attribute(_STATUS, _TRANSLATED) + encode_attribute(_STATUS_MASK, _TRANSLATED),
    )


def original_destination_of(entry: bytes) -> tuple[bytes, int]:
    """Returns the packed address and the port that a client asked for, far quicker than `decode_entry`."""
    return _ASKED[entry[0]].unpack_from(entry)


def is_open(entry: bytes) -> bool:
    """Returns whether an entry is that of a TCP connection which has been answered and has not ended."""
    tcp = decode_attributes(decode_attributes(entry, 4).get(_PROTOCOL_INFO, b"")).get(_TCP_INFO, b"")
    return int.from_bytes(decode_attributes(tcp).get(_TCP_STATE, b""), "big") in _OPEN_STATES


def decode_entry(entry: bytes) -> ConntrackEntry:
    """Decodes an entry."""
    parts = decode_attributes(entry, 4)
    family = entry[0]
    protocol, client, asked = _direction(family, parts[_ORIGINAL])
    _, server, answered = _direction(family, parts[_REPLY])
    key = bytes((family, 0, 0, 0)) + encode_attribute(_ORIGINAL | NESTED, parts[_ORIGINAL])
    return ConntrackEntry(protocol, client, asked, server, answered, key)


def delete(kernel: Netlink, flow: ConntrackEntry) -> None:
    """Deletes an entry, unless it has expired since it was listed."""
    with contextlib.suppress(FileNotFoundError):
        kernel.request(_DELETE, flow.key)


@netns.in_pod_network
def delete_stale_flows(endpoints: Mapping[NatFrontend, Collection[Address]]) -> None:
    """Deletes each UDP flow that goes to one of these frontends but to none of that frontend's endpoints.

    A UDP flow is never closed, so a client that keeps sending would otherwise stay with a dead endpoint.
    """
    ports = {frontend.port for frontend in endpoints}
    with Netlink(NETFILTER) as listing, Netlink(NETFILTER) as deleting:
        for family in {family_of(frontend.ip) for frontend in endpoints}:
            for flow in map(decode_entry, dump_entries(listing, family, _ONLY_UDP)):
                is_asked = flow.protocol == socket.IPPROTO_UDP and flow.original_destination.port in ports
                if is_asked and _is_stale(flow, endpoints):
                    delete(deleting, flow)


def _is_stale(flow: ConntrackEntry, endpoints: Mapping[NatFrontend, Collection[Address]]) -> bool:
    ip = ip_address(flow.original_destination.host)
    frontend = NatFrontend(ip, socket.IPPROTO_UDP, flow.original_destination.port)
    everywhere = frontend._replace(ip=type(ip)(0))
    if frontend not in endpoints and everywhere in endpoints and is_assigned(flow.original_destination.host):
        frontend = everywhere
    return frontend in endpoints and flow.reply_source not in endpoints[frontend]


def _direction(family: int, encoded: bytes) -> tuple[int, Address, Address]:
    """Returns the protocol, the source and the destination of one direction of a flow."""
    parts = decode_attributes(encoded)
    ips = sorted(decode_attributes(parts[_TUPLE_IP]).items())
    ports = decode_attributes(parts[_TUPLE_PROTO])
    source, destination = (
        Address(socket.inet_ntop(family, ip), int.from_bytes(ports.get(port, b""), "big"))
        for (_, ip), port in zip(ips, (_SOURCE_PORT, _DESTINATION_PORT), strict=True)
    )
    return ports[_PROTO_NUM][0], source, destination
