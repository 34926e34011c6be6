"""The packets with which nodes try their paths. Pure.

A probe is an ICMP echo request, so the other node's kernel answers even while its agent is busy, down or
old. A probe that is a call also wakes that agent, which answers in spite of its machine's firewall.

Source: RFC 792, RFC 4443, RFC 7348.
"""

import struct
from enum import IntEnum
from typing import Final, NamedTuple

from orchestra.linux.ip import Ip, IpNetwork, checksum
from orchestra_agent.network.addressing.layout import gateway_of, mac_of, vni_of

# ICMP's identifiers, by which the sockets' filters know the packets. Only a call wakes the agent.
QUIET_ID = 0x4F50
CALL_ID = 0x4F51
# These are by IP version.
REQUEST: Final = {4: 8, 6: 128}
REPLY: Final = {4: 0, 6: 129}
ICMP: Final = {4: 1, 6: 58}
ETHER_TYPES: Final = {4: 0x0800, 6: 0x86DD}
IP_HEADER_BYTES: Final = {4: 20, 6: 40}

# ICMP's type, code, checksum, identifier and sequence number, and then our magic, kind and token.
_MESSAGE: Final = struct.Struct("!BBHHH4sBxI")
_MAGIC: Final = b"OPC1"
_VXLAN_HAS_VNI: Final = 0x08
_HOPS: Final = 64


class ProbeKind(IntEnum):
    """The kind of a probe, which decides the way that it takes and who answers it."""

    # It goes from gateway to gateway by the node's routes, as the packets of pods do.
    PING = 0
    # The same, as a call.
    CALL = 1
    # It goes from one machine's own address to the other's.
    MACHINE = 2
    # It goes through the tunnel whatever the routes say, and so does its answer.
    KNOCK = 3
    # It goes through the tunnel, and asks the other node to route through it too. It has no answer.
    TAKE_TUNNEL = 4
    # An agent's answer to a call. A kernel's answer has the kind of the probe.
    ANSWER = 5


class PathProbe(NamedTuple):
    """A probe or its answer."""

    kind: ProbeKind
    # The sender's number for the probe, which the answer repeats.
    token: int


def encode(version: int, probe: PathProbe, size: int = 0) -> bytes:
    """Returns the ICMP message, for an IP packet of `size` bytes if that is more than it needs.

    The checksum of IPv6 is left to the kernel, or to `tunnelled`.
    """
    type_ = (REPLY if probe.kind is ProbeKind.ANSWER else REQUEST)[version]
    identifier = QUIET_ID if probe.kind in (ProbeKind.PING, ProbeKind.ANSWER) else CALL_ID
    message = _MESSAGE.pack(type_, 0, 0, identifier, probe.token & 0xFFFF, _MAGIC, probe.kind, probe.token)
    message = message.ljust(size - IP_HEADER_BYTES[version], b"\0")
    return _with_checksum(message, 2) if version == 4 else message


def decode(message: bytes) -> PathProbe | None:
    """Reads an ICMP message. Returns None if it is no probe."""
    if len(message) < _MESSAGE.size:
        return None
    *_, magic, kind, token = _MESSAGE.unpack_from(message)
    return PathProbe(ProbeKind(kind), token) if magic == _MAGIC and kind <= max(ProbeKind) else None


def split(version: int, packet: bytes) -> tuple[bytes, bytes, bytes]:
    """Returns the source, the destination and the payload of an IP packet. Those of a cut one are cut."""
    if version == 6:
        return packet[8:24], packet[24:40], packet[40:]
    return packet[12:16], packet[16:20], packet[4 * (int.from_bytes(packet[:1]) & 0xF) :]


def tunnelled(source: Ip, to: Ip, primary: IpNetwork, probe: PathProbe) -> bytes:
    """Returns the VXLAN datagram for a probe between two gateways. `primary` is the peer's first range."""
    version = to.version
    ends = source.packed + to.packed
    message = encode(version, probe)
    if version == 4:
        head = struct.pack("!BxH4xBB2x", 0x45, IP_HEADER_BYTES[4] + len(message), _HOPS, ICMP[4])
        packet = _with_checksum(head + ends, 10) + message
    else:
        head = struct.pack("!IHBB", 6 << 28, len(message), ICMP[6], _HOPS)
        packet = head + ends + _with_checksum(message, 2, ends + struct.pack("!II", len(message), ICMP[6]))
    vxlan = struct.pack("!B3xI", _VXLAN_HAS_VNI, vni_of(primary) << 8)
    return vxlan + mac_of(gateway_of(primary)) + mac_of(source) + ETHER_TYPES[version].to_bytes(2) + packet


def _with_checksum(data: bytes, at: int, pseudo_header: bytes = b"") -> bytes:
    return data[:at] + checksum(pseudo_header + data).to_bytes(2) + data[at + 2 :]
