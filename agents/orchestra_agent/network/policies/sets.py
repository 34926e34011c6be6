"""Changes and reads the sets of a table over netlink, which takes a hundredth of the time of a run of nft.

All methods block, and raise OSError. Source: linux/netfilter/nf_tables.h.
"""

from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from typing import Final

from orchestra.linux.netlink import NESTED, NETFILTER, Netlink, Request, decode_attributes, encode_attribute
from orchestra_agent.network.netfilter import nftables
from orchestra_agent.network.netfilter.nftables import INET
from orchestra_agent.network.policies.table import LAST_KEY, NOTHING, VALUE, Change, Element

_NFTABLES: Final = 10
_DELTABLE, _NEWSETELEM, _DELSETELEM = (_NFTABLES << 8 | each for each in (2, 12, 14))
_CREATE: Final = 0x400
_TABLE = 1
_SET = 2
_ELEMENTS = 3
_ELEMENT = _KEY = _DATA = 1
_EXPRESSION = 7
_EXPRESSION_DATA = 2
_PACKETS = 2
_HEAD: Final = bytes((INET, 0, 0, 0))
# An attribute holds 64 KiB. The number is even, so that the two ends of a range stay together.
_PER_MESSAGE: Final = 400


class Sets(Netlink):
    """A connection to nftables, in the network namespace of the thread that made it.

    It stays open, because the kernel makes a socket that closes wait for the end of its transactions.
    """

    def __init__(self) -> None:
        super().__init__(NETFILTER)

    def commit(self, table: str, changes: Iterable[Change]) -> None:
        """Makes the changes in one transaction, or in several if an ordinary user's socket is too small."""
        self._transact(
            [
                _request(table, name, is_added, elements[at : at + _PER_MESSAGE])
                for name, is_added, elements in changes
                for at in range(0, len(elements), _PER_MESSAGE)
            ]
        )

    def delete_tables(self, tables: Iterable[str]) -> None:
        """Deletes tables."""
        self._transact([(_DELTABLE, 0, _HEAD + encode_attribute(_TABLE, table)) for table in tables])

    def take_counts(self, table: str, name: str) -> list[tuple[bytes, int]]:
        """Empties a set whose elements have counters, and returns each key with its number of packets."""
        found = []
        for element in nftables.dump_set_elements(self, INET, table, name):
            counter = decode_attributes(decode_attributes(element[_EXPRESSION])[_EXPRESSION_DATA])
            found.append((decode_attributes(element[_KEY])[_DATA], int.from_bytes(counter[_PACKETS], "big")))
        if found:
            self._transact([(_DELSETELEM, 0, _set(table, name))])
        return found

    def _transact(self, requests: Sequence[Request]) -> None:
        if requests:
            room = self.grow_send_buffer(sum(len(body) + 16 for _, _, body in requests) + 64)
            for batch in _batches(requests, room):
                nftables.commit_requests(self, batch)


def _batches(requests: Sequence[Request], room: int) -> Iterator[Sequence[Request]]:
    first = 0
    size = 64
    for at, (_, _, body) in enumerate(requests):
        size = size + len(body) + 16
        if size > room and at > first:
            yield requests[first:at]
            first = at
            size = len(body) + 80
    yield requests[first:]


def _set(table: str, name: str) -> bytes:
    return _HEAD + encode_attribute(_TABLE, table) + encode_attribute(_SET, name)


def _request(table: str, name: str, is_added: bool, elements: Sequence[Element]) -> Request:
    parts: list[bytes] = []
    for key, kind, rest in elements:
        sent = rest if is_added or kind != VALUE else b""
        before, between = _frame(len(key), kind if sent else NOTHING, len(sent))
        parts += (before, key, between, sent)
    body = _set(table, name) + encode_attribute(_ELEMENTS | NESTED, b"".join(parts))
    return (_NEWSETELEM, _CREATE, body) if is_added else (_DELSETELEM, 0, body)


@cache
def _frame(key_size: int, kind: int, size: int) -> tuple[bytes, bytes]:
    """Returns the bytes before an element's key and before its second part. Both sizes are multiples of 4."""
    second = b""
    if kind in (VALUE, LAST_KEY):
        second = encode_attribute(kind | NESTED, encode_attribute(_DATA, bytes(size)))
    elif kind != NOTHING:
        second = encode_attribute(kind, bytes(size))
    key = encode_attribute(_KEY | NESTED, encode_attribute(_DATA, bytes(key_size)))
    return encode_attribute(_ELEMENT | NESTED, key + second)[: 4 + len(key) - key_size], second[
        : len(second) - size
    ]
