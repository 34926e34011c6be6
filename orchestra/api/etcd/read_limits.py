"""Bounds what one transaction of etcd's API reads, and tells which responses `kv.py` encodes in a thread.

A transaction runs in one step, on every member if it writes. It may read the same large range thousands of
times, which would pause the event loop for seconds and fill the memory.
"""

from collections.abc import Iterator
from typing import Final

from orchestra.aio.rpc.contract import Code
from orchestra.api.etcd.errors import EtcdError, RpcStatus
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.mvcc.model import DeleteResult, OpResult, Range, RangeResult, Txn, TxnResult

# What the reads and comparisons of a transaction may cover beside its largest one.
KEYS_MAX: Final = 20_000
BYTES_MAX: Final = 64 << 20
# A response with more keys is encoded in a thread.
_LONG_KEYS: Final = 5_000

_TOO_MUCH: Final = RpcStatus(
    Code.RESOURCE_EXHAUSTED,
    f"etcdserver: txn request reads too much: beside its largest range, at most {KEYS_MAX} keys "
    f"and {BYTES_MAX >> 20} MiB",
)


def check_reads(txn: Txn, machine: KvStateMachine) -> None:
    """Raises EtcdError if a transaction would read too much, judged by the keys that exist now."""
    reads = [read for read in _reads(txn) if not read.count_only]
    if len(reads) < 2:
        return
    keys = most_keys = 0
    for read in reads:
        count = machine.range(Range(read.key, read.range_end, count_only=True)).count
        keys += count
        most_keys = max(most_keys, count)
        if keys - most_keys > KEYS_MAX:
            raise EtcdError(_TOO_MUCH)
    sizes = [
        sum(len(kv.value) for kv in machine.range(Range(read.key, read.range_end, read.limit)).kvs)
        for read in reads
        if not read.keys_only
    ]
    if sum(sizes) - max(sizes, default=0) > BYTES_MAX:
        raise EtcdError(_TOO_MUCH)


def _reads(txn: Txn) -> Iterator[Range]:
    """Yields the reads of both branches, and each comparison of a range as a read of its keys."""
    for compare in txn.compare:
        if compare.range_end:
            yield Range(compare.key, compare.range_end, keys_only=True)
    for operation in (*txn.success, *txn.failure):
        if isinstance(operation, Range):
            yield operation
        elif isinstance(operation, Txn):
            yield from _reads(operation)


def is_long(result: OpResult) -> bool:
    """Whether encoding a result would be a long step."""
    return _keys_in(result) > _LONG_KEYS


def _keys_in(result: OpResult) -> int:
    if isinstance(result, RangeResult):
        return len(result.kvs)
    if isinstance(result, DeleteResult):
        return len(result.prev_kvs)
    return sum(map(_keys_in, result.responses)) if isinstance(result, TxnResult) else 0
