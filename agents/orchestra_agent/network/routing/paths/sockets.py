"""Sends and receives the probes of one node. Source: raw(7), packet(7), ip(7), ipv6(7)."""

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
# Forbids fragments, and sends a packet even if it is larger than the MTU that the route has.
_PMTUDISC_PROBE: Final = 3
# The filters cut a packet after this many bytes, which hold all that is read.
_READ_BYTES: Final = 128
# One turn reads at most this many packets, so that a flood does not stop the agent.
_READS_MAX: Final = 64
_socket: Final = netns.in_pod_network(socket.socket)


class ProbeSockets:
    """The sockets for probes, as a context manager. Opening them raises OSError.

    `answered` gets the sender's packed address and each answer. `called` gets the same for each call.
    """

    def __init__(
        self,
        layout: NetworkLayout,
        answered: Callable[[bytes, PathProbe], None],
        called: Callable[[bytes, PathProbe], None],
    ) -> None:
        self._layout = layout
        self._answered = answered
        self._called = called
        self._gateways = {family.version: family.gateway for family in layout.families}
        self._own = {ip.packed for ip in (layout.address, *self._gateways.values())}
        self._raw: dict[int, socket.socket] = {}
        self._stack = contextlib.ExitStack()

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as stack:
            self._udp = stack.enter_context(_socket(family_of(self._layout.address), socket.SOCK_DGRAM))
            self._udp.setblocking(False)
            for version in {self._layout.address.version, *self._gateways}:
                self._open(stack, version)
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def _open(self, stack: contextlib.ExitStack, version: int) -> None:
        family, level, option = (
            (socket.AF_INET, socket.IPPROTO_IP, _IP_MTU_DISCOVER)
            if version == 4
            else (socket.AF_INET6, socket.IPPROTO_IPV6, _IPV6_MTU_DISCOVER)
        )
        raw = self._raw[version] = stack.enter_context(_socket(family, socket.SOCK_RAW, probes.ICMP[version]))
        raw.setsockopt(level, option, _PMTUDISC_PROBE)
        bpf.attach_filter(raw, _answers_only(version))
        # A packet socket gets a call before the machine's firewall does.
        ether_type = socket.htons(probes.ETHER_TYPES[version])
        calls = stack.enter_context(_socket(socket.AF_PACKET, socket.SOCK_DGRAM, ether_type))
        bpf.attach_filter(calls, _calls_only(version))
        loop = asyncio.get_running_loop()
        for made, read in ((raw, self._read_answers), (calls, self._read_calls)):
            made.setblocking(False)
            loop.add_reader(made.fileno(), read, made, version)
            stack.callback(loop.remove_reader, made.fileno())

    def send(
        self, path: PeerPath, probe: PathProbe, size: int = 0, *, answers: ProbeKind | None = None
    ) -> None:
        """Sends a probe the way that its kind says, or an answer the way of the kind that it answers."""
        way = probe.kind if answers is None else answers
        own = netns.pod_network.tunnel_source or self._layout.address
        source = self._gateways[path.to.version]
        to = gateway_of(path.to)
        if way is ProbeKind.MACHINE:
            source = own
            to = path.address
        # A probe that cannot leave is lost like any other, and the checks find out why.
        with contextlib.suppress(OSError):
            if way in (ProbeKind.KNOCK, ProbeKind.TAKE_TUNNEL):
                datagram = probes.tunnelled(source, to, path.primary, probe)
                self._udp.sendmsg([datagram], [_sent_from(own)], 0, (str(path.address), VXLAN_PORT))
            else:
                message = probes.encode(source.version, probe, size)
                self._raw[source.version].sendmsg([message], [_sent_from(source)], 0, (str(to), 0))

    def _read_answers(self, raw: socket.socket, version: int) -> None:
        for packet, (host, *_) in _waiting(raw):
            if version == 4:
                sender, _, message = probes.split(4, packet)
            else:
                sender = socket.inet_pton(socket.AF_INET6, str(host).partition("%")[0])
                message = packet
            if (probe := probes.decode(message)) is not None:
                self._answered(sender, probe)

    def _read_calls(self, calls: socket.socket, version: int) -> None:
        for packet, (device, _, for_whom, *_) in _waiting(calls):
            sender, to, message = probes.split(version, packet)
            probe = probes.decode(message)
            if probe is None or to not in self._own or for_whom == socket.PACKET_OTHERHOST:
                continue
            # Pods can forge any packet on their own devices, but only nodes get into the tunnel.
            needs_tunnel = probe.kind in (ProbeKind.KNOCK, ProbeKind.TAKE_TUNNEL)
            if device == self._layout.names.tunnel_device or not (
                needs_tunnel or str(device).startswith(POD_DEVICE_PREFIX)
            ):
                self._called(sender, probe)


def _waiting(reader: socket.socket) -> Iterator[tuple[bytes, tuple[object, ...]]]:
    # Nothing more waits, or the socket reports the error of an earlier probe.
    with contextlib.suppress(OSError):
        for _ in range(_READS_MAX):
            yield reader.recvfrom(_READ_BYTES)


def _sent_from(source: Ip) -> tuple[int, int, bytes]:
    if source.version == 4:
        return socket.IPPROTO_IP, _IP_PKTINFO, struct.pack("4x4s4x", source.packed)
    return socket.IPPROTO_IPV6, socket.IPV6_PKTINFO, struct.pack("16s4x", source.packed)


def _answers_only(version: int) -> list[bpf.Instruction]:
    """The filter of a raw socket, whose packets begin with the header in IPv4, and behind it in IPv6."""
    return _icmp_only(version, 0, probes.REPLY[version], (probes.QUIET_ID, probes.CALL_ID))


def _calls_only(version: int) -> list[bpf.Instruction]:
    rest = _icmp_only(version, probes.IP_HEADER_BYTES[6], probes.REQUEST[version], (probes.CALL_ID,) * 2)
    protocol = (bpf.LOAD_BYTE, 0, 0, 9 if version == 4 else 6)
    return [protocol, (bpf.JUMP_IF_EQUAL, 0, len(rest) - 1, probes.ICMP[version]), *rest]


def _icmp_only(
    version: int, ipv6_offset: int, type_: int, identifiers: tuple[int, ...]
) -> list[bpf.Instruction]:
    return [
        (bpf.FIND_IPV4_PAYLOAD, 0, 0, 0) if version == 4 else (bpf.SET_PAYLOAD_OFFSET, 0, 0, ipv6_offset),
        (bpf.LOAD_PAYLOAD_HALF, 0, 0, 0),
        (bpf.JUMP_IF_EQUAL, 0, 4, type_ << 8),
        (bpf.LOAD_PAYLOAD_HALF, 0, 0, 4),
        (bpf.JUMP_IF_EQUAL, 1, 0, identifiers[0]),
        (bpf.JUMP_IF_EQUAL, 0, 1, identifiers[1]),
        (bpf.RETURN, 0, 0, _READ_BYTES),
        (bpf.RETURN, 0, 0, 0),
    ]
