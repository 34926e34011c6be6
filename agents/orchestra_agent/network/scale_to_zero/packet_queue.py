"""A netfilter queue (NFQUEUE), in which the kernel keeps each packet until the agent gives a verdict.

The kernel remembers a queued packet's network interface and addresses, so once the packet is released,
firewalls and NetworkPolicies treat it like any other. When the socket closes, the kernel drops the packets
that are still queued.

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

# Netlink message types have the subsystem in their high byte.
_NFNL_SUBSYS_QUEUE = 3
_NFNL_SUBSYS_NFTABLES = 10
_NFQNL_MSG_PACKET = _NFNL_SUBSYS_QUEUE << 8 | 0
_NFQNL_MSG_VERDICT = _NFNL_SUBSYS_QUEUE << 8 | 1
_NFQNL_MSG_CONFIG = _NFNL_SUBSYS_QUEUE << 8 | 2
_NFT_MSG_NEWRULE = _NFNL_SUBSYS_NFTABLES << 8 | 6
# NLM_F_CREATE | NLM_F_APPEND
_CREATE_AND_APPEND = 0xC00
# The attributes of a queue's configuration, and their values.
_NFQA_CFG_CMD = 1
_NFQA_CFG_PARAMS = 2
_NFQA_CFG_QUEUE_MAXLEN = 3
_NFQA_CFG_MASK = 4
_NFQA_CFG_FLAGS = 5
_NFQNL_CFG_CMD_BIND = 1
_NFQNL_COPY_PACKET = 2
# With this flag, the kernel queues a large (GSO) packet whole instead of segmenting it first.
_NFQA_CFG_F_GSO = 4
# The attributes of packets and verdicts.
_NFQA_PACKET_HDR = 1
_NFQA_VERDICT_HDR = 2
_NFQA_PAYLOAD = 10
# The packet's full size. It is present only if the payload was cut off.
_NFQA_CAP_LEN = 13
_NF_INET_PRE_ROUTING: Final = 0
# The attributes of an nftables rule that calls an iptables target.
_NFTA_RULE_TABLE = 1
_NFTA_RULE_CHAIN = 2
_NFTA_RULE_EXPRESSIONS = 4
_NFTA_LIST_ELEM = 1
_NFTA_EXPR_NAME = 1
_NFTA_EXPR_DATA = 2
_NFTA_TARGET_NAME = 1
_NFTA_TARGET_REV = 2
_NFTA_TARGET_INFO = 3

# The agent gets this much of each packet, which has room for IPv6's extension headers.
_COPIED_BYTES: Final = 256
# IPv6's hop-by-hop options, routing, and destination options headers.
_EXTENSION_HEADERS: Final = (0, 43, 60)
# Other programs number their queues from 0, so Orchestra's numbers start far above.
_FIRST_NUMBER = 0x4F52
# Several agents may run on one machine, so each adds its own offset, below this limit, to _FIRST_NUMBER.
_OFFSET_LIMIT = 8192
# How many consecutive queue numbers a node tries.
_ATTEMPTS = 64
_RECEIVE_BUFFER_BYTES: Final = 4 << 20


class PacketVerdict(IntEnum):
    """What the kernel does with a queued packet: NF_DROP, NF_ACCEPT or NF_REPEAT."""

    DROP = 0
    # The packet skips the node's DNAT rules for Services, and is routed to its original destination.
    PASS = 1
    # The packet traverses those rules again, so that they can send it to a pod.
    REPEAT = 4


class PacketQueue(Netlink):
    """The netlink socket of one queue, in the network namespace of the thread that created it."""

    def __init__(self, layout: NetworkLayout) -> None:
        super().__init__(NETFILTER)
        try:
            # The metric of this node's routes serves as the offset, because it differs from node to node.
            self._bind(_FIRST_NUMBER + layout.names.route_metric % _OFFSET_LIMIT)
            # Makes the socket non-blocking, for `receive_pending`.
            self.start_receiving(_RECEIVE_BUFFER_BYTES)
        except OSError:
            self.close()
            raise

    def _bind(self, first: int) -> None:
        """Binds the first free queue from the number `first` on, and stores its number in `self.number`."""
        settings = (
            encode_attribute(_NFQA_CFG_CMD, struct.pack("!BxH", _NFQNL_CFG_CMD_BIND, 0))
            + encode_attribute(_NFQA_CFG_PARAMS, struct.pack("!IB", _COPIED_BYTES, _NFQNL_COPY_PACKET))
            # The agent leaves at most PACKETS_MAX packets waiting, and gives further ones the verdict DROP.
            # The queue is longer so that those still reach the agent, which then has their Service scaled up.
            + encode_attribute(_NFQA_CFG_QUEUE_MAXLEN, struct.pack("!I", 2 * PACKETS_MAX))
            + encode_attribute(_NFQA_CFG_MASK, struct.pack("!I", _NFQA_CFG_F_GSO))
            + encode_attribute(_NFQA_CFG_FLAGS, struct.pack("!I", _NFQA_CFG_F_GSO))
        )
        for number in range(first, first + _ATTEMPTS):
            self.number = number
            # The struct nfgenmsg with which every message about this queue begins.
            self._header = struct.pack("!BxH", socket.AF_UNSPEC, number)
            try:
                self.request(_NFQNL_MSG_CONFIG, self._header + settings)
            except PermissionError:
                # Another socket has this queue.
                continue
            return
        raise OSError(errno.EBUSY, "no netfilter queue number is free")

    def packets(self, limit: int) -> Iterator[Packet]:
        """Yields at most `limit` packets that have arrived. It drops packets whose ports it cannot read."""
        for kind, body in self.receive_pending(limit):
            # Other messages are errors about verdicts on packets that the kernel had already dropped.
            if kind == _NFQNL_MSG_PACKET:
                parts = decode_attributes(body, len(self._header))
                packet_id, hook = struct.unpack_from("!I2xB", parts[_NFQA_PACKET_HDR])
                data = parts.get(_NFQA_PAYLOAD, b"")
                size = int.from_bytes(parts.get(_NFQA_CAP_LEN, b""), "big") or len(data)
                try:
                    yield _decode(packet_id, data, size, is_forwarded=hook == _NF_INET_PRE_ROUTING)
                except (IndexError, struct.error):
                    self.decide(packet_id, PacketVerdict.DROP)

    def decide(self, packet_id: int, verdict: PacketVerdict) -> None:
        """Gives a verdict on a queued packet. The kernel applies it before this returns."""
        self.send(
            _NFQNL_MSG_VERDICT,
            self._header + encode_attribute(_NFQA_VERDICT_HDR, struct.pack("!II", verdict, packet_id)),
        )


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
    table = layout.names.table
    try:
        try:
            nftables.commit(
                f"add rule {family_keyword(each.version)} {table} {QUEUE_CHAIN} queue num {queue.number}"
                for each in layout.families
            )
        except OSError:
            # A kernel without CONFIG_NFT_QUEUE may have iptables' NFQUEUE target. The nft program has no
            # syntax for that, so the rule is sent over netlink.
            rules = [_target_rule(family_of(each.gateway), table, queue.number) for each in layout.families]
            with Netlink(NETFILTER) as kernel:
                nftables.commit_requests(
                    kernel, [(_NFT_MSG_NEWRULE, _CREATE_AND_APPEND, each) for each in rules]
                )
    except OSError:
        queue.close()
        raise
    return queue


def _target_rule(family: int, table: str, queue_number: int) -> bytes:
    """Encodes an nftables rule whose only expression is revision 3 of the iptables target NFQUEUE."""
    target = encode_attribute(_NFTA_TARGET_NAME, "NFQUEUE") + encode_attribute(
        _NFTA_TARGET_REV, struct.pack("!I", 3)
    )
    # A struct xt_NFQ_info_v3: the first queue, the number of queues, and flags.
    target += encode_attribute(_NFTA_TARGET_INFO, struct.pack("=HHH2x", queue_number, 1, 0))
    expression = encode_attribute(_NFTA_EXPR_NAME, "target") + encode_attribute(
        _NFTA_EXPR_DATA | NESTED, target
    )
    return (
        bytes((family, 0, 0, 0))
        + encode_attribute(_NFTA_RULE_TABLE, table)
        + encode_attribute(_NFTA_RULE_CHAIN, QUEUE_CHAIN)
        + encode_attribute(
            _NFTA_RULE_EXPRESSIONS | NESTED, encode_attribute(_NFTA_LIST_ELEM | NESTED, expression)
        )
    )
