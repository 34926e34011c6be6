"""The watch cache: serves all API watches of a kind from one watch of the key-value store.

A `KindFeed` reads the changes of one kind. Its watchers with equal filters form a group. A group's events are
a singly linked list, and each watcher (an `ObjectWatch`) has a `Cursor` into that list. So each event is
built once, and a link is freed when the last cursor has passed it.

A feed never waits for a watcher. It drops a cursor that is too far behind, and that watcher then catches up
from the store's history. The "weight" of a change or an event is about its size in bytes.
"""

import asyncio
import contextvars
import math
from collections import deque
from collections.abc import Iterable, Sequence
from typing import Final

from orchestra.base.errors import ApiError
from orchestra.base.log import get_logger
from orchestra.objects.kinds import Kind
from orchestra.store.kv.contract import Store, WatchBatch
from orchestra.store.mvcc.keyindex import in_range
from orchestra.store.mvcc.model import Event
from orchestra.store.objects.encoding import Decoder
from orchestra.store.objects.guarded_store import mapped
from orchestra.store.objects.lists.filters import Filter
from orchestra.store.objects.watches.events import (
    BATCH_BYTES,
    ObjectBatch,
    ObjectEvent,
    SharedEvents,
    weight_of,
)
from orchestra.store.objects.watches.watcher_index import Audiences

log = get_logger("store.feeds")

# A cursor is dropped when the changes of the kind since its first unread event exceed this weight.
BEHIND_BYTES: Final = 4 << 20
# A feed keeps the kind's newest changes up to this weight. A watch can resume from them even if writes of
# other kinds have caused the store's history to be compacted.
RECENT_BYTES: Final = 256 * 1024
# A feed outlives its last watcher by this long, in case the client reconnects.
LINGER_SECONDS: Final = 60.0
# All watchers get a bookmark after this many revisions, but at most once in this many seconds.
BOOKMARK_EVENTS: Final = 500
BOOKMARK_SECONDS: Final = 5.0
# Limits on the work in one event loop iteration: the number of filters that are evaluated, and the weight of
# the events for which watchers are woken. Waking a watcher counts as _WAKE_BYTES in addition to its events.
_TURN_FILTERS: Final = 1000
_TURN_BYTES: Final = 1 << 20
_WAKE_BYTES: Final = 16 * 1024


class _Link:
    """A node in a group's linked list, with the group's events up to `revision`.

    The last link of a list is always empty and has no `next`. It is filled when the next events arrive.

    weight: the total weight of `events`.
    total_weight: the feed's `_total_weight` when the link was filled, which measures how far a cursor lags.
    """

    __slots__ = ("events", "fed", "next", "revision", "weight")

    def __init__(self) -> None:
        self.events: Sequence[ObjectEvent] = ()
        self.revision = self.weight = self.fed = 0
        self.next: _Link | None = None

    def fill(self, events: Sequence[ObjectEvent], revision: int, fed: int, following: "_Link") -> None:
        self.events = events
        self.revision = revision
        self.fed = fed
        self.next = following
        self.weight = sum([event.weight for event in events])


class _Audience:
    """The watchers that have the same filter. `last` is the empty link at the end of their list."""

    __slots__ = ("cursors", "last", "wanted")

    def __init__(self, wanted: Filter) -> None:
        self.wanted = wanted
        self.last = _Link()
        # A set in the order of insertion, so that watchers wake in the same order in every run.
        self.cursors: dict[Cursor, None] = {}


class Cursor:
    """One watcher's position in a feed.

    Once `dropped`, it has no more events, and its `revision` is fixed.
    """

    __slots__ = ("_audience", "_feed", "_link", "_revision", "_waiter", "bookmark_due", "dropped")

    def __init__(self, feed: "Feed", audience: _Audience, link: _Link, revision: int) -> None:
        self._feed = feed
        self._audience = audience
        # The first unread link.
        self._link = link
        # The revision after which the watch began, or at which the cursor was dropped.
        self._revision = revision
        self._waiter: asyncio.Future[None] | None = None
        self.bookmark_due = False
        self.dropped = False

    @property
    def revision(self) -> int:
        """Every event up to this revision has been taken."""
        if self.dropped:
            return self._revision
        link = self._link
        return max(self._revision, link.events[0].revision - 1 if link.events else self._feed.revision)

    @property
    def unread(self) -> int:
        """The weight of the next link; 0 if there is none."""
        return self._link.weight

    def is_before(self, fed: int) -> bool:
        """Returns whether it has unread events from before the feed had read this total weight."""
        return self._link.next is not None and self._link.fed < fed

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
            # The watch began at a revision that the feed had not reached.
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
        """Wakes the reader; returns whether it was waiting."""
        waiter, self._waiter = self._waiter, None
        if waiter is None or waiter.done():
            return False
        waiter.set_result(None)
        return True

    def request_progress(self) -> None:
        """Requests a batch soon, a bookmark if there are no events."""
        if not self.dropped:
            self._feed.request_progress(self)

    def drop(self) -> None:
        """Leaves the feed, and frees the unread events. The caller wakes the reader."""
        if not self.dropped:
            self._revision = self.revision
            self.dropped = True
            self.bookmark_due = False
            self._link = _Link()
            self._feed.leave(self, self._audience)


class Feed:
    """Reads and distributes the changes of one kind. Those up to `revision` have been distributed."""

    def __init__(self, feeds: "Feeds", kind: Kind) -> None:
        self.kind = kind
        self.revision = feeds.store.revision
        self._feeds = feeds
        self._audiences: Audiences[_Audience] = Audiences(kind, feeds.events.decoder)
        # Every change of the kind after `_recent_since` is in `_recent`.
        self._recent: deque[Event] = deque()
        self._recent_since = self.revision
        self._recent_bytes = 0
        # The weight of all changes read so far, and its value at the last search for lagging cursors.
        self._fed = self._swept = 0
        # The revision and the event loop time of the last bookmark for all watchers.
        self._bookmarked = self.revision
        self._bookmarked_at = -math.inf
        # An ordered set of the cursors that have requested a bookmark.
        self._asking: dict[Cursor, None] = {}
        self._source = feeds.store.watch(*Filter(kind).keys(), start_revision=self.revision + 1, prev_kv=True)
        self._loop = asyncio.get_running_loop()
        self._end = self._loop.call_later(LINGER_SECONDS, self._stop)
        # The task serves all watchers, so it must not inherit the context variables of the first request.
        self._task = self._loop.create_task(
            self._run(), name=f"feed/{kind.plural}", context=contextvars.Context()
        )

    def join(self, wanted: Filter, revision: int) -> Cursor | None:
        """Returns a cursor for the events after a revision, or None if the feed no longer has them all."""
        if revision < self._recent_since:
            return None
        missed = self._since(revision, wanted) if revision < self.revision else []
        self._end.cancel()
        audience = self._audiences.of.get(wanted)
        if audience is None:
            audience = _Audience(wanted)
            self._audiences.add(wanted, audience)
        link = audience.last
        if missed:
            # A private link with the missed events, which leads into the group's shared list.
            link = _Link()
            link.fill(missed, self.revision, self._fed, audience.last)
        cursor = Cursor(self, audience, link, revision)
        audience.cursors[cursor] = None
        return cursor

    def _since(self, revision: int, wanted: Filter) -> list[ObjectEvent]:
        keys = wanted.keys()
        event_of = self._feeds.events.of
        changes = [c for c in self._recent if c.kv.mod_revision > revision and in_range(c.kv.key, *keys)]
        return [event for change in changes if (event := event_of(change, wanted)) is not None]

    def leave(self, cursor: Cursor, audience: _Audience) -> None:
        """Forgets a cursor."""
        del audience.cursors[cursor]
        self._asking.pop(cursor, None)
        if not audience.cursors:
            self._audiences.remove(audience.wanted)
            if not self._audiences.of and self._feeds.has(self):
                self._end = self._loop.call_later(LINGER_SECONDS, self._stop)

    def request_progress(self, cursor: Cursor) -> None:
        """Gives the cursor a bookmark after the store's next batch, and asks for one."""
        self._asking[cursor] = None
        self._source.request_progress()

    def _stop(self) -> None:
        self._feeds.forget(self)
        self._end.cancel()
        self._source.close()

    async def _run(self) -> None:
        try:
            with mapped():
                async for batch in self._source:
                    asking, self._asking = self._asking, {}
                    await self._hand_out(batch)
                    await self._bookmark(asking)
        except ApiError as error:
            # Each watcher now reads the store itself, and gets the error there if it still applies.
            log.debug("a feed has ended", kind=self.kind.plural, why=error)
        finally:
            self._stop()
            for cursor in self._cursors():
                cursor.drop()
                cursor.wake()

    async def _hand_out(self, batch: WatchBatch) -> None:
        """Distributes a batch to the groups.

        It yields to the event loop at times, but only between revisions.
        """
        event_of = self._feeds.events.of
        told: dict[_Audience, list[ObjectEvent]] = {}
        revision = weight = tried = 0
        for change in batch.events:
            if change.kv.mod_revision != revision and (weight >= BATCH_BYTES or tried >= _TURN_FILTERS):
                await self._publish(told, revision)
                await asyncio.sleep(0)
                told = {}
                weight = 0
                tried = 0
            revision = change.kv.mod_revision
            weight += self._keep(change)
            for audience in self._audiences.concerned(change):
                tried += 1
                if (event := event_of(change, audience.wanted)) is not None:
                    told.setdefault(audience, []).append(event)
        await self._publish(told, batch.revision)

    def _keep(self, change: Event) -> int:
        """Adds a change to the recent ones, and returns its weight."""
        weight = weight_of(change)
        self._fed += weight
        self._recent.append(change)
        self._recent_bytes += weight
        while self._recent_bytes > RECENT_BYTES:
            oldest = self._recent.popleft()
            self._recent_bytes -= weight_of(oldest)
            self._recent_since = oldest.kv.mod_revision
        return weight

    async def _publish(self, told: dict[_Audience, list[ObjectEvent]], revision: int) -> None:
        """Appends each group's new events to its list, drops lagging cursors, and wakes the watchers."""
        self.revision = revision
        woken: list[Cursor] = []
        for audience, events in told.items():
            link = audience.last
            audience.last = _Link()
            link.fill(events, revision, self._fed, audience.last)
            woken += audience.cursors
        if self._fed - self._swept >= BEHIND_BYTES // 4:
            self._swept = self._fed
            for cursor in self._cursors():
                if cursor.is_before(self._fed - BEHIND_BYTES):
                    cursor.drop()
                    woken.append(cursor)
        await _wake(woken)

    async def _bookmark(self, asking: Iterable[Cursor]) -> None:
        """Sends a bookmark to the cursors that requested one, or to all if the periodic bookmark is due."""
        if (
            self.revision - self._bookmarked >= BOOKMARK_EVENTS
            and self._loop.time() - self._bookmarked_at >= BOOKMARK_SECONDS
        ):
            self._bookmarked = self.revision
            self._bookmarked_at = self._loop.time()
            asking = self._cursors()
        for cursor in asking:
            cursor.bookmark_due = not cursor.dropped
        await _wake(asking)

    def _cursors(self) -> list[Cursor]:
        return [cursor for audience in self._audiences.of.values() for cursor in audience.cursors]


async def _wake(cursors: Iterable[Cursor]) -> None:
    """Wakes the cursors' readers, a limited number in each event loop iteration.

    Changes that arrive in the meantime reach the readers afterwards, in one batch.
    """
    weight = 0
    for cursor in cursors:
        if weight >= _TURN_BYTES:
            await asyncio.sleep(0)
            weight = 0
        if cursor.wake():
            weight += cursor.unread + _WAKE_BYTES


class Feeds:
    """The watch cache of one store. It has a feed for each kind that is being watched."""

    def __init__(self, store: Store, decoder: Decoder) -> None:
        self.store = store
        self.events = SharedEvents(decoder)
        self._feeds: dict[Kind, Feed] = {}
        self._turns = asyncio.Lock()

    def join(self, wanted: Filter, revision: int) -> Cursor | None:
        """Returns a cursor for the events after a revision, or None if the cache lacks some of them."""
        feed = self._feeds.get(wanted.kind)
        if feed is None:
            feed = self._feeds[wanted.kind] = Feed(self, wanted.kind)
        return feed.join(wanted, revision)

    def has(self, feed: Feed) -> bool:
        """Returns whether the feed still accepts watchers."""
        return self._feeds.get(feed.kind) is feed

    def forget(self, feed: Feed) -> None:
        """Forgets a feed that ends."""
        if self.has(feed):
            del self._feeds[feed.kind]
            if not self._feeds:
                self.events.clear()

    async def turn(self) -> None:
        """Lets one caller proceed in each event loop iteration, so that catching up does not starve Raft."""
        async with self._turns:
            await asyncio.sleep(0)
