"""`ObjectWatch`: one watch of typed objects, as `ObjectStore.watch` returns it.

A watch reads from up to three sources in turn:

1. a list of the existing objects, if the client wants initial events;
2. its own watch of the key-value store, to catch up from the store's history;
3. a cursor in the watch cache, which all watchers of the kind share.

If the client is too slow, the cache drops the cursor, and the watch goes back to the second source.
"""

import asyncio
from collections import deque
from types import TracebackType
from typing import Any, Generic, Self

from orchestra.apiserver.encoding import ObjectDecoder
from orchestra.apiserver.guarded_store import GuardedStore, as_api_errors
from orchestra.apiserver.lists.filters import BulkFilter, Filter
from orchestra.apiserver.lists.lister import CHUNK_KEYS, newest_revision, wait_for_revision
from orchestra.apiserver.watches.events import BATCH_BYTES, EventFactory, ObjectBatch, weight_of
from orchestra.apiserver.watches.watch_cache import BOOKMARK_EVENTS, Cursor, WatchCache
from orchestra.base.errors import Expired
from orchestra.objects.kinds import ObjectT_co
from orchestra.store.kv.contract import Watch
from orchestra.store.mvcc.errors import Compacted
from orchestra.store.mvcc.model import Event, KeyValue, Range


class ObjectWatch(Generic[ObjectT_co]):
    """An open watch of one kind: `async for batch in watch`. Close it when done.

    revision: the watch returns the changes after this revision. 0 stands for the current one.
    initial: whether it first returns the existing objects, as of `revision` or later, and then the changes
        after that list. None means that it does if `revision` is 0.
    cache: the watch cache, used whenever the watch is not behind. With None, it always reads the store.
    Iterating raises: Expired when the next revision is compacted; Unavailable.

    Cancelling a read loses no events.
    """

    def __init__(
        self,
        store: GuardedStore,
        decoder: ObjectDecoder,
        object_filter: Filter[ObjectT_co],
        revision: int,
        initial: bool | None = None,
        cache: WatchCache | None = None,
    ) -> None:
        object_filter.check()
        self._store = store
        self._filter = object_filter
        self._cache = cache
        self._events = EventFactory(decoder) if cache is None else cache.events
        # Whether initial events remain to be sent.
        self._initial = revision == 0 if initial is None else initial
        # All changes up to this revision have been returned. While there is a cursor, this is not updated,
        # and `cursor.revision` is used instead.
        self._revision = revision if revision or self._initial else store.unguarded.revision
        # The existing objects that remain to be sent. None until they are listed.
        self._existing: deque[KeyValue] | None = None
        # A watch has a cursor or a watch of the store, never both.
        self._cursor: Cursor | None = None
        self._watch: Watch | None = None
        # What is left of the store's last batch, and that batch's revision.
        self._changes: deque[Event] = deque()
        self._changes_end = 0
        # Whether the watch may switch to the cache. After the cache has dropped its cursor, it must first
        # read one batch from the store, so that it makes progress.
        self._may_join = True
        # Whether more events are ready, so that the watch must yield to the event loop before it goes on.
        self._must_yield = False
        # Whether `request_progress` was called since the last batch was returned.
        self._progress_requested = False
        # The number of changes that the filter has rejected since the last batch. Once it reaches
        # BOOKMARK_EVENTS, a bookmark is returned.
        self._skipped = 0
        self._closed = False

    @property
    def revision(self) -> int:
        """The revision up to which all events have been returned. 0 until the initial events are sent."""
        if self._cursor is not None:
            return self._cursor.revision
        return 0 if self._initial else self._revision

    @property
    def read_revision(self) -> int:
        """Like `revision`, but it may also advance over writes outside the watch's key range.

        An informer uses it to tell that its cache is up to date, even if recent writes were to other kinds.
        """
        return self.revision if self._watch is None or self._changes else self._watch.read_revision

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> ObjectBatch[ObjectT_co]:
        while not self._closed:
            # The sources return batches without a static object type. The objects are of the filter's kind.
            batch: ObjectBatch[Any] | None = None
            cursor = self._cursor
            if self._must_yield:
                await (asyncio.sleep(0) if self._cache is None else self._cache.throttle())
                self._must_yield = False
            elif cursor is None:
                batch = await (self._read_existing() if self._initial else self._read_history())
            elif cursor.dropped:
                self._revision = cursor.revision
                self._cursor = None
                self._may_join = False
                self._must_yield = True
            else:
                batch = cursor.take()
                self._must_yield = cursor.next_link_weight > 0
                if batch is None and not self._must_yield:
                    await cursor.changed()
            if batch is not None:
                self._progress_requested = False
                return batch
        raise StopAsyncIteration

    async def _read_existing(self) -> ObjectBatch | None:
        object_filter = self._filter
        kvs = self._existing
        if kvs is None:
            await wait_for_revision(self._store, self._revision)
            await self._throttle()
            result = await self._store.range(Range(*object_filter.keys()))
            bulk_filter = BulkFilter(object_filter, self._events.decoder)
            selected = result.kvs if object_filter.everything else await bulk_filter.all_selected(result.kvs)
            self._revision = result.revision
            self._existing = deque(selected)
            self._must_yield = self._cache is not None
            return None
        events = []
        weight = 0
        # A batch has at most CHUNK_KEYS objects, and ends once it weighs BATCH_BYTES.
        for _ in range(min(CHUNK_KEYS, len(kvs))):
            kv = kvs.popleft()
            events.append(self._events.existing(object_filter.kind, kv))
            weight += len(kv.value)
            if weight >= BATCH_BYTES:
                break
        self._initial = self._must_yield = bool(kvs)
        return ObjectBatch(self._revision, events, initial_end=not kvs)

    async def _throttle(self) -> None:
        if self._cache is not None:
            await self._cache.throttle()

    async def _read_history(self) -> ObjectBatch | None:
        if self._changes:
            return self._next_changes()
        if self._watch is None:
            await self._check_not_future()
        if self._cache is not None and self._may_join:
            await self._throttle()
        if self._closed or self._try_join_cache():
            return None
        if self._watch is None:
            key, end = self._filter.keys()
            self._watch = self._store.unguarded.watch(
                key, end, start_revision=self._revision + 1, prev_kv=True
            )
            if self._progress_requested:
                self._watch.request_progress()
        try:
            with as_api_errors():
                batch = await anext(self._watch)
        except Expired as error:
            oldest = error.__cause__.compact_revision if isinstance(error.__cause__, Compacted) else 0
            raise Expired(
                f"too old resource version: {self._revision} ({oldest}): list again, then watch from there"
            ) from error
        except StopAsyncIteration:
            self._closed = True
            return None
        self._may_join = True
        if not batch.events:
            self._revision = batch.revision
            return ObjectBatch(batch.revision, [])
        self._changes.extend(batch.events)
        self._changes_end = batch.revision
        return self._next_changes()

    def _try_join_cache(self) -> bool:
        """Switches to the watch cache if that has all unread events. Returns whether it did."""
        if self._cache is None or not self._may_join:
            return False
        self._cursor = self._cache.join(self._filter, self._revision)
        if self._cursor is None:
            return False
        if self._watch is not None:
            self._watch.close()
            self._watch = None
        if self._progress_requested:
            self._cursor.request_progress()
        return True

    def _next_changes(self) -> ObjectBatch | None:
        """Returns the next events from the store's last batch, or None. It never splits a revision."""
        changes = self._changes
        events = []
        weight = 0
        while changes and (weight < BATCH_BYTES or changes[0].kv.mod_revision == self._revision):
            change = changes.popleft()
            self._revision = change.kv.mod_revision
            weight += weight_of(change)
            if (event := self._events.of(change, self._filter)) is not None:
                events.append(event)
            else:
                self._skipped += 1
        self._must_yield = bool(changes)
        if not changes:
            self._revision = self._changes_end
        if not events and self._skipped < BOOKMARK_EVENTS and (changes or not self._progress_requested):
            return None
        self._skipped = 0
        return ObjectBatch(self._revision, events)

    async def _check_not_future(self) -> None:
        """Refuses a revision that the store has not reached, for instance after a backup was restored.

        Otherwise the watch would silently skip every write until the store reaches that revision.
        """
        if self._revision <= self._store.unguarded.revision:
            return
        # This master's copy of the store may only be lagging, so get the revision of the newest write that
        # any master has acknowledged.
        newest = await newest_revision(self._store)
        if self._revision > newest:
            raise Expired(
                f"too large resource version: {self._revision}, the newest is {newest}: list again, then "
                "watch from there"
            )

    def request_progress(self) -> None:
        """Requests a batch soon, a bookmark if there are no events."""
        self._progress_requested = True
        if (source := self._cursor or self._watch) is not None:
            source.request_progress()

    def close(self) -> None:
        """Ends the watch and a waiting iteration. Safe to call twice."""
        self._closed = True
        if self._cursor is not None:
            self._cursor.drop()
            # Wakes a reader that waits in `cursor.changed()`.
            self._cursor.wake()
        if self._watch is not None:
            self._watch.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()
