"""The format of the probes with which nodes test the network paths between them.

A probe is an ICMP echo request, so the other node's kernel replies even while the agent there is busy or
down. For most kinds of probes, a working agent sends a second reply. It captures probes with a packet socket,
as tcpdump does, so it replies even if its node's firewall drops pings.

A node's *gateway* is the first host address of its pod CIDR, such as 10.244.1.1.

Source: RFC 792, RFC 4443, RFC 7348.
"""

import struct
from enum import IntEnum
from typing import Final, NamedTuple

from orchestra.linux.ip import Ip, IpNetwork, checksum
from orchestra_agent.network.addressing.layout import gateway_of, mac_of, vni_of

# The values of the ICMP identifier field. The filter on the agent's packet socket passes only echo requests
# with AGENT_ID, so one with KERNEL_ONLY_ID is answered only by the kernel. An agent's reply also carries
# KERNEL_ONLY_ID.
KERNEL_ONLY_ID = 0x4F50
AGENT_ID = 0x4F51
# These five tables are keyed by IP version. The first two have ICMP message types.
ECHO_REQUEST: Final = {4: 8, 6: 128}
ECHO_REPLY: Final = {4: 0, 6: 129}
# The IP protocol number of ICMP or ICMPv6.
ICMP: Final = {4: 1, 6: 58}
ETHER_TYPES: Final = {4: 0x0800, 6: 0x86DD}
IP_HEADER_BYTES: Final = {4: 20, 6: 40}

# ICMP's type, code, checksum, identifier and sequence number, and then the payload: _MAGIC, kind and token.
_MESSAGE: Final = struct.Struct("!BBHHH4sBxI")
_MAGIC: Final = b"OPC1"
_ICMP_CHECKSUM_OFFSET: Final = 2
_IPV4_CHECKSUM_OFFSET: Final = 10
_VXLAN_HAS_VNI: Final = 0x08
_TTL: Final = 64


class ProbeKind(IntEnum):
    """The kind of a probe, which decides how it travels and what replies. The values are sent in packets."""

    # Goes from gateway to gateway along the node's routes, as pods' packets do. Only the kernel replies.
    KERNEL_PING = 0
    # The same, but the other node's agent receives it and replies too, as it does for the next two kinds.
    AGENT_PING = 1
    # Goes from one node's ordinary address (its InternalIP) to the other's, outside the pod network.
    NODE_ADDRESS_PING = 2
    # Goes through the tunnel regardless of the routes, and so does the agent's reply.
    TUNNEL_PING = 3
    # Goes through the tunnel, and asks the other node to route through it too. Its agent does not reply.
    USE_TUNNEL = 4
    # An agent's reply. The kernel's reply is an exact echo, and so has the kind of the probe.
    AGENT_REPLY = 5
    # Like AGENT_PING, but the agent replies only if it has no session with a master, and only its reply
    # counts.
    WITNESS_PING = 6


class PathProbe(NamedTuple):
    """The payload of a probe or of its reply."""

    kind: ProbeKind
    # The sender's 32-bit number for the probe, which the reply repeats.
    token: int


def encode(version: int, probe: PathProbe, size: int = 0) -> bytes:
    """Returns a probe's ICMP message, padded so that its IP packet has at least `size` bytes.

    Padded probes measure a path's MTU. The ICMPv6 checksum depends on the addresses, so it is left to the
    kernel or to `encode_in_vxlan`.
    """
    icmp_type = ECHO_REPLY[version] if probe.kind is ProbeKind.AGENT_REPLY else ECHO_REQUEST[version]
    identifier = KERNEL_ONLY_ID if probe.kind in (ProbeKind.KERNEL_PING, ProbeKind.AGENT_REPLY) else AGENT_ID
    sequence = probe.token & 0xFFFF
    message = _MESSAGE.pack(icmp_type, 0, 0, identifier, sequence, _MAGIC, probe.kind, probe.token)
    message = message.ljust(size - IP_HEADER_BYTES[version], b"\0")
    return _with_checksum(message, _ICMP_CHECKSUM_OFFSET) if version == 4 else message


def decode(message: bytes) -> PathProbe | None:
    """Decodes an ICMP message. Returns None if it is neither a probe nor a reply to one."""
    if len(message) < _MESSAGE.size:
        return None
    *_, magic, kind, token = _MESSAGE.unpack_from(message)
    return PathProbe(ProbeKind(kind), token) if magic == _MAGIC and kind <= max(ProbeKind) else None


def split_ip_packet(version: int, packet: bytes) -> tuple[bytes, bytes, bytes]:
    """Returns the source, the destination and the payload of an IP packet.

    A truncated packet gives short or empty values rather than an error.
    """
    if version == 6:
        return packet[8:24], packet[24:40], packet[40:]
    header_bytes = 4 * (int.from_bytes(packet[:1]) & 0xF)
    return packet[12:16], packet[16:20], packet[header_bytes:]


def encode_in_vxlan(source: Ip, destination: Ip, peer_primary_cidr: IpNetwork, probe: PathProbe) -> bytes:
    """Returns the UDP payload that carries a probe between two gateways through the tunnel.

    `peer_primary_cidr` is the other node's first pod CIDR. Each node has its own VXLAN network identifier
    (VNI) and MAC address, which are computed from that CIDR.
    """
    version = destination.version
    addresses = source.packed + destination.packed
    message = encode(version, probe)
    if version == 4:
        # 0x45 means IPv4 with a header of five 32-bit words.
        header = struct.pack("!BxH4xBB2x", 0x45, IP_HEADER_BYTES[4] + len(message), _TTL, ICMP[4])
        packet = _with_checksum(header + addresses, _IPV4_CHECKSUM_OFFSET) + message
    else:
        header = struct.pack("!IHBB", 6 << 28, len(message), ICMP[6], _TTL)
        pseudo_header = addresses + struct.pack("!II", len(message), ICMP[6])
        packet = header + addresses + _with_checksum(message, _ICMP_CHECKSUM_OFFSET, pseudo_header)
    vxlan = struct.pack("!B3xI", _VXLAN_HAS_VNI, vni_of(peer_primary_cidr) << 8)
    # The MAC address of each end is computed from its gateway address, so no ARP is needed.
    ethernet = mac_of(gateway_of(peer_primary_cidr)) + mac_of(source) + ETHER_TYPES[version].to_bytes(2)
    return vxlan + ethernet + packet


def _with_checksum(data: bytes, offset: int, pseudo_header: bytes = b"") -> bytes:
    return data[:offset] + checksum(pseudo_header + data).to_bytes(2) + data[offset + 2 :]
