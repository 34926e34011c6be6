"""Lists and deletes the kernel's connection tracking entries over netlink, like the `conntrack` tool.

Functions that call the kernel block, and raise OSError.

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

# Message types: the subsystem NFNL_SUBSYS_CTNETLINK in the high byte, and the operation in the low byte.
_CT_GET = 1 << 8 | 1
_CT_DELETE = 1 << 8 | 2
# Each message begins with struct nfgenmsg, whose first byte is the address family. Attributes follow.
_NFGENMSG_BYTES = 4
# The attributes of an entry.
_CTA_TUPLE_ORIG = 1
_CTA_TUPLE_REPLY = 2
_CTA_STATUS = 3
_CTA_PROTOINFO = 4
_CTA_FILTER = 25
_CTA_STATUS_MASK = 26
# Nested attributes.
_CTA_TUPLE_IP = 1
_CTA_TUPLE_PROTO = 2
_CTA_PROTO_NUM = 1
_CTA_PROTO_SRC_PORT = 2
_CTA_PROTO_DST_PORT = 3
_CTA_PROTOINFO_TCP = 1
_CTA_PROTOINFO_TCP_STATE = 1
_CTA_FILTER_ORIG_FLAGS = 1
# The filter flags, which select the fields of the original tuple that a dump compares.
_FILTER_BY_PROTOCOL = 1 << 3
_FILTER_BY_DESTINATION_PORT = 1 << 5
# The status bit of an entry whose destination is translated.
_IPS_DST_NAT = struct.pack("!I", 1 << 5)
# The TCP states from SYN_RECV to CLOSE_WAIT. A connection that one peer has closed may still carry a
# response.
_OPEN_STATES: Final = range(2, 6)
# By address family: extracts the original destination's address and port from an encoded entry. The kernel
# puts CTA_TUPLE_ORIG first, so both are always at the same offsets.
_ORIGINAL_DESTINATION: Final[dict[int, struct.Struct]] = {
    socket.AF_INET: struct.Struct("!24x4s24xH"),
    socket.AF_INET6: struct.Struct("!36x16s24xH"),
}


class ConntrackEntry(NamedTuple):
    """One tracked connection or flow. Its ports are 0 if the protocol has none."""

    protocol: int
    # The source and the destination of the first packet, before any NAT.
    client: Address
    original_destination: Address
    # The source and the destination of replies. After DNAT, `reply_source` is the real endpoint. After SNAT,
    # `reply_destination` differs from `client`.
    reply_source: Address
    reply_destination: Address
    # The body of a netlink request that identifies this entry.
    key: bytes


def _dump_filter(protocol: int, destination_port: int | None = None) -> bytes:
    """Encodes a filter for `dump_entries`. Kernels before 5.8 ignore it, and list all entries."""
    fields = encode_attribute(_CTA_PROTO_NUM, bytes((protocol,)))
    flags = _FILTER_BY_PROTOCOL
    if destination_port is not None:
        fields += encode_attribute(_CTA_PROTO_DST_PORT, struct.pack("!H", destination_port))
        flags |= _FILTER_BY_DESTINATION_PORT
    original = encode_attribute(_CTA_TUPLE_ORIG | NESTED, encode_attribute(_CTA_TUPLE_PROTO | NESTED, fields))
    return original + encode_attribute(_CTA_FILTER | NESTED, encode_attribute(_CTA_FILTER_ORIG_FLAGS, flags))


def dump_entries(kernel: Netlink, family: int, dump_filter: bytes = b"") -> Iterator[bytes]:
    """Yields the encoded entries of an address family, which `decode_entry` can decode."""
    return kernel.iter_replies(_CT_GET, bytes((family, 0, 0, 0)) + dump_filter, DUMP)


def dump_dnat_tcp_entries(kernel: Netlink, family: int, ports: Collection[int]) -> Iterator[bytes]:
    """Yields the encoded entries of the TCP connections with DNAT whose client connected to one of `ports`.

    It may yield other entries too, so the caller has to check each. The kernel can filter by only one port,
    and older kernels ignore filters.
    """
    only_port = next(iter(ports)) if len(ports) == 1 else None
    only_dnat = encode_attribute(_CTA_STATUS, _IPS_DST_NAT) + encode_attribute(_CTA_STATUS_MASK, _IPS_DST_NAT)
    return dump_entries(kernel, family, _dump_filter(socket.IPPROTO_TCP, only_port) + only_dnat)


def original_destination_of(entry: bytes) -> tuple[bytes, int]:
    """Returns the packed address and the port that the client connected to, faster than `decode_entry`."""
    return _ORIGINAL_DESTINATION[entry[0]].unpack_from(entry)


def is_open(entry: bytes) -> bool:
    """Returns whether an encoded entry is a TCP connection that has been accepted and has not ended."""
    protocol_info = decode_attributes(entry, _NFGENMSG_BYTES).get(_CTA_PROTOINFO, b"")
    tcp_info = decode_attributes(protocol_info).get(_CTA_PROTOINFO_TCP, b"")
    state = decode_attributes(tcp_info).get(_CTA_PROTOINFO_TCP_STATE, b"")
    return int.from_bytes(state, "big") in _OPEN_STATES


def decode_entry(entry: bytes) -> ConntrackEntry:
    """Decodes an entry of a dump."""
    parts = decode_attributes(entry, _NFGENMSG_BYTES)
    family = entry[0]
    protocol, client, original_destination = _decode_tuple(family, parts[_CTA_TUPLE_ORIG])
    _, reply_source, reply_destination = _decode_tuple(family, parts[_CTA_TUPLE_REPLY])
    key = bytes((family, 0, 0, 0)) + encode_attribute(_CTA_TUPLE_ORIG | NESTED, parts[_CTA_TUPLE_ORIG])
    return ConntrackEntry(protocol, client, original_destination, reply_source, reply_destination, key)


def delete(kernel: Netlink, flow: ConntrackEntry) -> None:
    """Deletes an entry, unless it has expired since it was listed."""
    with contextlib.suppress(FileNotFoundError):
        kernel.request(_CT_DELETE, flow.key)


@netns.in_pod_network
def delete_stale_flows(endpoints: Mapping[NatFrontend, Collection[Address]]) -> None:
    """Deletes each UDP flow that goes to one of these frontends, but not to one of its current endpoints.

    A UDP flow is never closed, so a client that keeps sending would otherwise stay with a removed endpoint.
    """
    ports = {frontend.port for frontend in endpoints}
    only_udp = _dump_filter(socket.IPPROTO_UDP)
    # The dump is still being read during the deletions, so they use a second socket.
    with Netlink(NETFILTER) as listing, Netlink(NETFILTER) as deleting:
        for family in {family_of(frontend.ip) for frontend in endpoints}:
            for flow in map(decode_entry, dump_entries(listing, family, only_udp)):
                is_candidate = flow.protocol == socket.IPPROTO_UDP and flow.original_destination.port in ports
                if is_candidate and _is_stale(flow, endpoints):
                    delete(deleting, flow)


@netns.in_pod_network
def delete_flows_of(addresses: Collection[str]) -> None:
    """Deletes the entries that have one of these addresses at either end."""
    with Netlink(NETFILTER) as listing, Netlink(NETFILTER) as deleting:
        for ip in map(ip_address, addresses):
            entries = (each for each in dump_entries(listing, family_of(ip)) if ip.packed in each)
            for flow in map(decode_entry, entries):
                if ip in (ip_address(flow.client.host), ip_address(flow.reply_source.host)):
                    delete(deleting, flow)


def _is_stale(flow: ConntrackEntry, endpoints: Mapping[NatFrontend, Collection[Address]]) -> bool:
    ip = ip_address(flow.original_destination.host)
    frontend = NatFrontend(ip, socket.IPPROTO_UDP, flow.original_destination.port)
    # A hostPort at the wildcard address (0.0.0.0 or ::) applies to every local address (`is_assigned`).
    wildcard = frontend._replace(ip=type(ip)(0))
    if frontend not in endpoints and wildcard in endpoints and is_assigned(flow.original_destination.host):
        frontend = wildcard
    return frontend in endpoints and flow.reply_source not in endpoints[frontend]


def _decode_tuple(family: int, encoded: bytes) -> tuple[int, Address, Address]:
    """Returns the protocol, the source and the destination of one direction of a flow."""
    parts = decode_attributes(encoded)
    # In both families, the attribute of the source address has a lower type than that of the destination.
    (_, source_ip), (_, destination_ip) = sorted(decode_attributes(parts[_CTA_TUPLE_IP]).items())
    protocol_fields = decode_attributes(parts[_CTA_TUPLE_PROTO])
    source_port = int.from_bytes(protocol_fields.get(_CTA_PROTO_SRC_PORT, b""), "big")
    destination_port = int.from_bytes(protocol_fields.get(_CTA_PROTO_DST_PORT, b""), "big")
    return (
        protocol_fields[_CTA_PROTO_NUM][0],
        Address(socket.inet_ntop(family, source_ip), source_port),
        Address(socket.inet_ntop(family, destination_ip), destination_port),
    )
