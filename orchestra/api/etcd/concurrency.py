"""The queue behind etcd's Lock and Election services: keys under a prefix, each attached to a lease.

The owner of the key that was created first has the lock or leads. Each waiter watches the key before its own.
Source: etcd's client/v3/concurrency (key.go, mutex.go, election.go), which its own services use.
"""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from orchestra.aio.rpc.contract import Code
from orchestra.api.etcd.errors import EtcdError, RpcStatus, status_of
from orchestra.api.etcd.lease import RandomBits, new_lease_id
from orchestra.store.kv.contract import CommandRefused, Store, StoreUnavailable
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

# The lease for callers that pass none.
SESSION_SECONDS: Final = 60
# For deleting the key of a caller that has disconnected.
CLEAN_UP_SECONDS: Final = 5.0


@contextmanager
def as_unknown_errors() -> Iterator[None]:
    """Raises the store's refusals with code UNKNOWN, as etcd does: its services get them through a client."""
    try:
        yield
    except CommandRefused as error:
        status = status_of(error)
        assert status is not None
        raise EtcdError(RpcStatus(Code.UNKNOWN, status.text)) from error


async def session_lease(store: Store, lease: int, rng: RandomBits) -> int:
    """The lease given, or a new one. Raises: StoreUnavailable, NoSpace."""
    return lease or await store.lease_grant(SESSION_SECONDS, new_lease_id(rng))


def first_created(prefix: bytes) -> Range:
    """Reads the key that was created first."""
    return Range(
        prefix,
        prefix_end(prefix),
        limit=1,
        sort_order=SortOrder.ASCEND,
        sort_target=SortTarget.CREATE,
    )


def created_at(key: bytes, revision: int) -> Compare:
    """Holds if the key was created at this revision (0: if it does not exist)."""
    return Compare(key, CompareTarget.CREATE, CompareResult.EQUAL, revision)


def range_in(result: TxnResult, index: int) -> RangeResult:
    """The result of a range within a transaction."""
    answer = result.responses[index]
    assert isinstance(answer, RangeResult)
    return answer


async def wait_turn(store: Store, prefix: bytes, create_revision: int) -> int:
    """Waits until all keys of the prefix created before a revision are deleted; returns the store's revision.

    Raises: StoreUnavailable, Compacted.
    """
    before = Range(
        prefix,
        prefix_end(prefix),
        limit=1,
        sort_order=SortOrder.DESCEND,
        sort_target=SortTarget.CREATE,
        max_create_revision=create_revision - 1,
    )
    while True:
        found = await store.range(before)
        if not found.kvs:
            return found.revision
        await _deleted(store, found.kvs[0].key, found.revision)


async def _deleted(store: Store, key: bytes, revision: int) -> None:
    with store.watch(key, start_revision=revision) as watch:
        async for batch in watch:
            if any(event.type is EventType.DELETE for event in batch.events):
                return
    raise StoreUnavailable("the watch has ended")


async def clean_up(store: Store, *writes: Op, guards: tuple[Compare, ...] = ()) -> None:
    """Writes on behalf of a caller that has disconnected; if that fails, its key expires with the lease."""
    try:
        async with asyncio.timeout(CLEAN_UP_SECONDS):
            await store.txn(Txn(guards, writes))
    except (StoreUnavailable, TimeoutError):
        # The key expires with its lease.
        return
