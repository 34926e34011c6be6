"""Implements the watches of `EtcdStore`.

All watches share one etcd stream of all keys. Its newest events are kept in memory, and a `WatchHub` (the
"hub") delivers them to the watches. A watch that needs older events reads them from etcd on its own stream
until it has caught up.

An idle watch gets a bookmark after every BOOKMARK_REVISIONS revisions.
"""

import asyncio
from collections.abc import Callable, Sequence
from itertools import groupby
from operator import attrgetter
from types import TracebackType
from typing import Final, Self

from orchestra.base.log import get_logger
from orchestra.store.kv.contract import WatchBatch
from orchestra.store.kv.etcd.changes import ChangeStream
from orchestra.store.kv.watch_hub import BOOKMARK_REVISIONS, WatchHub
from orchestra.store.mvcc.errors import Compacted
from orchestra.store.mvcc.history import EventHistory
from orchestra.store.mvcc.keyindex import in_range
from orchestra.store.mvcc.model import Event

log = get_logger("store.etcd.watch")

# The limits of the history in memory; older events are read from etcd. Once it has more than twice
# RECENT_EVENTS events, it is cut back to about RECENT_EVENTS.
RECENT_EVENTS: Final = 4096
RECENT_VALUE_BYTES: Final = 16 * 1024 * 1024
# The shared stream moves to another etcd member if it delivers nothing for this long, although the responses
# to other requests have shown a newer revision.
STALLED_SECONDS: Final = 2.0

# Opens a stream of all keys that starts at a revision.
OpenStream = Callable[[int], ChangeStream]


class RecentHistory:
    """The newest events, from `compact_revision` to `revision` without gaps. The hub reads from it."""

    def __init__(self, revision: int) -> None:
        self.revision = revision
        # The oldest revision from which a watch can be served.
        self.compact_revision = revision + 1
        self.history = EventHistory()

    def add(self, events: Sequence[Event]) -> None:
        """Adds the events of whole revisions, ascending; drops the oldest ones beyond the limits."""
        for revision, changes in groupby(events, key=attrgetter("kv.mod_revision")):
            self.history.extend(revision, list(changes))
        self.revision = events[-1].kv.mod_revision
        if len(self.history) > 2 * RECENT_EVENTS:
            self._forget(self.history.copy()[-RECENT_EVENTS].kv.mod_revision)
        if self.history.value_bytes > RECENT_VALUE_BYTES:
            # Keep only the newest events, whose values fit into half of the limit.
            self._forget(self.history.revision_within(RECENT_VALUE_BYTES // 2))

    def _forget(self, revision: int) -> None:
        # `compact` drops the events before `revision`. It keeps those at `revision` but strips their prev_kv,
        # which a watch may need. So the oldest revision that can be served is the next one.
        revision = min(revision, self.revision)
        self.history.compact(revision)
        self.compact_revision = max(self.compact_revision, revision + 1)

    def compacted(self, revision: int) -> None:
        """Compacts the history as etcd did: watches must not get events that etcd no longer has.

        Unlike after `_forget`, `revision` itself can still be served, since etcd too has lost its prev_kv.
        """
        revision = min(revision, self.revision + 1)
        if revision > self.compact_revision:
            self.history.compact(revision)
            self.compact_revision = revision

    def jump(self, revision: int) -> None:
        """Discards all events. The next events to be added are those after `revision`."""
        self.history = EventHistory()
        self.revision = revision
        self.compact_revision = revision + 1

    def events_since(
        self, revision: int, key: bytes, range_end: bytes = b"", limit: int = 0
    ) -> tuple[list[Event], int | None]:
        """Returns about `limit` events of a range from `revision` on, and the revision to continue at.

        A revision is never split, so `limit` may be exceeded; 0 means no limit. The returned revision is None
        at the end of the history.
        """
        return self.history.since(revision, key, range_end, limit)


class EtcdWatches:
    """All watches of one EtcdStore, and their shared stream.

    newest_revision: returns the newest revision that any response from etcd has shown.
    """

    def __init__(self, revision: int, newest_revision: Callable[[], int], open_stream: OpenStream) -> None:
        self.recent = RecentHistory(revision)
        self.hub = WatchHub(self.recent)
        self.open_stream = open_stream
        self._newest_revision = newest_revision
        # Set when any response from etcd shows a newer revision.
        self._saw_newer_revision = asyncio.Event()
        # Set when the shared stream has advanced `recent.revision`.
        self._stream_advanced = asyncio.Event()
        # Set once the shared stream has been opened for the first time.
        self._ready = asyncio.Event()
        self._stream: ChangeStream | None = None
        # Ordered sets: the watches that wait for a bookmark, and all watches that are not closed.
        self._awaiting_progress: dict[EtcdWatch, None] = {}
        self._open_watches: dict[EtcdWatch, None] = {}

    def watch(self, key: bytes, range_end: bytes, start_revision: int, prev_kv: bool) -> "EtcdWatch":
        """Opens a watch from a revision on (0: after the newest seen)."""
        watch = EtcdWatch(self, key, range_end, start_revision or self._newest_revision() + 1, prev_kv)
        self._open_watches[watch] = None
        return watch

    def removed(self, watch: "EtcdWatch") -> None:
        self._open_watches.pop(watch, None)
        self._awaiting_progress.pop(watch, None)

    def request_progress(self, watch: "EtcdWatch") -> None:
        """Requests a bookmark for a watch, once the stream has reached the newest known revision."""
        watch.bookmark_revision = self._newest_revision()
        self._awaiting_progress[watch] = None
        self._send_progress()

    def notify_newer_revision(self) -> None:
        """Tells the watchdog of the shared stream that a response from etcd has shown a newer revision."""
        self._saw_newer_revision.set()

    async def ready(self) -> None:
        """Waits until the watch stream is open."""
        await self._ready.wait()

    async def run(self) -> None:
        """Reads the watch stream until cancelled. Raises: StoreUnavailable when the store is closed."""
        while True:
            stream = self._stream = self.open_stream(self.recent.revision + 1)
            try:
                await stream.open()
                self._ready.set()
                # `read` returns no events only once the stream is closed.
                while events := await stream.read():
                    self.recent.add(events)
                    self._advance()
            except Compacted as error:
                # Skip the gap. Each watch that needs events from the gap then opens its own stream, which
                # raises Compacted if etcd no longer has them.
                log.warning("the watch stream fell behind etcd's compaction", oldest=error.compact_revision)
                self.recent.jump(max(self._newest_revision(), error.compact_revision))
                self._advance()
            finally:
                stream.close()
                self._stream = None

    async def restart_when_stalled(self) -> None:
        """A watchdog that moves the shared stream to another member when it stalls. Runs until cancelled."""
        while True:
            self._saw_newer_revision.clear()
            if self._newest_revision() <= self.recent.revision:
                await self._saw_newer_revision.wait()
                continue
            self._stream_advanced.clear()
            try:
                async with asyncio.timeout(STALLED_SECONDS):
                    await self._stream_advanced.wait()
            except TimeoutError:
                if self._stream is not None:
                    log.warning("the watch stream has stalled, restarting it", revision=self.recent.revision)
                    self._stream.restart()

    def _advance(self) -> None:
        self.hub.advance()
        self._stream_advanced.set()
        self._send_progress()

    def _send_progress(self) -> None:
        due = [watch for watch in self._awaiting_progress if watch.bookmark_revision <= self.hub.revision]
        for watch in due:
            del self._awaiting_progress[watch]
            watch.send_bookmark()

    def compacted(self, revision: int) -> None:
        """Called after the EtcdStore has asked etcd to compact its history at this revision."""
        self.recent.compacted(revision)

    def fail(self, reason: str) -> None:
        """Ends every watch, with StoreUnavailable."""
        self.hub.fail(reason)
        for watch in list(self._open_watches):
            watch.wake()


class EtcdWatch:
    """One watch of a key or a range, which one reader iterates over to get batches of events."""

    def __init__(self, watches: EtcdWatches, key: bytes, range_end: bytes, start: int, prev_kv: bool) -> None:
        self.key = key
        self.range_end = range_end
        self.prev_kv = prev_kv
        # The revision that a requested bookmark must reach, or 0 if none is requested.
        self.bookmark_revision = 0
        self._watches = watches
        self._hub_watch = watches.hub.watch(key, range_end, start, prev_kv)
        # The watch's own stream while it catches up, or None while it reads from `_hub_watch`.
        self._stream: ChangeStream | None = None
        # The revision of the last delivered batch.
        self._delivered = start - 1
        self._closed = False

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> WatchBatch:
        while not self._closed:
            try:
                batch = await (self._read_live() if self._stream is None else self._catch_up(self._stream))
            except Compacted:
                if self._stream is not None:
                    raise
                # The next events are no longer in memory, so read them from etcd.
                self._stream = self._watches.open_stream(self._hub_watch.next_revision)
                continue
            if batch is not None:
                self._delivered = batch.revision
                return batch
        raise StopAsyncIteration

    async def _read_live(self) -> WatchBatch | None:
        return await anext(self._hub_watch)

    async def _catch_up(self, stream: ChangeStream) -> WatchBatch | None:
        """Reads from the watch's own stream, or switches back to the hub once that has the next events.

        Returns None if there is nothing to deliver yet.
        """
        if stream.next_revision < self._watches.recent.compact_revision:
            changed = await stream.read()
            events = [event for event in changed if in_range(event.kv.key, self.key, self.range_end)]
            if not self.prev_kv:
                events = [Event(event.type, event.kv) for event in events]
            revision = stream.next_revision - 1
            if events or revision - self._delivered >= BOOKMARK_REVISIONS:
                return WatchBatch(revision, events)
            return None
        stream.close()
        self._stream = None
        self._hub_watch.close()
        self._hub_watch = self._watches.hub.watch(
            self.key, self.range_end, stream.next_revision, self.prev_kv
        )
        if self.bookmark_revision:
            self._watches.request_progress(self)
        return None

    @property
    def read_revision(self) -> int:
        """Every matching event up to this revision has been delivered."""
        return self._hub_watch.read_revision if self._stream is None else self._delivered

    def request_progress(self) -> None:
        """Requests that a batch is delivered soon. It will be a bookmark if there are no events."""
        if not self._closed:
            self._watches.request_progress(self)

    def send_bookmark(self) -> None:
        """Delivers the requested bookmark, unless the watch is still catching up."""
        if self._stream is None:
            self.bookmark_revision = 0
            self._hub_watch.request_progress()

    def wake(self) -> None:
        """Makes a reader that waits on the watch's own stream fail. Called after the store was closed.

        The stream tries to reconnect, finds the store closed, and raises StoreUnavailable.
        """
        if self._stream is not None:
            self._stream.restart()

    def close(self) -> None:
        """Ends the watch and a waiting iteration. Safe to call twice."""
        if not self._closed:
            self._closed = True
            self._watches.removed(self)
            self._hub_watch.close()
            if self._stream is not None:
                self._stream.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()
