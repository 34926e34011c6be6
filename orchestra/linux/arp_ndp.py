"""Encodes and decodes ARP and NDP messages as payloads of Ethernet frames. Pure.

Agents use them to announce LoadBalancer addresses, and masters to announce their virtual IP.

Source: RFC 826 and RFC 5227 (ARP), RFC 4861 (NDP), RFC 2464 (IPv6 over Ethernet).
"""

import struct
from typing import Final

from orchestra.base.records import dataclass
from orchestra.linux.ip import checksum

# EtherTypes.
ARP = 0x0806
IPV6 = 0x86DD
BROADCAST: Final = b"\xff" * 6
ICMPV6 = 58
SOLICITATION = 135
NEIGHBOUR_ADVERTISEMENT = 136

_ARP_REQUEST: Final = struct.pack("!HHBBH", 1, 0x0800, 6, 4, 1)
_ARP_REPLY: Final = _ARP_REQUEST[:-1] + b"\x02"
_SOLICITED = 0x40
_OVERRIDE = 0x20
_ALL_NODES: Final = b"\xff\x02" + bytes(13) + b"\x01"
_ALL_NODES_MAC: Final = b"\x33\x33" + _ALL_NODES[-4:]


@dataclass(frozen=True, slots=True)
class Frame:
    """An Ethernet frame to send."""

    ether_type: int
    # The hardware address of the receiver.
    destination_mac: bytes
    payload: bytes


@dataclass(frozen=True, slots=True)
class AddressQuery:
    """An ARP request or a neighbour solicitation, in which a neighbour asks who has an address."""

    # The IP address that is asked for.
    target: bytes
    # The neighbour's own IP address.
    source: bytes
    # The neighbour's hardware address.
    mac: bytes


def decode_query(ether_type: int, payload: bytes, mac: bytes) -> AddressQuery | None:
    """Decodes an ARP request or a neighbour solicitation, and returns None for anything else.

    `mac` is the source address of the frame.
    """
    if ether_type == ARP:
        source = payload[14:18]
        target = payload[24:28]
        # A request for the sender's own address is an announcement.
        asks = len(payload) >= 28 and payload.startswith(_ARP_REQUEST) and source != target
        return AddressQuery(target, source, payload[8:14]) if asks else None
    length = int.from_bytes(payload[4:6])
    message = payload[40 : 40 + length]
    if (
        len(message) < max(length, 24)
        # A hop limit of 255 proves that no router has forwarded it.
        or (payload[6], payload[7], message[0], message[1]) != (ICMPV6, 255, SOLICITATION, 0)
        or length % 8
        or _checksum(payload[8:40], message)
    ):
        return None
    return AddressQuery(message[8:24], payload[8:24], mac)


def reply_frame(question: AddressQuery, mac: bytes) -> Frame:
    """Returns the frame that tells the asking neighbour that the address is at `mac`."""
    if len(question.target) == 4:
        return Frame(ARP, question.mac, _ARP_REPLY + mac + question.target + question.mac + question.source)
    if not any(question.source):
        # Duplicate address detection: the neighbour has no address yet.
        return announcement_frame(question.target, mac)
    flags = _SOLICITED | _OVERRIDE
    return Frame(IPV6, question.mac, _neighbour_advertisement(question.target, mac, question.source, flags))


def announcement_frame(address: bytes, mac: bytes) -> Frame:
    """Returns the frame that tells all neighbours that the address has moved to `mac`.

    It is a gratuitous ARP request or an unsolicited neighbour advertisement.
    """
    if len(address) == 4:
        return Frame(ARP, BROADCAST, _ARP_REQUEST + mac + address + bytes(6) + address)
    return Frame(IPV6, _ALL_NODES_MAC, _neighbour_advertisement(address, mac, _ALL_NODES, _OVERRIDE))


def probe_frame(address: bytes, mac: bytes) -> Frame:
    """Returns the frame that asks whether any neighbour has the address, and changes nobody's cache.

    It is an ARP probe, or the neighbour solicitation of duplicate address detection.
    """
    if len(address) == 4:
        return Frame(ARP, BROADCAST, _ARP_REQUEST + mac + bytes(4) + bytes(6) + address)
    group = solicited_node_group(address)
    message = bytearray(struct.pack("!B7x16s", SOLICITATION, address))
    return Frame(IPV6, b"\x33\x33" + group[-4:], _icmpv6_packet(bytes(16), group, message))


def address_in_reply(ether_type: int, payload: bytes) -> bytes | None:
    """Returns the address that an ARP reply or a neighbour advertisement is about, or else None."""
    if ether_type == ARP:
        return payload[14:18] if payload.startswith(_ARP_REPLY) else None
    is_advertisement = len(payload) >= 64 and (payload[6], payload[40]) == (ICMPV6, NEIGHBOUR_ADVERTISEMENT)
    return payload[48:64] if is_advertisement else None


def solicited_node_group(address: bytes) -> bytes:
    """The multicast group in which neighbours ask for an IPv6 address."""
    return b"\xff\x02" + bytes(9) + b"\x01\xff" + address[-3:]


def _neighbour_advertisement(target: bytes, mac: bytes, to: bytes, flags: int) -> bytes:
    # Option 2, of one unit of 8 bytes, is the target's hardware address.
    message = bytearray(struct.pack("!B3xB3x16sBB6s", NEIGHBOUR_ADVERTISEMENT, flags, target, 2, 1, mac))
    return _icmpv6_packet(target, to, message)


def _icmpv6_packet(source: bytes, to: bytes, message: bytearray) -> bytes:
    """Fills in the message's checksum, and puts an IPv6 header before it."""
    message[2:4] = _checksum(source + to, bytes(message)).to_bytes(2)
    return struct.pack("!IHBB", 6 << 28, len(message), ICMPV6, 255) + source + to + message


def _checksum(addresses: bytes, message: bytes) -> int:
    """Returns the checksum of an ICMPv6 message of even length, or 0 if it already holds the right one."""
    return checksum(addresses + struct.pack("!II", len(message), ICMPV6) + message)
