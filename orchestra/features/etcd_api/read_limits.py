"""Keeps large reads through etcd's API from blocking the event loop.

A transaction runs without yielding. It could read the same large range thousands of times, which would block
the event loop for seconds and exhaust the memory. A transaction that also writes would do so on all masters,
because Raft replicates it. So `check_reads` limits what a transaction reads. A single large range is allowed,
and its response is encoded in a thread.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from orchestra.aio.rpc.contract import Code
from orchestra.features.etcd_api.errors import EtcdError, RpcStatus
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.mvcc.model import DeleteResult, OpResult, Range, RangeResult, Txn, TxnResult

# The limits for all reads and comparisons of a transaction together, not counting the largest of them.
KEYS_MAX: Final = 20_000
BYTES_MAX: Final = 64 << 20
# A response with more keys is encoded in a thread.
_LARGE_RESULT_KEYS: Final = 5_000

_READS_TOO_MUCH: Final = RpcStatus(
    Code.RESOURCE_EXHAUSTED,
    f"etcdserver: txn request reads too much: apart from its largest range, at most {KEYS_MAX} keys "
    f"and {BYTES_MAX >> 20} MiB",
)


def check_reads(txn: Txn, machine: KvStateMachine) -> None:
    """Raises EtcdError if a transaction would read too much."""
    reads = [read for read in _reads(txn) if not read.count_only]
    if len(reads) < 2:
        return
    # A compacted or future revision cannot be read. Estimate such a read at revision 0, which means now.
    reads = [
        read if machine.compact_revision <= read.revision <= machine.revision else replace(read, revision=0)
        for read in reads
    ]
    keys = 0
    most_keys = 0
    for read in reads:
        # Even a read at an old revision has to iterate over the keys that exist now, and skip the newer ones.
        # So its cost is the larger of two counts: at its own revision, and now.
        count = max(
            machine.range(Range(read.key, read.range_end, revision=revision, count_only=True)).count
            for revision in {0, read.revision}
        )
        keys += count
        most_keys = max(most_keys, count)
        if keys - most_keys > KEYS_MAX:
            raise EtcdError(_READS_TOO_MUCH)
    sizes = [
        sum(
            len(kv.value)
            for kv in machine.range(Range(read.key, read.range_end, read.limit, read.revision)).kvs
        )
        for read in reads
        if not read.keys_only
    ]
    if sum(sizes) - max(sizes, default=0) > BYTES_MAX:
        raise EtcdError(_READS_TOO_MUCH)


def _reads(txn: Txn) -> Iterator[Range]:
    """Yields the reads of both branches, and a `keys_only` read for each comparison that covers a range."""
    for compare in txn.compare:
        if compare.range_end:
            yield Range(compare.key, compare.range_end, keys_only=True)
    for operation in (*txn.success, *txn.failure):
        if isinstance(operation, Range):
            yield operation
        elif isinstance(operation, Txn):
            yield from _reads(operation)


def is_large_result(result: OpResult) -> bool:
    """Whether a result has so many keys that it should be encoded in a thread."""
    return _count_keys(result) > _LARGE_RESULT_KEYS


def _count_keys(result: OpResult) -> int:
    if isinstance(result, RangeResult):
        return len(result.kvs)
    if isinstance(result, DeleteResult):
        return len(result.prev_kvs)
    return sum(map(_count_keys, result.responses)) if isinstance(result, TxnResult) else 0
