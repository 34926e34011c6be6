"""Validates requests to the key-value store before they are proposed to the Raft log.

These checks need only the request, not the store's state. A "command" is a write request, encoded as an entry
of that log. The requests and their fields are those of etcd's API.

Source: etcd's checks (server/etcdserver/api/v3rpc/key.go) and default limits.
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


def check_txn(txn: Txn) -> None:
    """Checks that a transaction is well-formed and within the limits.

    Raises: EmptyKey, RequestTooLarge, TooManyOperations, DuplicateKey, InvalidCompare, and ValueProvided or
    LeaseProvided if a put has a value or a lease despite `ignore_value` or `ignore_lease`.
    """
    _check_operations(txn, allowed=MAX_OPERATIONS, depth=0)
    for branch in (txn.success, txn.failure):
        # A single operation cannot overlap with itself, unless it is a nested transaction.
        if len(branch) > 1 or (branch and type(branch[0]) is Txn):
            _check_overlaps(branch)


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


def _check_overlaps(ops: Sequence[Op]) -> tuple[set[bytes], list[DeleteRange]]:
    """Checks that no key is put twice, or put and deleted. Returns the keys put and the ranges deleted."""
    deletes = [op for op in ops if type(op) is DeleteRange]
    puts: set[bytes] = set()
    for op in ops:
        if type(op) is not Txn:
            continue
        then_puts, then_deletes = _check_overlaps(op.success)
        else_puts, else_deletes = _check_overlaps(op.failure)
        # Only one of the two branches runs, so both may put the same key.
        for key in sorted(then_puts | else_puts):
            _check_put(key, puts, deletes)
        puts |= then_puts | else_puts
        deletes += then_deletes + else_deletes
    for op in ops:
        if type(op) is Put:
            key = op.key
            # An optimization: skip the check if there is nothing that the key could conflict with.
            if (key in puts) or deletes:
                _check_put(key, puts, deletes)
            puts.add(key)
    return puts, deletes


def _check_put(key: bytes, puts: set[bytes], deletes: Sequence[DeleteRange]) -> None:
    if key in puts or any(in_range(key, delete.key, delete.range_end) for delete in deletes):
        raise DuplicateKey(key)
