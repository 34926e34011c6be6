"""Encodes and decodes ARP and NDP messages as payloads of Ethernet frames. This module does no I/O.

Addresses are `bytes`: an IPv4 address (ARP) is 4 bytes long, an IPv6 address (NDP) 16, and a MAC address 6.

The byte offsets in the code are those of these formats:

- ARP: header 0-7, sender MAC 8-13, sender IP 14-17, target MAC 18-23, target IP 24-27.
- IPv6: payload length 4-5, next header 6, hop limit 7, source 8-23, destination 24-39, ICMPv6 from 40 on.
- NDP, within ICMPv6: type 0, code 1, checksum 2-3, flags 4-7, target address 8-23, then options.

Source: RFC 826 and RFC 5227 (ARP), RFC 4861 (NDP), RFC 2464 (IPv6 over Ethernet).
"""

import struct
from dataclasses import dataclass
from typing import Final

from orchestra.linux.ip import checksum

# EtherTypes.
ARP = 0x0806
IPV6 = 0x86DD
BROADCAST: Final = b"\xff" * 6
# The IP protocol number of ICMPv6, and the ICMPv6 types of NDP's query and reply.
ICMPV6 = 58
SOLICITATION = 135
NEIGHBOUR_ADVERTISEMENT = 136

# ARP headers: hardware type Ethernet, protocol IPv4, the two address lengths, and the operation.
_ARP_REQUEST: Final = struct.pack("!HHBBH", 1, 0x0800, 6, 4, 1)
_ARP_REPLY: Final = _ARP_REQUEST[:-1] + b"\x02"
# Flags of a neighbour advertisement.
_SOLICITED = 0x40
_OVERRIDE = 0x20
# The multicast group ff02::1. The MAC address of a group is 33:33 and the group's last four bytes.
_ALL_NODES: Final = b"\xff\x02" + bytes(13) + b"\x01"
_ALL_NODES_MAC: Final = b"\x33\x33" + _ALL_NODES[-4:]


@dataclass(frozen=True, slots=True)
class Frame:
    """An Ethernet frame to send."""

    ether_type: int
    destination_mac: bytes
    payload: bytes


@dataclass(frozen=True, slots=True)
class AddressQuery:
    """An ARP request or a neighbour solicitation, with which a neighbour looks up a MAC address."""

    # The IP address that the neighbour wants to resolve.
    target: bytes
    # The neighbour's own IP address.
    source: bytes
    # The neighbour's own MAC address.
    mac: bytes


def decode_query(ether_type: int, payload: bytes, mac: bytes) -> AddressQuery | None:
    """Decodes an ARP request or a neighbour solicitation, and returns None for anything else.

    `mac` is the source MAC address of the Ethernet frame that carried `payload`.
    """
    if ether_type == ARP:
        source = payload[14:18]
        target = payload[24:28]
        # A request for the sender's own address is a gratuitous ARP, which expects no reply.
        is_query = len(payload) >= 28 and payload.startswith(_ARP_REQUEST) and source != target
        return AddressQuery(target, source, payload[8:14]) if is_query else None
    length = int.from_bytes(payload[4:6])
    message = payload[40 : 40 + length]
    if (
        # Truncated, or shorter than the 24 bytes that an NDP message has before its options.
        len(message) < max(length, 24)
        # A hop limit of 255 proves that no router has forwarded the packet.
        or (payload[6], payload[7], message[0], message[1]) != (ICMPV6, 255, SOLICITATION, 0)
        or length % 8 != 0
        or _checksum(payload[8:40], message) != 0
    ):
        return None
    return AddressQuery(message[8:24], payload[8:24], mac)


def reply_frame(query: AddressQuery, mac: bytes) -> Frame:
    """Returns the reply to a query, which states that the queried address is at `mac`."""
    if len(query.target) == 4:
        return Frame(ARP, query.mac, _ARP_REPLY + mac + query.target + query.mac + query.source)
    if not any(query.source):
        # Duplicate address detection: the neighbour has no address yet, so the reply is multicast.
        return announcement_frame(query.target, mac)
    flags = _SOLICITED | _OVERRIDE
    return Frame(IPV6, query.mac, _neighbour_advertisement(query.target, mac, query.source, flags))


def announcement_frame(address: bytes, mac: bytes) -> Frame:
    """Returns the frame that tells all neighbours that the address has moved to `mac`.

    It is a gratuitous ARP request or an unsolicited neighbour advertisement.
    """
    if len(address) == 4:
        return Frame(ARP, BROADCAST, _ARP_REQUEST + mac + address + bytes(6) + address)
    return Frame(IPV6, _ALL_NODES_MAC, _neighbour_advertisement(address, mac, _ALL_NODES, _OVERRIDE))


def probe_frame(address: bytes, mac: bytes) -> Frame:
    """Returns the frame that asks whether any neighbour has the address, without changing their caches.

    It is an ARP probe, or the neighbour solicitation of duplicate address detection.
    """
    if len(address) == 4:
        # The sender IP and the target MAC are all zeros.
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
    """Returns the multicast group to which neighbours send their solicitations for an IPv6 address."""
    return b"\xff\x02" + bytes(9) + b"\x01\xff" + address[-3:]


def _neighbour_advertisement(target: bytes, mac: bytes, destination: bytes, flags: int) -> bytes:
    # Option 2 is the target's MAC address. Its length is 1, in units of 8 bytes.
    message = bytearray(struct.pack("!B3xB3x16sBB6s", NEIGHBOUR_ADVERTISEMENT, flags, target, 2, 1, mac))
    return _icmpv6_packet(target, destination, message)


def _icmpv6_packet(source: bytes, destination: bytes, message: bytearray) -> bytes:
    """Fills in the message's checksum, and returns the message with an IPv6 header before it."""
    message[2:4] = _checksum(source + destination, bytes(message)).to_bytes(2)
    # The header's first four bits are the IP version, 6.
    return struct.pack("!IHBB", 6 << 28, len(message), ICMPV6, 255) + source + destination + message


def _checksum(addresses: bytes, message: bytes) -> int:
    """Computes the checksum over an ICMPv6 message of even length, including its checksum field.

    If that field is zero, the result is the value to put there. If it is correct already, the result is 0.
    `addresses` is the packet's source address followed by its destination address.
    """
    return checksum(addresses + struct.pack("!II", len(message), ICMPV6) + message)
