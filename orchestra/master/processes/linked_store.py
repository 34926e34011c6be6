"""Gives the child processes of a master access to the key-value store in the parent process.

A *master* is a control plane server. `LinkedStore` implements the `Store` interface in a child, and
`StoreService` answers its calls in the parent. They talk over the *link* (`link.py`), a socket pair for
remote procedure calls: `call` waits for a result, `notify` does not, and `open_stream` iterates over a
generator in the other process. The link sends all messages of one event loop iteration together, as a
*frame*.

The store has the operations of etcd's API, whose names and arguments it shares, such as `prev_kv`.

A watch promises that its consumer has received all matching events up to a revision, its `read_revision`.
That must advance even if only other keys are written. So whenever the store's revision has changed, the
parent attaches a *trailer* to its next frame: the revision, and the watches that have sent all their events
up to it. A watch is identified by a number, which the child chooses.
"""

import itertools
import mmap
from collections.abc import AsyncGenerator, Sequence
from functools import partial
from types import TracebackType
from typing import Final, Self

from orchestra.master.processes.link import LinkStream, ProcessLink
from orchestra.store.kv.contract import Store, Watch, WatchBatch
from orchestra.store.mvcc.errors import EmptyKey
from orchestra.store.mvcc.model import Range, RangeResult, Txn, TxnResult

# The size of the shared memory of a `SharedRevision`: one 64-bit integer.
REVISION_BYTES: Final = 8


class SharedRevision:
    """The store's newest revision, in memory that all processes of a master share.

    The parent sets it before it sends a response to a child. So once one child has told its client that a
    write has succeeded, all other children see a revision that includes the write, and a watch that they
    start "now" begins after it.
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
    """Serves a store to the LinkedStore of one child."""

    def __init__(self, store: Store, link: ProcessLink, revision: SharedRevision) -> None:
        self._store = store
        # The child's open watches, by the number that the child has given them.
        self._watches: dict[int, Watch] = {}
        # The link serves a child's call by calling this object's attribute of the same name.
        self.range = store.range
        self.txn = store.txn
        self.compact = store.compact
        self.lease_grant = store.lease_grant
        self.lease_revoke = store.lease_revoke
        self.lease_keep_alive = store.lease_keep_alive
        self._revision = revision
        # The revision in the last trailer.
        self._trailer_revision = 0
        # The link calls this for each frame that it sends.
        link.make_trailer = self._make_trailer
        revision.set(store.revision)

    def _make_trailer(self) -> tuple[int, list[int]] | None:
        """Publishes a new revision in shared memory, and returns the trailer; None if nothing changed."""
        if (revision := self._store.revision) == self._trailer_revision:
            return None
        self._trailer_revision = revision
        self._revision.set(revision)
        return revision, [
            number for number, watch in self._watches.items() if watch.read_revision >= revision
        ]

    async def watch(
        self, number: int, key: bytes, range_end: bytes, start_revision: int, prev_kv: bool
    ) -> AsyncGenerator[WatchBatch, None]:
        """Yields the event batches of a watch. `number` identifies the watch in later calls and trailers."""
        with self._store.watch(key, range_end, start_revision=start_revision, prev_kv=prev_kv) as watch:
            self._watches[number] = watch
            try:
                async for batch in watch:
                    yield batch
            finally:
                del self._watches[number]

    def request_progress(self, number: int) -> None:
        """Makes a watch send a batch soon, even an empty one, unless the watch has ended."""
        if (watch := self._watches.get(number)) is not None:
            watch.request_progress()


class LinkedStore:
    """A Store whose data is in the parent process. It caches no data: every read is a call to the parent."""

    def __init__(self, link: ProcessLink, revision: SharedRevision) -> None:
        self._link = link
        self._revision = revision
        self._numbers = itertools.count()
        # The last trailer: a revision, and the numbers of the watches whose events up to it have all arrived.
        self.trailer: tuple[int, Sequence[int]] = 0, ()
        link.on_trailer = partial(setattr, self, "trailer")

    @property
    def revision(self) -> int:
        """The store's revision, as the parent last wrote it to shared memory."""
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
        batches = self._link.open_stream("watch", number, key, range_end, start, prev_kv)
        return LinkedWatch(self, self._link, number, batches, delivered=start - 1)

    async def lease_grant(self, ttl_seconds: int, lease: int = 0) -> int:
        """Grants a lease, and returns its id. `lease` is the id to use, or 0 to let the store choose one."""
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
    """A Watch of a LinkedStore.

    At most one batch is buffered here, so events do not pile up in the child while the consumer is slow.
    The parent reads the later events, when they are needed, from the store's history.
    """

    def __init__(
        self, store: LinkedStore, link: ProcessLink, number: int, batches: LinkStream, delivered: int
    ) -> None:
        self._store = store
        self._link = link
        self._number = number
        self._batches = batches
        # The revision up to which the consumer has received all matching events.
        self._delivered = delivered

    @property
    def read_revision(self) -> int:
        """Every matching event up to this revision has been delivered."""
        revision, caught_up_watches = self._store.trailer
        # `has_item` means that a batch has arrived which the consumer has not taken yet.
        if revision > self._delivered and not self._batches.has_item and self._number in caught_up_watches:
            self._delivered = revision
        return self._delivered

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> WatchBatch:
        batch: WatchBatch = await anext(self._batches)
        self._delivered = max(self._delivered, batch.revision)
        return batch

    def request_progress(self) -> None:
        """Requests a batch soon, even an empty one, which only reports the revision that was reached."""
        self._link.notify("request_progress", self._number)

    def close(self) -> None:
        """Ends the watch and a waiting iteration. Safe to call twice."""
        self._batches.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()
