"""The watch cache: serves all API watches of a kind from one watch of the key-value store.

A "change" is a write to one key, as the store reports it (its class is `Event`). An "event" (`ObjectEvent`)
is what a watcher sees of a change.

A `KindFeed` reads the changes of one kind. Its watchers with equal filters form a group. A group's events are
a singly linked list, and each watcher (an `ObjectWatch`) has a `Cursor` into that list. So each event is
built once, and a link is freed when the last cursor has passed it.

A feed never waits for a watcher. It drops a cursor that is too far behind, and that watcher then catches up
from the store's history.
"""

import asyncio
import contextvars
import math
from collections import deque
from collections.abc import Iterable, Sequence
from typing import Final

from orchestra.aio.waiting import spawn
from orchestra.apiserver.encoding import ObjectDecoder
from orchestra.apiserver.guarded_store import as_api_errors
from orchestra.apiserver.lists.filters import Filter
from orchestra.apiserver.watches.events import (
    BATCH_BYTES,
    CachingEventFactory,
    ObjectBatch,
    ObjectEvent,
    weight_of,
)
from orchestra.apiserver.watches.watcher_index import WatcherIndex
from orchestra.base.errors import ApiError
from orchestra.base.log import get_logger
from orchestra.objects.kinds import Kind
from orchestra.store.kv.contract import Store, WatchBatch
from orchestra.store.mvcc.keyindex import in_range
from orchestra.store.mvcc.model import Event

log = get_logger("store.feeds")

# A cursor is dropped once the feed has read more than this weight of changes since the cursor's first unread
# event. Changes that its filter rejects count too.
MAX_LAG_BYTES: Final = 4 << 20
# A feed keeps the kind's newest changes up to this weight. A watch can resume from them even if writes of
# other kinds have caused the store's history to be compacted.
RECENT_BYTES: Final = 256 * 1024
# The maximum age of a kept change, checked whenever a change arrives. It equals Kubernetes' compaction
# interval. Without an age limit, even the feeds of kinds that rarely change would grow to RECENT_BYTES.
RECENT_SECONDS: Final = 300.0
# A feed outlives its last watcher by this long, in case the client reconnects.
LINGER_SECONDS: Final = 60.0
# All watchers get a bookmark once the store has advanced by BOOKMARK_EVENTS revisions since the last
# bookmark, and BOOKMARK_SECONDS have passed too.
BOOKMARK_EVENTS: Final = 500
BOOKMARK_SECONDS: Final = 5.0
# A feed yields to the event loop after it has evaluated this many filters.
_ITERATION_FILTERS: Final = 1000
# It also yields after it has woken watchers for events of this total weight.
_ITERATION_BYTES: Final = 1 << 20
# Each woken watcher also adds this much to that total, for the work of waking it.
_WAKE_BYTES: Final = 16 * 1024


class _Link:
    """A node in a group's linked list, with the group's events up to `revision`.

    The last link of a list is always empty and has no `next`. It is filled when the next events arrive.

    weight: the total weight of `events`.
    total_weight: the feed's `_total_weight` when the link was filled, which measures how far a cursor lags.
    """

    __slots__ = ("events", "next", "revision", "total_weight", "weight")

    def __init__(self) -> None:
        self.events: Sequence[ObjectEvent] = ()
        self.revision = self.weight = self.total_weight = 0
        self.next: _Link | None = None

    def fill(
        self, events: Sequence[ObjectEvent], revision: int, total_weight: int, following: "_Link"
    ) -> None:
        self.events = events
        self.revision = revision
        self.total_weight = total_weight
        self.next = following
        self.weight = sum([event.weight for event in events])


class _WatcherGroup:
    """The watchers that have the same filter. `last` is the empty link at the end of their list."""

    __slots__ = ("cursors", "last", "object_filter")

    def __init__(self, object_filter: Filter) -> None:
        self.object_filter = object_filter
        self.last = _Link()
        # A set in the order of insertion, so that watchers wake in the same order in every run.
        self.cursors: dict[Cursor, None] = {}


class Cursor:
    """One watcher's position in a feed.

    Once `dropped`, it has no more events, and its `revision` no longer advances.
    """

    __slots__ = ("_feed", "_group", "_link", "_revision", "_waiter", "bookmark_due", "dropped")

    def __init__(self, feed: "KindFeed", group: _WatcherGroup, link: _Link, revision: int) -> None:
        self._feed = feed
        self._group = group
        # The first unread link.
        self._link = link
        # The revision after which the watch began, or at which the cursor was dropped.
        self._revision = revision
        self._waiter: asyncio.Future[None] | None = None
        self.bookmark_due = False
        self.dropped = False

    @property
    def revision(self) -> int:
        """The revision up to which `take` has returned every event of the watch."""
        if self.dropped:
            return self._revision
        link = self._link
        return max(self._revision, link.events[0].revision - 1 if link.events else self._feed.revision)

    @property
    def next_link_weight(self) -> int:
        """The weight of the next link; 0 if there is none."""
        return self._link.weight

    def is_before(self, total_weight: int) -> bool:
        """Whether its first unread link was filled while the feed's `_total_weight` was below this value."""
        return self._link.next is not None and self._link.total_weight < total_weight

    def take(self) -> ObjectBatch | None:
        """Returns the next batch and advances the cursor. Returns None if there is no event or bookmark."""
        link = self._link
        weight = 0
        events: list[ObjectEvent] = []
        while link.next is not None and weight < BATCH_BYTES:
            events += link.events
            weight += link.weight
            link = link.next
        self._link = link
        if events and events[0].revision <= self._revision:
            # The watch asked to start at a revision ahead of the feed. Skip the events up to that revision.
            events = [event for event in events if event.revision > self._revision]
        if not (events or self.bookmark_due):
            return None
        self.bookmark_due = False
        return ObjectBatch(self.revision, events)

    def changed(self) -> asyncio.Future[None]:
        """Returns a future that is done when there may be a batch, or when the cursor is dropped."""
        self._waiter = asyncio.get_running_loop().create_future()
        return self._waiter

    def wake(self) -> bool:
        """Wakes the watcher; returns whether it was waiting."""
        waiter, self._waiter = self._waiter, None
        if waiter is None or waiter.done():
            return False
        waiter.set_result(None)
        return True

    def request_progress(self) -> None:
        """Asks for a batch to arrive soon. If there are no events, that batch is a bookmark."""
        if not self.dropped:
            self._feed.request_progress(self)

    def drop(self) -> None:
        """Leaves the feed, and frees the unread events. The caller wakes the watcher."""
        if not self.dropped:
            self._revision = self.revision
            self.dropped = True
            self.bookmark_due = False
            self._link = _Link()
            self._feed.leave(self, self._group)


class KindFeed:
    """Reads and distributes the changes of one kind. Those up to `revision` have been distributed."""

    def __init__(self, cache: "WatchCache", kind: Kind) -> None:
        self.kind = kind
        self.revision = cache.store.revision
        self._cache = cache
        # The groups by their filters.
        self._groups: WatcherIndex[_WatcherGroup] = WatcherIndex(kind, cache.events.decoder)
        # Every change of the kind after `_recent_since` is in `_recent`, with the event loop time at which
        # the feed has read it.
        self._recent: deque[tuple[float, Event]] = deque()
        self._recent_since = self.revision
        self._recent_bytes = 0
        # The weight of all changes read so far, and its value at the last sweep (search for lagging cursors).
        self._total_weight = self._weight_at_sweep = 0
        # The revision and the event loop time of the last bookmark for all watchers.
        self._bookmark_revision = self.revision
        self._bookmarked_at = -math.inf
        # An ordered set of the cursors that have requested a bookmark.
        self._bookmark_requesters: dict[Cursor, None] = {}
        key_range = Filter(kind).keys()
        self._store_watch = cache.store.watch(*key_range, start_revision=self.revision + 1, prev_kv=True)
        self._loop = asyncio.get_running_loop()
        self._linger_timer = self._loop.call_later(LINGER_SECONDS, self._stop)
        # The task serves all watchers, so it must not inherit the context variables of the first request.
        self._task = spawn(self._run(), f"feed/{kind.plural}", context=contextvars.Context())

    def join(self, object_filter: Filter, revision: int) -> Cursor | None:
        """Returns a cursor for the events after a revision, or None if the feed no longer has them all."""
        if revision < self._recent_since:
            return None
        missed = self._recent_events_after(revision, object_filter) if revision < self.revision else []
        self._linger_timer.cancel()
        group = self._groups.by_filter.get(object_filter)
        if group is None:
            group = _WatcherGroup(object_filter)
            self._groups.add(object_filter, group)
        link = group.last
        if missed:
            # A private link with the missed events, which leads into the group's shared list.
            link = _Link()
            link.fill(missed, self.revision, self._total_weight, group.last)
        cursor = Cursor(self, group, link, revision)
        group.cursors[cursor] = None
        return cursor

    def _recent_events_after(self, revision: int, object_filter: Filter) -> list[ObjectEvent]:
        keys = object_filter.keys()
        event_of = self._cache.events.of
        changes = [c for _, c in self._recent if c.kv.mod_revision > revision and in_range(c.kv.key, *keys)]
        return [event for change in changes if (event := event_of(change, object_filter)) is not None]

    def leave(self, cursor: Cursor, group: _WatcherGroup) -> None:
        del group.cursors[cursor]
        self._bookmark_requesters.pop(cursor, None)
        if not group.cursors:
            self._groups.remove(group.object_filter)
            if not self._groups.by_filter and self._cache.has(self):
                self._linger_timer = self._loop.call_later(LINGER_SECONDS, self._stop)

    def request_progress(self, cursor: Cursor) -> None:
        """Gives the cursor a bookmark after the store's next batch, and asks the store to send one soon."""
        self._bookmark_requesters[cursor] = None
        self._store_watch.request_progress()

    def _stop(self) -> None:
        self._cache.forget(self)
        self._linger_timer.cancel()
        self._store_watch.close()

    async def _run(self) -> None:
        try:
            with as_api_errors():
                async for batch in self._store_watch:
                    requesters, self._bookmark_requesters = self._bookmark_requesters, {}
                    await self._distribute(batch)
                    await self._bookmark(requesters)
        except ApiError as error:
            # The watchers then read from the store directly, and get the error themselves if it persists.
            log.debug("a feed has ended", kind=self.kind.plural, why=error)
        finally:
            self._stop()
            for cursor in self._cursors():
                cursor.drop()
                cursor.wake()

    async def _distribute(self, batch: WatchBatch) -> None:
        """Distributes a batch to the groups.

        It yields to the event loop at times, but only between revisions.
        """
        event_of = self._cache.events.of
        new_events: dict[_WatcherGroup, list[ObjectEvent]] = {}
        revision = weight = filters_evaluated = 0
        now = self._loop.time()
        for change in batch.events:
            if change.kv.mod_revision != revision and (
                weight >= BATCH_BYTES or filters_evaluated >= _ITERATION_FILTERS
            ):
                await self._publish(new_events, revision)
                await asyncio.sleep(0)
                new_events = {}
                weight = 0
                filters_evaluated = 0
            revision = change.kv.mod_revision
            weight += self._add_recent(change, now)
            for group in self._groups.candidates(change):
                filters_evaluated += 1
                if (event := event_of(change, group.object_filter)) is not None:
                    new_events.setdefault(group, []).append(event)
        await self._publish(new_events, batch.revision)

    def _add_recent(self, change: Event, now: float) -> int:
        """Adds a change to the recent ones, and returns its weight."""
        weight = weight_of(change)
        self._total_weight += weight
        self._recent.append((now, change))
        self._recent_bytes += weight
        expired_before = now - RECENT_SECONDS
        while self._recent and (self._recent_bytes > RECENT_BYTES or self._recent[0][0] < expired_before):
            _, oldest = self._recent.popleft()
            self._recent_bytes -= weight_of(oldest)
            self._recent_since = oldest.kv.mod_revision
        return weight

    async def _publish(self, new_events: dict[_WatcherGroup, list[ObjectEvent]], revision: int) -> None:
        """Appends each group's new events to its list, drops lagging cursors, and wakes the watchers."""
        self.revision = revision
        woken: list[Cursor] = []
        for group, events in new_events.items():
            link = group.last
            group.last = _Link()
            link.fill(events, revision, self._total_weight, group.last)
            woken += group.cursors
        if self._total_weight - self._weight_at_sweep >= MAX_LAG_BYTES // 4:
            self._weight_at_sweep = self._total_weight
            for cursor in self._cursors():
                if cursor.is_before(self._total_weight - MAX_LAG_BYTES):
                    cursor.drop()
                    woken.append(cursor)
        await _wake(woken)

    async def _bookmark(self, requesters: Iterable[Cursor]) -> None:
        """Sends a bookmark to the cursors that requested one, or to all if the periodic bookmark is due."""
        if (
            self.revision - self._bookmark_revision >= BOOKMARK_EVENTS
            and self._loop.time() - self._bookmarked_at >= BOOKMARK_SECONDS
        ):
            self._bookmark_revision = self.revision
            self._bookmarked_at = self._loop.time()
            requesters = self._cursors()
        for cursor in requesters:
            cursor.bookmark_due = not cursor.dropped
        await _wake(requesters)

    def _cursors(self) -> list[Cursor]:
        return [cursor for group in self._groups.by_filter.values() for cursor in group.cursors]


async def _wake(cursors: Iterable[Cursor]) -> None:
    """Wakes the cursors' watchers, a limited number in each event loop iteration."""
    weight = 0
    for cursor in cursors:
        if weight >= _ITERATION_BYTES:
            await asyncio.sleep(0)
            weight = 0
        if cursor.wake():
            weight += cursor.next_link_weight + _WAKE_BYTES


class WatchCache:
    """The watch cache of one store. It has a feed for each kind that is being watched."""

    def __init__(self, store: Store, decoder: ObjectDecoder) -> None:
        self.store = store
        self.events = CachingEventFactory(decoder)
        self._feeds: dict[Kind, KindFeed] = {}
        self._catch_up_lock = asyncio.Lock()

    def join(self, object_filter: Filter, revision: int) -> Cursor | None:
        """Returns a cursor for the events after a revision, or None if the cache lacks some of them."""
        feed = self._feeds.get(object_filter.kind)
        if feed is None:
            feed = self._feeds[object_filter.kind] = KindFeed(self, object_filter.kind)
        return feed.join(object_filter, revision)

    def has(self, feed: KindFeed) -> bool:
        """Returns whether the feed still accepts watchers."""
        return self._feeds.get(feed.kind) is feed

    def forget(self, feed: KindFeed) -> None:
        """Forgets a feed that ends."""
        if self.has(feed):
            del self._feeds[feed.kind]
            if not self._feeds:
                self.events.clear()

    async def throttle(self) -> None:
        """Lets one caller proceed in each event loop iteration.

        Watchers call this while they catch up from the store. Many of them at once would otherwise delay the
        store's Raft replication, which runs on the same event loop.
        """
        async with self._catch_up_lock:
            await asyncio.sleep(0)
