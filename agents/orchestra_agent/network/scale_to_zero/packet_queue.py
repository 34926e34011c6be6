"""A queue of netfilter, in which the kernel keeps packets until the agent gives its verdict on each.

A packet stays in the kernel with its device and its addresses. So when it goes on, firewalls and
NetworkPolicies judge it like any other. When the socket closes, the kernel drops the packets that wait.

All functions block briefly, and raise OSError.
Source: linux/netfilter/nfnetlink_queue.h, nf_tables_compat.h and xt_NFQUEUE.h.
"""

import errno
import socket
import struct
from collections.abc import Iterator
from enum import IntEnum
from ipaddress import ip_address
from typing import Final

from orchestra.linux.netlink import NESTED, NETFILTER, Netlink, decode_attributes, encode_attribute
from orchestra.linux.rtnetlink import family_of
from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter import nftables
from orchestra_agent.network.netfilter.base_rules import family_keyword
from orchestra_agent.network.netfilter.sleep_rules import QUEUE_CHAIN
from orchestra_agent.network.scale_to_zero.held_packets import PACKETS_MAX, Packet
from orchestra_agent.network.services.frontends import NatFrontend

_PACKET, _VERDICT, _CONFIG = (3 << 8 | each for each in range(3))
_COMMAND = 1
_PARAMETERS = 2
_LENGTH = 3
_MASK = 4
_FLAGS = 5
_BIND = 1
_COPY_PACKET = 2
_KEEP_LARGE = 4
_PACKET_HEADER = 1
_VERDICT_HEADER = 2
_PAYLOAD = 10
_WHOLE_SIZE = 13
_PREROUTING: Final = 0
# The agent gets this much of each packet, which has room for IPv6's extension headers.
_COPIED_BYTES: Final = 256
_EXTENSION_HEADERS: Final = (0, 43, 60)
# Other programs count their queues from 0. A node's first choice depends on its name.
_FIRST_NUMBER = 0x4F52
_NUMBERS = 8192
_ATTEMPTS = 64
_BUFFER_BYTES: Final = 4 << 20
_NEW_RULE = 10 << 8 | 6
_APPEND = 0xC00


class Verdict(IntEnum):
    """What becomes of a packet."""

    DROP = 0
    # It goes on without a translation of its destination.
    PASS = 1
    # It meets the node's rules for Services again.
    REPEAT = 4


class PacketQueue(Netlink):
    """One queue, in the network namespace of the thread that made it."""

    def __init__(self, layout: NetworkLayout) -> None:
        super().__init__(NETFILTER)
        try:
            self._bind(_FIRST_NUMBER + layout.names.route_metric % _NUMBERS)
            self.start_receiving(_BUFFER_BYTES)
        except OSError:
            self.close()
            raise

    def _bind(self, first: int) -> None:
        settings = (
            encode_attribute(_COMMAND, struct.pack("!BxH", _BIND, 0))
            + encode_attribute(_PARAMETERS, struct.pack("!IB", _COPIED_BYTES, _COPY_PACKET))
            # The room above the agent's own limit lets it hear of a connection to another Service.
            + encode_attribute(_LENGTH, struct.pack("!I", 2 * PACKETS_MAX))
            + b"".join(encode_attribute(kind, struct.pack("!I", _KEEP_LARGE)) for kind in (_MASK, _FLAGS))
        )
        for number in range(first, first + _ATTEMPTS):
            self.number, self._head = number, struct.pack("!BxH", socket.AF_UNSPEC, number)
            try:
                self.request(_CONFIG, self._head + settings)
            except PermissionError:
                # Another socket has this queue.
                continue
            return
        raise OSError(errno.EBUSY, "no queue of netfilter is free")

    def packets(self, limit: int) -> Iterator[Packet]:
        """Yields at most `limit` packets that have arrived. It drops those that have no ports."""
        for kind, body in self.receive_pending(limit):
            # The others are errors about packets that the kernel has dropped already.
            if kind == _PACKET:
                parts = decode_attributes(body, len(self._head))
                number, hook = struct.unpack_from("!I2xB", parts[_PACKET_HEADER])
                start = parts.get(_PAYLOAD, b"")
                size = int.from_bytes(parts.get(_WHOLE_SIZE, b""), "big") or len(start)
                try:
                    yield _decode(number, start, size, is_forwarded=hook == _PREROUTING)
                except (IndexError, struct.error):
                    self.decide(number, Verdict.DROP)

    def decide(self, number: int, verdict: Verdict) -> None:
        """Gives a verdict. The packet has taken its way when this returns."""
        self.send(
            _VERDICT, self._head + encode_attribute(_VERDICT_HEADER, struct.pack("!II", verdict, number))
        )


def _decode(number: int, start: bytes, size: int, *, is_forwarded: bool) -> Packet:
    if start[0] >> 4 == 4:
        protocol = start[9]
        at = (start[0] & 15) * 4
        source = start[12:16]
        destination = start[16:20]
    else:
        protocol = start[6]
        at = 40
        source = start[8:24]
        destination = start[24:40]
        while protocol in _EXTENSION_HEADERS:
            protocol, at = start[at], at + 8 + start[at + 1] * 8
    source_port, port = struct.unpack_from("!HH", start, at)
    frontend = NatFrontend(ip_address(destination), protocol, port)
    return Packet(number, frontend, ip_address(source), source_port, size, is_forwarded)


@netns.in_pod_network
def open_queue(layout: NetworkLayout) -> PacketQueue:
    """Makes a queue, and leads the packets for sleeping Services in the node's tables to it."""
    queue = PacketQueue(layout)
    table = layout.names.table
    try:
        try:
            nftables.commit(
                f"add rule {family_keyword(each.version)} {table} {QUEUE_CHAIN} queue num {queue.number}"
                for each in layout.families
            )
        except OSError:
            # A kernel without CONFIG_NFT_QUEUE may have iptables' target, for which nft has no syntax.
            rules = [_target_rule(family_of(each.gateway), table, queue.number) for each in layout.families]
            with Netlink(NETFILTER) as kernel:
                nftables.commit_requests(kernel, [(_NEW_RULE, _APPEND, each) for each in rules])
    except OSError:
        queue.close()
        raise
    return queue


def _target_rule(family: int, table: str, number: int) -> bytes:
    """Encodes a rule whose one expression is the target NFQUEUE, in its revision 3."""
    target = encode_attribute(1, "NFQUEUE") + encode_attribute(2, struct.pack("!I", 3))
    target += encode_attribute(3, struct.pack("=HHH2x", number, 1, 0))
    expression = encode_attribute(
        1 | NESTED, encode_attribute(1, "target") + encode_attribute(2 | NESTED, target)
    )
    place = bytes((family, 0, 0, 0)) + encode_attribute(1, table) + encode_attribute(2, QUEUE_CHAIN)
    return place + encode_attribute(4 | NESTED, expression)
