"""The queue that etcd's Lock and Election services are built on.

Each contender creates a key under a common prefix, attached to an etcd lease. The contender whose key was
created first holds the lock or leads. Each other one waits for the deletion of the key that precedes its own.

Source: etcd's client/v3/concurrency (key.go, mutex.go, election.go), which etcd's own services use.
"""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from orchestra.aio.rpc.contract import Code
from orchestra.features.etcd_api.errors import EtcdError, RpcStatus, status_of
from orchestra.features.etcd_api.lease import RandomBits, new_lease_id
from orchestra.store.kv.contract import Store, StoreUnavailable
from orchestra.store.mvcc.errors import CommandRefused
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import (
    Compare,
    CompareResult,
    CompareTarget,
    EventType,
    Op,
    Range,
    RangeResult,
    SortOrder,
    SortTarget,
    Txn,
    TxnResult,
)

# The TTL of the lease that is granted to a client whose request names none.
DEFAULT_LEASE_SECONDS: Final = 60
# The timeout for deleting the key of a client that has disconnected.
CLEAN_UP_SECONDS: Final = 5.0


@contextmanager
def as_unknown_errors() -> Iterator[None]:
    """Re-raises the store's refusals with the gRPC code UNKNOWN, as etcd's Lock and Election services do."""
    try:
        yield
    except CommandRefused as error:
        status = status_of(error)
        assert status is not None
        raise EtcdError(RpcStatus(Code.UNKNOWN, status.text)) from error


async def ensure_lease(store: Store, lease: int, rng: RandomBits) -> int:
    """Returns the lease id `lease`, or if that is 0 grants a lease with a random id from `rng`.

    Raises: StoreUnavailable; NoSpace if the store is full.
    """
    return lease or await store.lease_grant(DEFAULT_LEASE_SECONDS, new_lease_id(rng))


def oldest_key_range(prefix: bytes) -> Range:
    """Returns the read operation for the oldest key under a prefix, which is the head of the queue."""
    return Range(
        prefix,
        prefix_end(prefix),
        limit=1,
        sort_order=SortOrder.ASCEND,
        sort_target=SortTarget.CREATE,
    )


def created_at(key: bytes, revision: int) -> Compare:
    """Returns a comparison that holds if the key was created at `revision`. With 0, it must not exist."""
    return Compare(key, CompareTarget.CREATE, CompareResult.EQUAL, revision)


def range_result_at(result: TxnResult, index: int) -> RangeResult:
    """Returns the result of a transaction's operation number `index`, which must be a range."""
    answer = result.responses[index]
    assert isinstance(answer, RangeResult)
    return answer


async def wait_for_predecessors(store: Store, prefix: bytes, create_revision: int) -> int:
    """Waits until all keys under the prefix that are older than `create_revision` have been deleted.

    Returns the store's revision at that point.

    Raises: StoreUnavailable; Compacted if the revision from which it must watch has been compacted.
    """
    predecessor_range = Range(
        prefix,
        prefix_end(prefix),
        limit=1,
        sort_order=SortOrder.DESCEND,
        sort_target=SortTarget.CREATE,
        max_create_revision=create_revision - 1,
    )
    while True:
        found = await store.range(predecessor_range)
        if not found.kvs:
            return found.revision
        await _wait_for_deletion(store, found.kvs[0].key, found.revision)


async def _wait_for_deletion(store: Store, key: bytes, revision: int) -> None:
    with store.watch(key, start_revision=revision) as watch:
        async for batch in watch:
            if any(event.type is EventType.DELETE for event in batch.events):
                return
    raise StoreUnavailable("the watch has ended")


async def clean_up(store: Store, *writes: Op, guards: tuple[Compare, ...] = ()) -> None:
    """Deletes the key of a client that has given up or disconnected.

    `writes` has the delete operation. It is executed only if all the comparisons `guards` hold.
    """
    try:
        async with asyncio.timeout(CLEAN_UP_SECONDS):
            await store.txn(Txn(guards, writes))
    except (StoreUnavailable, TimeoutError):
        # The client's key will still be deleted when its lease expires.
        return
