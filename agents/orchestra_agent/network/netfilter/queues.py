"""A netfilter queue (NFQUEUE), in which the kernel keeps each packet until this process gives a verdict.

The kernel remembers a queued packet's network interface and addresses, so once the packet is released,
firewalls and NetworkPolicies treat it like any other. When the socket closes, the kernel drops the packets
that are still queued.

All functions block briefly, and raise OSError.
Source: linux/netfilter/nfnetlink_queue.h, nf_tables_compat.h and xt_NFQUEUE.h.
"""

import errno
import socket
import struct
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from orchestra.linux.netlink import NESTED, NETFILTER, Netlink, decode_attributes, encode_attribute
from orchestra_agent.network.netfilter import nftables

# Netlink message types have the subsystem in their high byte.
_NFNL_SUBSYS_QUEUE = 3
_NFNL_SUBSYS_NFTABLES = 10
_NFQNL_MSG_PACKET = _NFNL_SUBSYS_QUEUE << 8 | 0
_NFQNL_MSG_VERDICT = _NFNL_SUBSYS_QUEUE << 8 | 1
_NFQNL_MSG_CONFIG = _NFNL_SUBSYS_QUEUE << 8 | 2
_NFQNL_MSG_VERDICT_BATCH = _NFNL_SUBSYS_QUEUE << 8 | 3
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
_NFQNL_COPY_META = 1
_NFQNL_COPY_PACKET = 2
_NFQA_CFG_F_FAIL_OPEN = 1
# With this flag, the kernel queues a large (GSO) packet whole instead of segmenting it first.
_NFQA_CFG_F_GSO = 4
# The attributes of packets and verdicts.
_NFQA_PACKET_HDR = 1
_NFQA_VERDICT_HDR = 2
_NFQA_PAYLOAD = 10
# The packet's full size. It is present only if the payload was cut off.
_NFQA_CAP_LEN = 13
_NF_ACCEPT = 1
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
_NFQ_FLAG_BYPASS = 1

_FAMILY_KEYWORDS: Final = {nftables.INET: "inet", socket.AF_INET: "ip", socket.AF_INET6: "ip6"}
# How many consecutive queue numbers are tried.
_ATTEMPTS = 64
_RECEIVE_BUFFER_BYTES: Final = 4 << 20


class QueuedPacket(NamedTuple):
    """A packet that waits for its verdict."""

    # Packets are numbered in the order of their arrival.
    id: int
    # The netfilter hook (NF_INET_*) in which it waits.
    hook: int
    # The start of the packet, from its IP header on.
    data: bytes
    # The length of the whole packet, if `data` is not empty.
    size: int


class NetfilterQueue(Netlink):
    """The netlink socket of one queue, in the network namespace of the thread that created it.

    Args:
        first_number: It binds the first free queue from this number on.
        length: How many packets may wait.
        copied_bytes: How much of each packet this process gets.
        fails_open: Packets pass while the queue is full and after it has closed, instead of being dropped.
    """

    def __init__(
        self, first_number: int, *, length: int, copied_bytes: int, fails_open: bool = False
    ) -> None:
        super().__init__(NETFILTER)
        self._fails_open = fails_open
        flags = _NFQA_CFG_F_GSO | (_NFQA_CFG_F_FAIL_OPEN if fails_open else 0)
        copy_mode = _NFQNL_COPY_PACKET if copied_bytes else _NFQNL_COPY_META
        settings = (
            encode_attribute(_NFQA_CFG_CMD, struct.pack("!BxH", _NFQNL_CFG_CMD_BIND, 0))
            + encode_attribute(_NFQA_CFG_PARAMS, struct.pack("!IB", copied_bytes, copy_mode))
            + encode_attribute(_NFQA_CFG_QUEUE_MAXLEN, struct.pack("!I", length))
            + encode_attribute(_NFQA_CFG_MASK, struct.pack("!I", flags))
            + encode_attribute(_NFQA_CFG_FLAGS, struct.pack("!I", flags))
        )
        try:
            self._bind(first_number, settings)
            # Makes the socket non-blocking, for `receive_pending`.
            self.start_receiving(_RECEIVE_BUFFER_BYTES)
        except OSError:
            self.close()
            raise

    def _bind(self, first: int, settings: bytes) -> None:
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

    def add_rules(self, families: Sequence[int], table: str, chain: str) -> None:
        """Makes a chain send its packets to this queue, in each family's table in this thread's namespace."""
        statement = f"queue num {self.number} bypass" if self._fails_open else f"queue num {self.number}"
        try:
            nftables.commit_here(
                f"add rule {_FAMILY_KEYWORDS[each]} {table} {chain} {statement}" for each in families
            )
        except OSError:
            # A kernel without CONFIG_NFT_QUEUE may have iptables' NFQUEUE target. The nft program has no
            # syntax for that, so the rule is sent over netlink.
            rules = [self._target_rule(each, table, chain) for each in families]
            with Netlink(NETFILTER) as kernel:
                nftables.commit_requests(
                    kernel, [(_NFT_MSG_NEWRULE, _CREATE_AND_APPEND, each) for each in rules]
                )

    def receive(self, limit: int) -> Iterator[QueuedPacket]:
        """Yields at most `limit` packets that have arrived."""
        for kind, body in self.receive_pending(limit):
            # Other messages are errors about verdicts on packets that the kernel had already dropped.
            if kind == _NFQNL_MSG_PACKET:
                parts = decode_attributes(body, len(self._header))
                packet_id, hook = struct.unpack_from("!I2xB", parts[_NFQA_PACKET_HDR])
                data = parts.get(_NFQA_PAYLOAD, b"")
                size = int.from_bytes(parts.get(_NFQA_CAP_LEN, b""), "big") or len(data)
                yield QueuedPacket(packet_id, hook, data, size)

    def decide(self, packet_id: int, verdict: int) -> None:
        """Gives a verdict (NF_*) on a queued packet. The kernel applies it before this returns."""
        self._send_verdict(_NFQNL_MSG_VERDICT, packet_id, verdict)

    def accept_up_to(self, packet_id: int) -> None:
        """Lets this packet and all earlier ones go on."""
        self._send_verdict(_NFQNL_MSG_VERDICT_BATCH, packet_id, _NF_ACCEPT)

    def _send_verdict(self, kind: int, packet_id: int, verdict: int) -> None:
        self.send(
            kind, self._header + encode_attribute(_NFQA_VERDICT_HDR, struct.pack("!II", verdict, packet_id))
        )

    def _target_rule(self, family: int, table: str, chain: str) -> bytes:
        """Encodes an nftables rule whose only expression is revision 3 of the iptables target NFQUEUE."""
        target = encode_attribute(_NFTA_TARGET_NAME, "NFQUEUE") + encode_attribute(
            _NFTA_TARGET_REV, struct.pack("!I", 3)
        )
        # A struct xt_NFQ_info_v3: the first queue, the number of queues, and flags.
        flags = _NFQ_FLAG_BYPASS if self._fails_open else 0
        target += encode_attribute(_NFTA_TARGET_INFO, struct.pack("=HHH2x", self.number, 1, flags))
        expression = encode_attribute(_NFTA_EXPR_NAME, "target") + encode_attribute(
            _NFTA_EXPR_DATA | NESTED, target
        )
        return (
            bytes((family, 0, 0, 0))
            + encode_attribute(_NFTA_RULE_TABLE, table)
            + encode_attribute(_NFTA_RULE_CHAIN, chain)
            + encode_attribute(
                _NFTA_RULE_EXPRESSIONS | NESTED, encode_attribute(_NFTA_LIST_ELEM | NESTED, expression)
            )
        )
