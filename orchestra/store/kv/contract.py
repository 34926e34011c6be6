"""The `Store` protocol: a key-value store with etcd's range, txn, watch, lease and compact operations.

Higher layers use only this protocol, so they work the same on the built-in Raft store, on an external etcd
cluster, and in memory.

If a request is invalid, the store raises a subclass of CommandRefused, and the request has no effect.
"""

from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from types import TracebackType
from typing import Protocol, Self

from orchestra.base.errors import OrchestraError
from orchestra.store.mvcc.model import Event, Range, RangeResult, Txn, TxnResult


class StoreUnavailable(OrchestraError):
    """The store cannot take the request now (starting, stopping, overloaded); retry."""


class NotProposed(StoreUnavailable):
    """The write never reached the Raft log, so it has not taken effect and never will. A retry is safe."""


class NoSpace(StoreUnavailable):
    """The store's disk is full: writes are refused until there is space, reads still work."""


@dataclass(frozen=True, slots=True)
class WatchBatch:
    """The watched events of one or more whole revisions, in order.

    All events up to and including `revision` have now been delivered. A batch without events only reports
    that progress, and is called a bookmark.
    """

    revision: int
    events: Sequence[Event]


class Watch(Protocol):
    """An open watch, for one reader.

    Iterating raises Compacted when the next revision has been compacted, and StoreUnavailable when the store
    stops.
    """

    def __aiter__(self) -> AsyncIterator[WatchBatch]: ...

    async def __anext__(self) -> WatchBatch: ...

    @property
    def read_revision(self) -> int:
        """The revision up to which every matching event has been delivered to the reader."""
        ...

    def request_progress(self) -> None:
        """Requests that a batch is delivered soon. It will be a bookmark if there are no events."""
        ...

    def close(self) -> None:
        """Ends the watch, and any iteration that is waiting on it. Idempotent."""
        ...

    def __enter__(self) -> Self: ...

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None: ...


class Store(Protocol):
    """A revisioned key-value store.

    Acknowledged writes are durable. A read is linearizable unless its request sets `serializable`.
    """

    @property
    def revision(self) -> int:
        """The newest revision that this process has seen."""
        ...

    async def range(self, request: Range) -> RangeResult:
        """Reads a key or a range of keys. Raises: Compacted, FutureRevision, StoreUnavailable."""
        ...

    async def txn(self, request: Txn) -> TxnResult:
        """Runs a transaction atomically: one branch of operations, chosen by its comparisons.

        Raises: CommandRefused (LeaseNotFound, DuplicateKey, TooManyOperations, RequestTooLarge, Compacted …),
        StoreUnavailable, NoSpace. After a StoreUnavailable other than NotProposed, the write may still take
        effect.
        """
        ...

    def watch(
        self, key: bytes, range_end: bytes = b"", *, start_revision: int = 0, prev_kv: bool = False
    ) -> Watch:
        """Watches a key range from `start_revision` on (0: from the next revision).

        A slow reader uses no extra memory: a watch is a position in the store's history, not a queue.
        """
        ...

    async def lease_grant(self, ttl_seconds: int, lease: int = 0) -> int:
        """Grants a lease, and returns its id. The keys attached to a lease are deleted when it expires.

        `lease` is the id to use, or 0 to let the store choose one.
        """
        ...

    async def lease_revoke(self, lease: int) -> None:
        """Ends a lease, and deletes its keys. Raises: LeaseNotFound."""
        ...

    async def lease_keep_alive(self, lease: int) -> int:
        """Renews the lease; returns its time to live in seconds. Raises: LeaseNotFound."""
        ...

    async def compact(self, revision: int) -> None:
        """Discards history before `revision`. Raises: Compacted, FutureRevision."""
        ...
