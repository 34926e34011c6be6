"""Changes and reads the sets of an nftables table, directly over netlink.

That is about 100 times faster than running the nft program.

An `Element` of a set is sent as a netlink attribute with its key, optionally followed by a second attribute.
It is the tuple (key, type of the second attribute, bytes of the second attribute), in one of these forms:

    (key, NOTHING, b"")             a plain key
    (key, VALUE, value)             an entry of a map
    (first key, LAST_KEY, last key) a range of ports
    (key, FLAGS, flags)             the end of a range of IP addresses, whose start is a separate element

All methods block, and raise OSError. Source: linux/netfilter/nf_tables.h.
"""

from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from typing import Final

from orchestra.linux.netlink import NESTED, NETFILTER, Netlink, Request, decode_attributes, encode_attribute
from orchestra_agent.network.netfilter import nftables
from orchestra_agent.network.netfilter.nftables import INET
from orchestra_agent.network.policies.table import LAST_KEY, NOTHING, VALUE, Element, SetChange

# Netlink message types have the subsystem in their high byte.
_NFNL_SUBSYS_NFTABLES: Final = 10
_NFT_MSG_DELTABLE: Final = _NFNL_SUBSYS_NFTABLES << 8 | 2
_NFT_MSG_NEWSETELEM: Final = _NFNL_SUBSYS_NFTABLES << 8 | 12
_NFT_MSG_DELSETELEM: Final = _NFNL_SUBSYS_NFTABLES << 8 | 14
_NLM_F_CREATE: Final = 0x400
_NFTA_TABLE_NAME = 1
_NFTA_SET_ELEM_LIST_TABLE = 1
_NFTA_SET_ELEM_LIST_SET = 2
_NFTA_SET_ELEM_LIST_ELEMENTS = 3
_NFTA_LIST_ELEM = 1
_NFTA_SET_ELEM_KEY = 1
_NFTA_SET_ELEM_EXPR = 7
_NFTA_DATA_VALUE = 1
_NFTA_EXPR_DATA = 2
_NFTA_COUNTER_PACKETS = 2
# The struct nfgenmsg with which each message begins. INET is the table's family, `inet` (IPv4 and IPv6).
_HEADER: Final = bytes((INET, 0, 0, 0))
# The size of an attribute's header, of a netlink message's header, and an allowance for the two messages that
# begin and end a transaction.
_ATTRIBUTE_HEADER_BYTES: Final = 4
_MESSAGE_HEADER_BYTES: Final = 16
_BATCH_OVERHEAD_BYTES: Final = 64
# The most elements in one message. They must fit into one attribute, which holds 64 KiB. The number is even,
# so that the start and the end of a range of IP addresses stay in the same message.
_PER_MESSAGE: Final = 400


class SetsConnection(Netlink):
    """A netlink connection to nftables, in the network namespace of the thread that created it.

    Keep it open between changes: close() blocks until the kernel has cleaned up after past transactions.
    """

    def __init__(self) -> None:
        super().__init__(NETFILTER)

    def commit(self, table: str, changes: Iterable[SetChange], flushed: Iterable[str] = ()) -> None:
        """Applies the changes in one transaction, or in several if they do not fit the socket's send buffer.

        Only a process that is not root needs several, since it cannot grow the buffer beyond a system limit.
        The sets named in `flushed` are emptied first.
        """
        self._transact(
            [(_NFT_MSG_DELSETELEM, 0, _encode_set_name(table, name)) for name in flushed]
            + [
                _request(table, name, is_added, elements[at : at + _PER_MESSAGE])
                for name, is_added, elements in changes
                for at in range(0, len(elements), _PER_MESSAGE)
            ]
        )

    def delete_tables(self, tables: Iterable[str]) -> None:
        """Deletes tables."""
        self._transact(
            [(_NFT_MSG_DELTABLE, 0, _HEADER + encode_attribute(_NFTA_TABLE_NAME, table)) for table in tables]
        )

    def take_counts(self, table: str, name: str) -> list[tuple[bytes, int]]:
        """Empties a set whose elements have counters, and returns each key with its number of packets."""
        counts = []
        for element in nftables.dump_set_elements(self, INET, table, name):
            key = decode_attributes(element[_NFTA_SET_ELEM_KEY])[_NFTA_DATA_VALUE]
            counter = decode_attributes(decode_attributes(element[_NFTA_SET_ELEM_EXPR])[_NFTA_EXPR_DATA])
            counts.append((key, int.from_bytes(counter[_NFTA_COUNTER_PACKETS], "big")))
        if counts:
            self.commit(table, (), flushed=[name])
        return counts

    def _transact(self, requests: Sequence[Request]) -> None:
        if requests:
            needed = _BATCH_OVERHEAD_BYTES + sum(_MESSAGE_HEADER_BYTES + len(body) for _, _, body in requests)
            sendable_bytes = self.grow_send_buffer(needed)
            for batch in _batches(requests, sendable_bytes):
                nftables.commit_requests(self, batch)


def _batches(requests: Sequence[Request], max_bytes: int) -> Iterator[Sequence[Request]]:
    """Splits requests into consecutive batches of at most `max_bytes`, each with at least one request."""
    first = 0
    size = _BATCH_OVERHEAD_BYTES
    for index, (_, _, body) in enumerate(requests):
        request_size = _MESSAGE_HEADER_BYTES + len(body)
        size += request_size
        if size > max_bytes and index > first:
            yield requests[first:index]
            first = index
            size = _BATCH_OVERHEAD_BYTES + request_size
    yield requests[first:]


def _encode_set_name(table: str, name: str) -> bytes:
    return (
        _HEADER
        + encode_attribute(_NFTA_SET_ELEM_LIST_TABLE, table)
        + encode_attribute(_NFTA_SET_ELEM_LIST_SET, name)
    )


def _request(table: str, name: str, is_added: bool, elements: Sequence[Element]) -> Request:
    """Returns the request that adds elements to a set, or deletes them."""
    parts: list[bytes] = []
    for key, second_type, second in elements:
        # A deletion identifies an element of a map by its key alone.
        payload = second if is_added or second_type != VALUE else b""
        before_key, before_payload = _element_headers(
            len(key), second_type if payload else NOTHING, len(payload)
        )
        parts += (before_key, key, before_payload, payload)
    body = _encode_set_name(table, name) + encode_attribute(
        _NFTA_SET_ELEM_LIST_ELEMENTS | NESTED, b"".join(parts)
    )
    return (_NFT_MSG_NEWSETELEM, _NLM_F_CREATE, body) if is_added else (_NFT_MSG_DELSETELEM, 0, body)


@cache
def _element_headers(key_size: int, second_type: int, second_size: int) -> tuple[bytes, bytes]:
    """Returns the headers that precede an element's key, and those that precede its second attribute's bytes.

    The headers depend only on the arguments. So this encodes a dummy element whose key and second attribute
    are zeros, and slices the headers out of it. Both sizes must be multiples of 4, so that there is no
    padding.
    """
    second = b""
    if second_type in (VALUE, LAST_KEY):
        second = encode_attribute(
            second_type | NESTED, encode_attribute(_NFTA_DATA_VALUE, bytes(second_size))
        )
    elif second_type != NOTHING:
        second = encode_attribute(second_type, bytes(second_size))
    key = encode_attribute(_NFTA_SET_ELEM_KEY | NESTED, encode_attribute(_NFTA_DATA_VALUE, bytes(key_size)))
    element = encode_attribute(_NFTA_LIST_ELEM | NESTED, key + second)
    before_key = element[: _ATTRIBUTE_HEADER_BYTES + len(key) - key_size]
    before_second = second[: len(second) - second_size]
    return before_key, before_second
