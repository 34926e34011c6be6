"""The Store contract over a link: both its ends."""

import itertools
import mmap
from collections.abc import AsyncGenerator, Sequence
from functools import partial
from types import TracebackType
from typing import Final, Self

from orchestra.master.processes.link import Link, Stream
from orchestra.store.kv.contract import Store, Watch, WatchBatch
from orchestra.store.mvcc.errors import EmptyKey
from orchestra.store.mvcc.model import Range, RangeResult, Txn, TxnResult

REVISION_BYTES: Final = 8


class SharedRevision:
    """The store's newest revision, in memory that all processes of a master share.

    It is set before any answer leaves the store's process. So a watch "from now on" at one process begins
    after a write that another one has answered.
    """

    def __init__(self, memory: mmap.mmap | bytearray) -> None:
        self._cell = memoryview(memory).cast("q")

    def get(self) -> int:
        """Returns the revision."""
        return self._cell[0]

    def set(self, revision: int) -> None:
        """Sets the revision."""
        self._cell[0] = revision


class StoreService:
    """Serves a store to the LinkedStore at the other end of a link."""

    def __init__(self, store: Store, link: Link, revision: SharedRevision) -> None:
        self._store = store
        self._watches: dict[int, Watch] = {}
        self.range = store.range
        self.txn = store.txn
        self.compact = store.compact
        self.lease_grant = store.lease_grant
        self.lease_revoke = store.lease_revoke
        self.lease_keep_alive = store.lease_keep_alive
        self._revision = revision
        self._marked = 0
        link.mark = self._mark
        revision.set(store.revision)

    def _mark(self) -> tuple[int, list[int]] | None:
        """Shares a new revision. Returns it with the watches that have sent all their events up to it."""
        if (revision := self._store.revision) == self._marked:
            return None
        self._marked = revision
        self._revision.set(revision)
        return revision, [
            number for number, watch in self._watches.items() if watch.read_revision >= revision
        ]

    async def watch(
        self, number: int, key: bytes, range_end: bytes, start_revision: int, prev_kv: bool
    ) -> AsyncGenerator[WatchBatch, None]:
        """Yields the batches of a watch, which `request_progress` knows by its number."""
        with self._store.watch(key, range_end, start_revision=start_revision, prev_kv=prev_kv) as watch:
            self._watches[number] = watch
            try:
                async for batch in watch:
                    yield batch
            finally:
                del self._watches[number]

    def request_progress(self, number: int) -> None:
        """Has a watch send a batch soon, unless it has ended."""
        if (watch := self._watches.get(number)) is not None:
            watch.request_progress()


class LinkedStore:
    """A Store whose data is in the master's first process. It keeps no copy, so its reads are as fresh."""

    def __init__(self, link: Link, revision: SharedRevision) -> None:
        self._link = link
        self._revision = revision
        self._numbers = itertools.count()
        # A revision, and the numbers of the watches whose events up to it have all arrived.
        self.mark: tuple[int, Sequence[int]] = 0, ()
        link.take_mark = partial(setattr, self, "mark")

    @property
    def revision(self) -> int:
        """The newest revision that any process of this master has been told."""
        return self._revision.get()

    async def range(self, request: Range) -> RangeResult:
        """Reads a key or a range of keys."""
        result: RangeResult = await self._link.call("range", request)
        return result

    async def txn(self, request: Txn) -> TxnResult:
        """Runs a transaction."""
        result: TxnResult = await self._link.call("txn", request)
        return result

    def watch(
        self, key: bytes, range_end: bytes = b"", *, start_revision: int = 0, prev_kv: bool = False
    ) -> "LinkedWatch":
        """Watches a range from start_revision on (0: from the one after `revision`). Raises: EmptyKey."""
        if not key:
            raise EmptyKey
        start = start_revision or self.revision + 1
        number = next(self._numbers)
        batches = self._link.open("watch", number, key, range_end, start, prev_kv)
        return LinkedWatch(self, self._link, number, batches, start - 1)

    async def lease_grant(self, ttl_seconds: int, lease: int = 0) -> int:
        """Grants a lease, and returns its id."""
        return int(await self._link.call("lease_grant", ttl_seconds, lease))

    async def lease_revoke(self, lease: int) -> None:
        """Ends a lease, and deletes its keys."""
        await self._link.call("lease_revoke", lease)

    async def lease_keep_alive(self, lease: int) -> int:
        """Renews a lease, and returns its time to live in seconds."""
        return int(await self._link.call("lease_keep_alive", lease))

    async def compact(self, revision: int) -> None:
        """Discards the history before a revision."""
        await self._link.call("compact", revision)


class LinkedWatch:
    """A Watch of a LinkedStore. Bound: one batch waits here, and the rest is a position in the history."""

    def __init__(self, store: LinkedStore, link: Link, number: int, batches: Stream, delivered: int) -> None:
        self._store = store
        self._link = link
        self._number = number
        self._batches = batches
        self._delivered = delivered

    @property
    def read_revision(self) -> int:
        """Every matching event up to this revision has been delivered."""
        revision, current = self._store.mark
        if revision > self._delivered and not self._batches.has_item and self._number in current:
            self._delivered = revision
        return self._delivered

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> WatchBatch:
        batch: WatchBatch = await anext(self._batches)
        self._delivered = max(self._delivered, batch.revision)
        return batch

    def request_progress(self) -> None:
        """Requests a batch soon, a bookmark if there are no events."""
        self._link.tell("request_progress", self._number)

    def close(self) -> None:
        """Ends the watch and a waiting iteration. Safe to call twice."""
        self._batches.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()
