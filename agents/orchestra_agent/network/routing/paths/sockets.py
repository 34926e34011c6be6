"""The sockets through which a node sends and receives the ICMP probes that test its paths to other nodes.

There are three types:

- a raw ICMP socket for each IP version sends probes and replies, and receives replies;
- a packet socket for each IP version receives other nodes' probes, before the firewall can drop them;
- a UDP socket sends the packets that must go through the VXLAN tunnel regardless of the routes.

Source: raw(7), packet(7), ip(7), ipv6(7).
"""

import asyncio
import contextlib
import socket
import struct
from collections.abc import Callable, Iterator
from typing import Final, Self

from orchestra.linux import socket_filter as bpf
from orchestra.linux.ip import Ip
from orchestra.linux.rtnetlink import family_of
from orchestra_agent.network.addressing.layout import POD_DEVICE_PREFIX, VXLAN_PORT, NetworkLayout, gateway_of
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.routing.paths import probes
from orchestra_agent.network.routing.paths.probes import PathProbe, ProbeKind
from orchestra_agent.network.routing.peers import PeerPath

_IP_PKTINFO = 8
_IP_MTU_DISCOVER = 10
_IPV6_MTU_DISCOVER = 23
# Forbids fragmentation, and sends a packet even if it is larger than the route's MTU.
_PMTUDISC_PROBE: Final = 3
# The socket filters truncate each packet to this many bytes, which include everything that is decoded.
_READ_BYTES: Final = 128
# One event loop iteration reads at most this many packets, so that a flood cannot stall the agent.
_READS_MAX: Final = 64
_TUNNEL_KINDS: Final = (ProbeKind.TUNNEL_PING, ProbeKind.USE_TUNNEL)
# Creates a socket in the network namespace that has the routes to pods. A rootless agent is itself outside of
# that namespace.
_open_socket: Final = netns.in_pod_network(socket.socket)


class ProbeSockets:
    """A context manager that opens the sockets, which can raise OSError, and reads them on the event loop.

    `on_reply` is called with the sender's packed IP address and each reply to this node's probes. `on_probe`
    is called in the same way for each probe from another node.
    """

    def __init__(
        self,
        layout: NetworkLayout,
        on_reply: Callable[[bytes, PathProbe], None],
        on_probe: Callable[[bytes, PathProbe], None],
    ) -> None:
        self._layout = layout
        self._on_reply = on_reply
        self._on_probe = on_probe
        # This node's own address in its pod CIDR, by IP version.
        self._gateways = {family.version: family.gateway for family in layout.families}
        self._own_addresses = {ip.packed for ip in (layout.address, *self._gateways.values())}
        # The raw ICMP sockets, by IP version.
        self._raw: dict[int, socket.socket] = {}
        self._stack = contextlib.ExitStack()

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as stack:
            self._udp = stack.enter_context(_open_socket(family_of(self._layout.address), socket.SOCK_DGRAM))
            self._udp.setblocking(False)
            for version in {self._layout.address.version, *self._gateways}:
                self._open(stack, version)
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def _open(self, stack: contextlib.ExitStack, version: int) -> None:
        family = socket.AF_INET if version == 4 else socket.AF_INET6
        raw = stack.enter_context(_open_socket(family, socket.SOCK_RAW, probes.ICMP[version]))
        self._raw[version] = raw
        if version == 4:
            raw.setsockopt(socket.IPPROTO_IP, _IP_MTU_DISCOVER, _PMTUDISC_PROBE)
        else:
            raw.setsockopt(socket.IPPROTO_IPV6, _IPV6_MTU_DISCOVER, _PMTUDISC_PROBE)
        bpf.attach_filter(raw, _reply_filter(version))
        ether_type = socket.htons(probes.ETHER_TYPES[version])
        packet_socket = stack.enter_context(_open_socket(socket.AF_PACKET, socket.SOCK_DGRAM, ether_type))
        bpf.attach_filter(packet_socket, _probe_filter(version))
        loop = asyncio.get_running_loop()
        for sock, read in ((raw, self._read_replies), (packet_socket, self._read_probes)):
            sock.setblocking(False)
            loop.add_reader(sock.fileno(), read, sock, version)
            stack.callback(loop.remove_reader, sock.fileno())

    def send(
        self, path: PeerPath, probe: PathProbe, size: int = 0, *, in_reply_to: ProbeKind | None = None
    ) -> None:
        """Sends a probe or a reply to the other node. `path` leads to one of that node's pod CIDRs.

        `probe.kind` selects the addresses, and whether the tunnel is used. For a reply, pass the kind of the
        answered probe as `in_reply_to`, so that, for example, a TUNNEL_PING is answered through the tunnel.
        Outside the tunnel, the IP packet is padded to `size` bytes.
        """
        kind = probe.kind if in_reply_to is None else in_reply_to
        # A rootless agent sends from a network namespace behind NAT. `tunnel_source` is its address in
        # there, which the NAT translates to the machine's. It is None for other agents.
        node_address = netns.pod_network.tunnel_source or self._layout.address
        source = self._gateways[path.pod_cidr.version]
        destination = gateway_of(path.pod_cidr)
        if kind is ProbeKind.NODE_ADDRESS_PING:
            source = node_address
            destination = path.address
        # A probe that cannot be sent counts as lost, and is diagnosed like any other loss.
        with contextlib.suppress(OSError):
            if kind in _TUNNEL_KINDS:
                datagram = probes.encode_in_vxlan(source, destination, path.primary_cidr, probe)
                self._udp.sendmsg([datagram], [_pktinfo(node_address)], 0, (str(path.address), VXLAN_PORT))
            else:
                message = probes.encode(source.version, probe, size)
                self._raw[source.version].sendmsg([message], [_pktinfo(source)], 0, (str(destination), 0))

    def _read_replies(self, raw: socket.socket, version: int) -> None:
        for packet, (host, *_) in _receive_pending(raw):
            # A raw socket returns the IP header only in IPv4.
            if version == 4:
                sender, _, message = probes.split_ip_packet(4, packet)
            else:
                sender = socket.inet_pton(socket.AF_INET6, str(host).partition("%")[0])
                message = packet
            if (probe := probes.decode(message)) is not None:
                self._on_reply(sender, probe)

    def _read_probes(self, packet_socket: socket.socket, version: int) -> None:
        for packet, (device, _, packet_type, *_) in _receive_pending(packet_socket):
            sender, destination, message = probes.split_ip_packet(version, packet)
            probe = probes.decode(message)
            if probe is None or destination not in self._own_addresses:
                continue
            # The frame is addressed to another machine's MAC address.
            if packet_type == socket.PACKET_OTHERHOST:
                continue
            # Against forged probes: accept TUNNEL_PING and USE_TUNNEL only from the tunnel device, and no
            # probe from a pod's device.
            is_from_tunnel = device == self._layout.names.tunnel_device
            is_from_pod = str(device).startswith(POD_DEVICE_PREFIX)
            if is_from_tunnel or not (probe.kind in _TUNNEL_KINDS or is_from_pod):
                self._on_probe(sender, probe)


def _receive_pending(sock: socket.socket) -> Iterator[tuple[bytes, tuple[object, ...]]]:
    """Yields the queued packets, each with its socket address."""
    # An OSError ends the loop: the queue is empty, or the kernel reports an error about an earlier packet.
    with contextlib.suppress(OSError):
        for _ in range(_READS_MAX):
            yield sock.recvfrom(_READ_BYTES)


def _pktinfo(source: Ip) -> tuple[int, int, bytes]:
    """Returns the control message for `sendmsg` that sets a packet's source address."""
    if source.version == 4:
        return socket.IPPROTO_IP, _IP_PKTINFO, struct.pack("4x4s4x", source.packed)
    return socket.IPPROTO_IPV6, socket.IPV6_PKTINFO, struct.pack("16s4x", source.packed)


def _reply_filter(version: int) -> list[bpf.Instruction]:
    """Returns the filter of a raw socket, which accepts only replies to probes."""
    identifiers = (probes.KERNEL_ONLY_ID, probes.AGENT_ID)
    return _icmp_filter(
        version, icmpv6_offset=0, icmp_type=probes.ECHO_REPLY[version], identifiers=identifiers
    )


def _probe_filter(version: int) -> list[bpf.Instruction]:
    """Returns the filter of a packet socket, which accepts only the probes that are meant for the agent."""
    # `_icmp_filter` takes two identifiers, and only one is accepted here.
    identifiers = (probes.AGENT_ID, probes.AGENT_ID)
    icmp_filter = _icmp_filter(version, probes.IP_HEADER_BYTES[6], probes.ECHO_REQUEST[version], identifiers)
    # The offset of the field Protocol (IPv4) or Next Header (IPv6).
    protocol_offset = 9 if version == 4 else 6
    return [
        (bpf.LOAD_BYTE, 0, 0, protocol_offset),
        # Any other protocol jumps to the last instruction, which drops the packet.
        (bpf.JUMP_IF_EQUAL, 0, len(icmp_filter) - 1, probes.ICMP[version]),
        *icmp_filter,
    ]


def _icmp_filter(
    version: int, icmpv6_offset: int, icmp_type: int, identifiers: tuple[int, int]
) -> list[bpf.Instruction]:
    """Returns a filter that accepts an ICMP echo of this type with either identifier.

    `icmpv6_offset` is where the ICMP message begins in IPv6. In IPv4 it follows a header of variable length.
    An instruction is (opcode, instructions to skip if true, if false, operand).
    """
    return [
        (bpf.FIND_IPV4_PAYLOAD, 0, 0, 0) if version == 4 else (bpf.SET_PAYLOAD_OFFSET, 0, 0, icmpv6_offset),
        # The type, and the code, which must be 0.
        (bpf.LOAD_PAYLOAD_HALF, 0, 0, 0),
        (bpf.JUMP_IF_EQUAL, 0, 4, icmp_type << 8),
        # The identifier.
        (bpf.LOAD_PAYLOAD_HALF, 0, 0, 4),
        (bpf.JUMP_IF_EQUAL, 1, 0, identifiers[0]),
        (bpf.JUMP_IF_EQUAL, 0, 1, identifiers[1]),
        (bpf.RETURN, 0, 0, _READ_BYTES),
        (bpf.RETURN, 0, 0, 0),
    ]
