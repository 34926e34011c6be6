"""The netfilter queue in which the first packets for Services that are scaled to zero wait.

All functions block briefly, and raise OSError.
"""

import struct
from collections.abc import Iterator
from enum import IntEnum
from ipaddress import ip_address
from typing import Final

from orchestra.linux.rtnetlink import family_of
from orchestra_agent.features.scale_to_zero.held_packets import PACKETS_MAX, Packet
from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter.queues import NetfilterQueue
from orchestra_agent.network.netfilter.sleep_rules import QUEUE_CHAIN
from orchestra_agent.network.services.frontends import NatFrontend

_NF_INET_PRE_ROUTING: Final = 0
# The agent gets this much of each packet, which has room for IPv6's extension headers.
_COPIED_BYTES: Final = 256
# IPv6's hop-by-hop options, routing, and destination options headers.
_EXTENSION_HEADERS: Final = (0, 43, 60)
# Other programs number their queues from 0, so Orchestra's numbers start far above.
_FIRST_NUMBER = 0x4F52
# Several agents may run on one machine, so each adds its own offset, below this limit, to _FIRST_NUMBER.
_OFFSET_LIMIT = 8192


class PacketVerdict(IntEnum):
    """What the kernel does with a queued packet: NF_DROP, NF_ACCEPT or NF_REPEAT."""

    DROP = 0
    # The packet skips the node's DNAT rules for Services, and is routed to its original destination.
    PASS = 1
    # The packet traverses those rules again, so that they can send it to a pod.
    REPEAT = 4


class PacketQueue(NetfilterQueue):
    """A node's queue, in the network namespace of the thread that created it."""

    def __init__(self, layout: NetworkLayout) -> None:
        super().__init__(
            # The metric of this node's routes serves as the offset, because it differs from node to node.
            _FIRST_NUMBER + layout.names.route_metric % _OFFSET_LIMIT,
            # The agent leaves at most PACKETS_MAX packets waiting, and gives further ones the verdict DROP.
            # The queue is longer so that those still reach the agent, which then has their Service scaled up.
            length=2 * PACKETS_MAX,
            copied_bytes=_COPIED_BYTES,
        )

    def packets(self, limit: int) -> Iterator[Packet]:
        """Yields at most `limit` packets that have arrived. It drops packets whose ports it cannot read."""
        for each in self.receive(limit):
            try:
                yield _decode(each.id, each.data, each.size, is_forwarded=each.hook == _NF_INET_PRE_ROUTING)
            except (IndexError, struct.error):
                self.decide(each.id, PacketVerdict.DROP)


def _decode(packet_id: int, data: bytes, size: int, *, is_forwarded: bool) -> Packet:
    """Reads the addresses and ports from the start of an IPv4 or IPv6 packet.

    size: the length of the whole packet, of which `data` may be only the start.
    """
    ip_version = data[0] >> 4
    if ip_version == 4:
        protocol = data[9]
        offset = (data[0] & 15) * 4
        source = data[12:16]
        destination = data[16:20]
    else:
        protocol = data[6]
        offset = 40
        source = data[8:24]
        destination = data[24:40]
        while protocol in _EXTENSION_HEADERS:
            protocol = data[offset]
            offset += 8 + data[offset + 1] * 8
    source_port, port = struct.unpack_from("!HH", data, offset)
    frontend = NatFrontend(ip_address(destination), protocol, port)
    return Packet(packet_id, frontend, ip_address(source), source_port, size, is_forwarded)


@netns.in_pod_network
def open_queue(layout: NetworkLayout) -> PacketQueue:
    """Creates a queue, and adds the nftables rules that send it the packets for Services scaled to zero.

    The rules go into QUEUE_CHAIN, to which other rules of the table send only such packets.
    """
    queue = PacketQueue(layout)
    try:
        queue.add_rules(
            [family_of(each.gateway) for each in layout.families], layout.names.table, QUEUE_CHAIN
        )
    except OSError:
        queue.close()
        raise
    return queue
