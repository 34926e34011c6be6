"""Validates requests to the key-value store before they are proposed to the Raft log.

These checks need only the request, not the store's state. A "command" is a write request, encoded as an entry
of that log. The requests and their fields are those of etcd's API.

The same requests are refused as by etcd with its default limits.
"""

from collections.abc import Sequence

from orchestra.store.mvcc.errors import (
    DuplicateKey,
    EmptyKey,
    InvalidCompare,
    LeaseProvided,
    LeaseTtlTooLarge,
    RequestTooLarge,
    TooManyOperations,
    ValueProvided,
)
from orchestra.store.mvcc.keyindex import in_range
from orchestra.store.mvcc.model import Compare, CompareTarget, DeleteRange, Op, Put, Range, Txn

# The limit on a transaction's size, which is the length of the longest of its lists `compare`, `success` and
# `failure`. Nested transactions share the limit: inside one of size 100, another may have the size 28.
MAX_OPERATIONS = 128
# The most levels of nested transactions.
MAX_DEPTH = 16
MAX_COMMAND_BYTES = 1536 * 1024
# Leaves space in the command for the key and the encoding.
MAX_VALUE_BYTES = MAX_COMMAND_BYTES - 4 * 1024
MAX_LEASE_TTL_SECONDS = 9_000_000_000
# A put conflicts only with the operations that sort before it. So, as in etcd, a nested transaction may
# delete a key that an earlier nested one puts.
_OVERLAP_RANKS = {Range: 0, DeleteRange: 0, Txn: 1, Put: 2}


def check_txn(txn: Txn) -> None:
    """Checks that a transaction is well-formed and within the limits.

    Raises: EmptyKey, RequestTooLarge, TooManyOperations, DuplicateKey, InvalidCompare, and ValueProvided or
    LeaseProvided if a put has a value or a lease despite `ignore_value` or `ignore_lease`.
    """
    _check_operations(txn, allowed=MAX_OPERATIONS, depth=0)
    for branch in (txn.success, txn.failure):
        # A single operation cannot overlap with itself, unless it is a nested transaction.
        if len(branch) > 1 or (branch and type(branch[0]) is Txn):
            _Footprint(branch)


def check_range(request: Range) -> None:
    """Raises EmptyKey if a read names no key."""
    if not request.key:
        raise EmptyKey


def check_lease_ttl(ttl_seconds: int) -> None:
    """Raises LeaseTtlTooLarge if a TTL is above the maximum.

    A TTL below one second is not an error: the store grants such a lease for one second.
    """
    if ttl_seconds > MAX_LEASE_TTL_SECONDS:
        raise LeaseTtlTooLarge(f"too large lease TTL: {ttl_seconds} seconds, at most {MAX_LEASE_TTL_SECONDS}")


def check_command_size(command: bytes) -> None:
    """Raises RequestTooLarge if a command, encoded as in the log, is above the limit."""
    if len(command) > MAX_COMMAND_BYTES:
        raise RequestTooLarge(f"request is too large: {len(command)} bytes, at most {MAX_COMMAND_BYTES}")


def _check_operations(txn: Txn, allowed: int, depth: int) -> None:
    if depth > MAX_DEPTH:
        raise TooManyOperations(f"too many operations in txn request: at most {MAX_DEPTH} levels deep")
    widest = max(len(txn.compare), len(txn.success), len(txn.failure))
    if widest > allowed:
        raise TooManyOperations(
            f"too many operations in txn request: at most {MAX_OPERATIONS}, including nested ones"
        )
    for compare in txn.compare:
        _check_compare(compare)
    for branch in (txn.success, txn.failure):
        for op in branch:
            if type(op) is Put:
                if not op.key:
                    raise EmptyKey
                if len(op.value) > MAX_VALUE_BYTES:
                    raise RequestTooLarge(
                        f"request is too large: {len(op.value)} bytes in the value of {op.key!r}, "
                        f"at most {MAX_VALUE_BYTES}"
                    )
                if op.ignore_value and op.value:
                    raise ValueProvided(op.key)
                if op.ignore_lease and op.lease:
                    raise LeaseProvided(op.key)
            elif isinstance(op, Txn):
                _check_operations(op, allowed - widest, depth + 1)
            elif not op.key:
                raise EmptyKey


def _check_compare(compare: Compare) -> None:
    if not compare.key:
        raise EmptyKey
    if isinstance(compare.value, bytes) != (compare.target == CompareTarget.VALUE):
        raise InvalidCompare(
            f"{compare.target.name.lower()} of {compare.key!r} cannot be compared with {compare.value!r}"
        )


class _Footprint:
    """What a branch of a transaction may write, including its nested transactions.

    Raises: DuplicateKey if a key is put twice, or put and deleted.
    """

    __slots__ = ("deletes", "keys")

    def __init__(self, branch: Sequence[Op]) -> None:
        self.keys: set[bytes] = set()
        self.deletes: list[DeleteRange] = []
        for op in sorted(branch, key=lambda op: _OVERLAP_RANKS[type(op)]):
            if type(op) is Put:
                self._claim(op.key)
            elif type(op) is DeleteRange:
                self.deletes.append(op)
            elif type(op) is Txn:
                self._include_either(_Footprint(op.success), _Footprint(op.failure))

    def _include_either(self, one: "_Footprint", other: "_Footprint") -> None:
        """Only one of the two runs, so they do not conflict with each other."""
        for key in sorted(one.keys | other.keys):
            self._claim(key)
        self.deletes += one.deletes + other.deletes

    def _claim(self, key: bytes) -> None:
        if key in self.keys or (
            self.deletes and any(in_range(key, it.key, it.range_end) for it in self.deletes)
        ):
            raise DuplicateKey(key)
        self.keys.add(key)
