"""The watches of the store: delivers each change of a key to the watches whose range contains it.

The history comes from a `WatchSource`: the store's state machine, or a buffer of an external etcd's recent
changes.

A watch is a position in the history, not a queue, so slow readers use no extra memory. A write costs one
dictionary lookup for its key and one for each distinct length of the watched prefixes, however many watches
there are. Only watches whose range is neither a single key nor a prefix are checked one by one.
"""

import asyncio
from collections.abc import Callable, Iterable
from types import TracebackType
from typing import Protocol, Self

from orchestra.aio.time_slicing import yield_if_due
from orchestra.store.kv.contract import StoreUnavailable, WatchBatch
from orchestra.store.mvcc.errors import Compacted
from orchestra.store.mvcc.history import EventHistory
from orchestra.store.mvcc.keyindex import in_range, prefix_end
from orchestra.store.mvcc.model import Event

# The limit on the events in one batch. A batch may exceed it, because a revision's events are never split.
BATCH_EVENTS = 1024
# An idle watch gets a bookmark after this many revisions.
BOOKMARK_REVISIONS = 1024
# Limits of the cache in `WatchHub.batch`: the number of batches, and the events in a batch that is cached.
CACHED_BATCHES_MAX = 64
CACHED_BATCH_EVENTS_MAX = 256
# After more new revisions than this, all watches are woken, instead of matching each event against them.
_NOTIFY_REVISIONS_MAX = 8192


class WatchSource(Protocol):
    """A history of events from `compact_revision` to `revision`, such as that of a KvStateMachine."""

    @property
    def revision(self) -> int: ...

    @property
    def compact_revision(self) -> int: ...

    @property
    def history(self) -> EventHistory: ...

    def events_since(
        self, revision: int, key: bytes, range_end: bytes = b"", limit: int = 0
    ) -> tuple[list[Event], int | None]:
        """Returns about `limit` events of a range from `revision` on, and the revision to continue at.

        That revision is None at the end of the history.
        """
        ...


class HistoryWatch:
    """One watch, which implements the store's `Watch` protocol: an asynchronous iterator of batches.

    A task that serves many watches passes the callback `ready` and calls `take`, instead of iterating.
    `ready` is called when `pending` turns true, and when the watch is closed. It is not called for a watch
    that is pending from the start, or still pending after `take`, so check `pending` at those two points.
    """

    __slots__ = (
        "_behind",
        "_closed",
        "_delivered",
        "_failure",
        "_hub",
        "_next",
        "_pending",
        "_progress_requested",
        "_ready",
        "_waiter",
        "key",
        "prev_kv",
        "range_end",
    )

    def __init__(
        self,
        hub: "WatchHub",
        key: bytes,
        range_end: bytes,
        prev_kv: bool,
        start: int,
        ready: Callable[[], None] | None = None,
    ) -> None:
        self.key = key
        self.range_end = range_end
        self.prev_kv = prev_kv
        self._hub = hub
        self._ready = ready
        # Every matching event before this revision has been delivered.
        self._next = start
        # The revision of the last delivered batch, or the one before `start` if there has been none.
        self._delivered = start - 1
        # Whether there are events or a bookmark to deliver from `_next` on. Only then is the history read.
        self._pending = start <= hub.revision
        # Whether a bookmark was requested while the watch's start is still in the future.
        self._progress_requested = False
        # Whether the last batch ended before the end of the history.
        self._behind = False
        # Set while the reader waits in `__anext__`.
        self._waiter: asyncio.Future[None] | None = None
        self._closed = False
        # If set, reading raises StoreUnavailable with this message.
        self._failure: str | None = None

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> WatchBatch:
        if self._behind:
            # Catching up on a long history must not starve other tasks.
            await asyncio.sleep(0)
            await yield_if_due(for_response=True)
        while True:
            batch = self.take()
            if batch is not None:
                return batch
            if self._waiter is not None:
                raise RuntimeError("a watch has one reader")
            self._waiter = asyncio.get_running_loop().create_future()
            try:
                await self._waiter
            finally:
                self._waiter = None

    def take(self) -> WatchBatch | None:
        """The next batch, without waiting; None if there is none. `pending` tells whether more follows.

        Raises: Compacted, StoreUnavailable; StopAsyncIteration once closed.
        """
        if self._closed:
            raise StopAsyncIteration
        if self._failure is not None:
            raise StoreUnavailable(self._failure)
        if not self._pending:
            return self._future_bookmark()
        source = self._hub.source
        if self._next < source.compact_revision:
            raise Compacted(source.compact_revision)
        batch, next_revision = self._hub.batch(self._next, self.key, self.range_end, self.prev_kv)
        self._pending = self._behind = next_revision is not None
        self._progress_requested = False
        self._delivered = batch.revision
        self._next = batch.revision + 1
        return batch

    def _future_bookmark(self) -> WatchBatch | None:
        """Returns a bookmark if `request_progress` was called before the hub reached the watch's start.

        A watch can start in the future if its client was reading from another replica of the store that is
        ahead of this one. The bookmark's revision is at least the start revision minus 1, so that the client
        never sees revisions go backwards.
        """
        if not self._progress_requested:
            return None
        self._progress_requested = False
        return WatchBatch(max(self._hub.revision, self._delivered), ())

    def changed(self, revision: int) -> None:
        """Called by the hub when there is a matching event at this revision."""
        if not self._pending:
            if revision < self._next:
                return
            self._pending = True
            self._next = revision
            self._wake()

    def catch_up(self, revision: int) -> None:
        """Schedules a bookmark, unless events are pending or the watch is already past `revision`.

        `revision` must not exceed the hub's revision.
        """
        if not self._pending and self._next <= revision + 1:
            self._next = revision + 1
            self._pending = True
            self._wake()

    def request_progress(self) -> None:
        """Requests that a batch is delivered soon. It will be a bookmark if there are no events."""
        if not self._pending and self._next > self._hub.revision + 1:
            self._progress_requested = True
            self._wake()
        else:
            self.catch_up(self._hub.revision)

    @property
    def next_revision(self) -> int:
        """The revision from which the next batch starts."""
        return self._next

    @property
    def read_revision(self) -> int:
        """Every matching event up to this revision has been delivered."""
        return self._delivered if self.pending else max(self._delivered, self._hub.revision)

    @property
    def delivered_revision(self) -> int:
        """The revision of the last batch."""
        return self._delivered

    @property
    def pending(self) -> bool:
        """Whether `take` has a batch or an error."""
        return self._pending or self._progress_requested or self._failure is not None

    def fail(self, reason: str) -> None:
        """Ends the watch with StoreUnavailable."""
        self._failure = reason
        self._wake()

    def close(self) -> None:
        """Ends the watch; safe to call twice."""
        if not self._closed:
            self._closed = True
            self._hub.remove(self)
            self._wake()

    def _wake(self) -> None:
        if self._ready is not None:
            self._ready()
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()


class WatchHub:
    """All watches on one history. `advance` wakes those that match newly applied events."""

    def __init__(self, source: WatchSource) -> None:
        self.source = source
        # The revision up to which watches were notified; the source may be ahead until `advance`.
        self.revision = source.revision
        # The revision at which idle watches were last checked for a bookmark.
        self._bookmarked = source.revision
        self._failure: str | None = None
        # Results of `batch` by its arguments, shared by watches with the same range and position. They are
        # valid while the history's revision is `_batches_revision`.
        self._batches_revision = 0
        self._batches: dict[tuple[int, bytes, bytes, bool], tuple[WatchBatch, int | None]] = {}
        # The watches of single keys, of prefixes, and of all other ranges. The dicts with None values are
        # ordered sets, so that watches wake in a deterministic order.
        self._keys: dict[bytes, dict[HistoryWatch, None]] = {}
        self._prefixes: dict[bytes, dict[HistoryWatch, None]] = {}
        self._ranges: dict[HistoryWatch, None] = {}
        # A prefix's length -> the number of watches of such prefixes.
        self._prefix_lengths: dict[int, int] = {}
        # The cached result of `_common_prefix`, or None after the set of watches has changed.
        self._cached_prefix: bytes | None = None

    def __len__(self) -> int:
        return sum(map(len, self._keys.values())) + sum(map(len, self._prefixes.values())) + len(self._ranges)

    def watch(
        self,
        key: bytes,
        range_end: bytes,
        start_revision: int,
        prev_kv: bool,
        ready: Callable[[], None] | None = None,
    ) -> HistoryWatch:
        """Opens a watch from a revision on (0: from the next one)."""
        watch = HistoryWatch(self, key, range_end, prev_kv, start_revision or self.revision + 1, ready)
        if self._failure is not None:
            watch.fail(self._failure)
        self._cached_prefix = None
        if not range_end:
            self._keys.setdefault(key, {})[watch] = None
        elif range_end == prefix_end(key):
            self._prefixes.setdefault(key, {})[watch] = None
            self._prefix_lengths[len(key)] = self._prefix_lengths.get(len(key), 0) + 1
        else:
            self._ranges[watch] = None
        return watch

    def batch(self, start: int, key: bytes, range_end: bytes, prev_kv: bool) -> tuple[WatchBatch, int | None]:
        """Returns a range's next batch from revision `start` on, and the revision to continue at, or None.

        Until the next write, calls with the same arguments return the same batch from a cache.
        """
        source = self.source
        if self._batches_revision != source.revision or len(self._batches) >= CACHED_BATCHES_MAX:
            self._batches.clear()
            self._batches_revision = source.revision
        cache_key = (start, key, range_end, prev_kv)
        result = self._batches.get(cache_key)
        if result is None:
            events, next_revision = source.events_since(start, key, range_end, BATCH_EVENTS)
            if not prev_kv:
                events = [event if event.prev_kv is None else Event(event.type, event.kv) for event in events]
            revision = source.revision if next_revision is None else next_revision - 1
            result = WatchBatch(revision, events), next_revision
            if len(events) <= CACHED_BATCH_EVENTS_MAX:
                self._batches[cache_key] = result
        return result

    def remove(self, watch: HistoryWatch) -> None:
        self._cached_prefix = None
        if not watch.range_end:
            self._drop(self._keys, watch)
        elif watch.range_end == prefix_end(watch.key):
            self._drop(self._prefixes, watch)
            length = len(watch.key)
            self._prefix_lengths[length] -= 1
            if not self._prefix_lengths[length]:
                del self._prefix_lengths[length]
        else:
            del self._ranges[watch]

    def _drop(self, watches: dict[bytes, dict[HistoryWatch, None]], watch: HistoryWatch) -> None:
        del watches[watch.key][watch]
        if not watches[watch.key]:
            del watches[watch.key]

    def advance(self) -> None:
        """Wakes the watches that match events applied since the last call."""
        source = self.source
        if source.revision == self.revision:
            return
        since = self.revision
        self.revision = source.revision
        if source.compact_revision > since + 1 or self.revision - since > _NOTIFY_REVISIONS_MAX:
            # There are too many new events to match one by one, or some are already compacted. Wake every
            # watch: its next `take` reads the history itself, or raises Compacted.
            for watch in self._all_watches():
                start = max(since + 1, watch.next_revision)
                if start <= self.revision:
                    watch.changed(start)
        elif self._keys or self._prefixes or self._ranges:
            if self._cached_prefix is None:
                self._cached_prefix = self._common_prefix()
            common = self._cached_prefix
            for event in source.history.after(since):
                if event.kv.key.startswith(common):
                    self._notify(event)
            if self.revision - self._bookmarked >= BOOKMARK_REVISIONS:
                self._send_bookmarks()

    def _common_prefix(self) -> bytes:
        """The common prefix of all watched keys: one comparison rules out most unwatched events."""
        if self._ranges:
            return b""
        watched = (*self._keys, *self._prefixes)
        first = min(watched)
        last = max(watched)
        same = 0
        while same < min(len(first), len(last)) and first[same] == last[same]:
            same += 1
        return first[:same]

    def _notify(self, event: Event) -> None:
        key = event.kv.key
        revision = event.kv.mod_revision
        for watch in self._keys.get(key, ()):
            watch.changed(revision)
        for length in self._prefix_lengths:
            for watch in self._prefixes.get(key[:length], ()):
                watch.changed(revision)
        for watch in self._ranges:
            if in_range(key, watch.key, watch.range_end):
                watch.changed(revision)

    def _send_bookmarks(self) -> None:
        """Sends bookmarks to idle watches, so that their readers can resume even after a compaction."""
        self._bookmarked = self.revision
        for watch in self._all_watches():
            if watch.delivered_revision <= self.revision - BOOKMARK_REVISIONS:
                watch.catch_up(self.revision)

    def _all_watches(self) -> Iterable[HistoryWatch]:
        for watches in (*self._keys.values(), *self._prefixes.values()):
            yield from watches
        yield from self._ranges

    def replace(self, source: WatchSource) -> None:
        """Switches to a newer state machine, after the store has installed a Raft snapshot."""
        self.source = source
        self._batches.clear()
        self.advance()

    def fail(self, reason: str) -> None:
        """Ends every watch, also those opened later, with StoreUnavailable."""
        self._failure = reason
        for watch in self._all_watches():
            watch.fail(reason)
