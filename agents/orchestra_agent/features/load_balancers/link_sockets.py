"""The raw sockets with which a node announces LoadBalancer addresses on one Ethernet interface (*link*).

Several agents may run on one machine, and are then *siblings*.

These are packet sockets, so no IP firewall interferes. Source: packet(7).
"""

import errno
import socket
import struct
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Final

from orchestra.linux import arp_ndp
from orchestra.linux.netlink import Netlink, decode_attributes
from orchestra.linux.rtnetlink import Link
from orchestra.linux.socket_filter import JUMP_IF_EQUAL, LOAD_BYTE, RETURN, attach_filter
from orchestra_agent.features.load_balancers import advertisements
from orchestra_agent.features.load_balancers.blocks import Blocks, addresses_in, difference
from orchestra_agent.features.load_balancers.election import PING_BLOCKS, Advertisement

# `_read` takes at most this many frames from a socket at a time, so that a flood does not delay the sending
# of the next advertisement.
_READS_MAX: Final = 16
_FRAME_BYTES: Final = 1500
# These errors mean that the interface is busy, down or gone. They are treated like a lost frame, which the
# election, ARP and NDP all tolerate.
_TRANSIENT_ERRORS: Final = (errno.EAGAIN, errno.ENOBUFS, errno.ENETDOWN, errno.ENXIO, errno.ENODEV)
_RTM_GETSTATS = 94
_IFLA_STATS_LINK_64 = 1
_IPV6_PREFIX_BYTES = 15
# A classic BPF filter that accepts only neighbour solicitations. Byte 6 of an IPv6 packet is its next header,
# and byte 40 the ICMPv6 type. An instruction is (opcode, jump if true, jump if false, operand).
_ONLY_SOLICITATIONS: Final = (
    (LOAD_BYTE, 0, 0, 6),
    (JUMP_IF_EQUAL, 0, 3, arp_ndp.ICMPV6),
    (LOAD_BYTE, 0, 0, 40),
    (JUMP_IF_EQUAL, 0, 1, arp_ndp.SOLICITATION),
    (RETURN, 0, 0, _FRAME_BYTES),
    (RETURN, 0, 0, 0),
)


class LinkSockets:
    """The sockets for one link. No method blocks, and each may raise OSError."""

    def __init__(self, link: Link) -> None:
        self._link = link
        with ExitStack() as stack:
            # Receives the advertisements of other machines, and sends all frames.
            self._peers = _open(stack, link.name, advertisements.ETHER_TYPE)
            # A machine does not receive its own frames, so siblings get a copy over loopback.
            self._siblings = _open(stack, "lo", advertisements.ETHER_TYPE)
            # The sockets for ARP requests and neighbour solicitations, by EtherType.
            self._query_sockets = {
                ether_type: _open(stack, link.name, ether_type) for ether_type in (arp_ndp.ARP, arp_ndp.IPV6)
            }
            self._netlink = stack.enter_context(Netlink())
            self._stack = stack.pop_all()
        # The sockets that the caller must poll for input.
        self.readers = (self._peers, self._siblings, *self._query_sockets.values())
        # The copies on loopback begin with this, to show which link they are about.
        self._link_tag = link.ifindex.to_bytes(4)
        # The sockets that join IPv6 multicast groups, by address prefix. The kernel limits the groups of one
        # socket, so each handles only the up to 256 addresses of one prefix.
        self._group_sockets: dict[bytes, socket.socket] = {}
        # The IPv6 addresses whose groups have been joined.
        self._joined: Blocks = {}

    def advertise(self, advertisement: Advertisement) -> None:
        """Sends an advertisement to every agent on the link."""
        for payload in advertisements.encode_advertisement(advertisement):
            self.send(arp_ndp.Frame(advertisements.ETHER_TYPE, arp_ndp.BROADCAST, payload))
            # An agent that holds no address sends the placeholder PING_BLOCKS, only to test whether a
            # holder's interface still receives frames. A copy over loopback would not test that.
            lists_addresses = advertisement.blocks != PING_BLOCKS
            if lists_addresses:
                self.send(
                    arp_ndp.Frame(advertisements.ETHER_TYPE, arp_ndp.BROADCAST, self._link_tag + payload),
                    "lo",
                )

    def send(self, frame: arp_ndp.Frame, device: str = "") -> None:
        """Sends a frame on the interface `device`, by default this link. The frame may get lost."""
        try:
            # The address is (interface, protocol, packet type, hardware type, MAC). Sending ignores the 0s.
            self._peers.sendto(
                frame.payload, (device or self._link.name, frame.ether_type, 0, 0, frame.destination_mac)
            )
        except OSError as error:
            if error.errno not in _TRANSIENT_ERRORS:
                raise

    def advertisements(self) -> Iterator[tuple[Advertisement, bool]]:
        """Yields a bounded number of the waiting advertisements, each with whether a sibling sent it."""
        for reader, device, tag in (
            (self._peers, self._link.name, b""),
            (self._siblings, "lo", self._link_tag),
        ):
            for payload, _ in _read(reader, device):
                if not payload.startswith(tag):
                    continue
                if advertisement := advertisements.decode_advertisement(payload[len(tag) :]):
                    yield advertisement, reader is self._siblings

    def address_queries(self) -> Iterator[arp_ndp.AddressQuery]:
        """Yields a bounded number of the ARP requests and neighbour solicitations that have arrived."""
        for ether_type, reader in self._query_sockets.items():
            for payload, mac in _read(reader, self._link.name):
                if query := arp_ndp.decode_query(ether_type, payload, mac):
                    yield query

    def packets_received(self) -> int:
        """Returns the kernel's count of packets received. An increase shows that the link still works."""
        # A struct if_stats_msg: the interface, and a mask of the statistics to return.
        request = struct.pack("=4xII", self._link.ifindex, 1 << (_IFLA_STATS_LINK_64 - 1))
        counters = decode_attributes(self._netlink.request(_RTM_GETSTATS, request)[0], len(request))
        # The first of the counters is rx_packets.
        return int(struct.unpack_from("=Q", counters[_IFLA_STATS_LINK_64])[0])

    def listen_for(self, addresses: Blocks) -> None:
        """Joins the solicited-node multicast groups of the IPv6 addresses in the set, and leaves the others.

        Switches and the network card then pass on the solicitations for just these addresses.
        """
        wanted = {prefix: bits for prefix, bits in addresses.items() if len(prefix) == _IPV6_PREFIX_BYTES}
        for prefix in wanted.keys() - self._group_sockets.keys():
            self._group_sockets[prefix] = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
        for option, changed in (
            (socket.IPV6_LEAVE_GROUP, difference(self._joined, wanted)),
            (socket.IPV6_JOIN_GROUP, difference(wanted, self._joined)),
        ):
            for address in addresses_in(changed):
                request = arp_ndp.solicited_node_group(address) + struct.pack("=I", self._link.ifindex)
                self._group_sockets[address[:-1]].setsockopt(socket.IPPROTO_IPV6, option, request)
        for prefix in self._group_sockets.keys() - wanted.keys():
            self._group_sockets.pop(prefix).close()
        self._joined = wanted

    def close(self) -> None:
        """Closes all sockets. The kernel takes some milliseconds for each."""
        for group_socket in self._group_sockets.values():
            group_socket.close()
        self._stack.close()


def _open(stack: ExitStack, device: str, ether_type: int) -> socket.socket:
    packet_socket = stack.enter_context(socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, 0))
    packet_socket.setblocking(False)
    if ether_type == arp_ndp.IPV6:
        attach_filter(packet_socket, _ONLY_SOLICITATIONS)
    packet_socket.bind((device, ether_type))
    return packet_socket


def _read(reader: socket.socket, device: str) -> Iterator[tuple[bytes, bytes]]:
    """Yields the payload and the sender's hardware address of each waiting frame, up to _READS_MAX."""
    for _ in range(_READS_MAX):
        try:
            payload, (arrival_device, _, packet_type, _, mac) = reader.recvfrom(_FRAME_BYTES)
        except OSError as error:
            if error.errno in _TRANSIENT_ERRORS:
                return
            raise
        # The socket also gets the frames of VLANs on this interface, and frames for other machines.
        if arrival_device == device and packet_type != socket.PACKET_OTHERHOST:
            yield payload, mac
