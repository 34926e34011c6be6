"""Watches of typed objects: the Store's events as ADDED, MODIFIED and DELETED, filtered by selectors."""

import asyncio
from collections import deque
from collections.abc import Hashable, Sequence
from dataclasses import dataclass
from types import TracebackType
from typing import Literal, Self

from orchestra.base.errors import Expired
from orchestra.objects.kinds import ApiObject, Kind
from orchestra.store.kv.contract import Compacted, Watch
from orchestra.store.mvcc.model import Event, EventType, KeyValue, Range
from orchestra.store.objects.encoding import Decoder, name_only, with_revision
from orchestra.store.objects.errors import mapped
from orchestra.store.objects.guarded_store import GuardedStore
from orchestra.store.objects.listing import CHUNK_KEYS, Filter, reach

ChangeType = Literal["ADDED", "MODIFIED", "DELETED"]

# The number of events without a match after which a watch sends a bookmark.
BOOKMARK_EVENTS = 500


class ObjectEvent:
    """One change of one object. `obj` and `previous` decode on access; encoded() never decodes.

    deselected: the object exists, but no longer matches the selectors, so the type is DELETED.
    forms: the encodings that doors have made of the event, each under a key of the door's choice.
    """

    __slots__ = (
        "_decoder",
        "_deselected",
        "_encoded",
        "_key",
        "_kind",
        "_obj",
        "_previous",
        "_value",
        "forms",
        "revision",
        "type",
    )

    def __init__(
        self,
        type_: ChangeType,
        kind: Kind,
        decoder: Decoder,
        key: bytes,
        value: bytes,
        revision: int,
        previous: KeyValue | None,
        deselected: bool = False,
    ) -> None:
        self.type: ChangeType = type_
        self.revision = revision
        self.forms: dict[Hashable, bytes] = {}
        self._kind = kind
        self._decoder = decoder
        self._key = key
        self._value = value
        self._previous = previous
        self._deselected = deselected
        self._obj: ApiObject | None = None
        self._encoded: bytes | None = None

    @property
    def obj(self) -> ApiObject:
        """The object after the change; for DELETED its last state, with the deletion's resourceVersion."""
        if self._obj is None:
            if self._deselected:
                # Not from the cache: there (key, revision) is the new state, which no longer matches the
                # selector.
                self._obj = self._kind.message.FromString(self.encoded())
            else:
                self._obj = self._decoder.at(self._kind, self._key, self._value, self.revision)
        return self._obj

    @property
    def previous(self) -> ApiObject | None:
        """The object before the change; None if it is new, or its previous revision is compacted."""
        return None if self._previous is None else self._decoder.decode(self._kind, self._previous)

    def encoded(self) -> bytes:
        """`obj`, encoded."""
        if self._encoded is None:
            self._encoded = with_revision(self._kind, self._key, self._value, self.revision)
        return self._encoded

    def __repr__(self) -> str:
        return f"ObjectEvent({self.type} {self._key.decode()} at {self.revision})"


@dataclass(frozen=True, slots=True)
class ObjectBatch:
    """The events of one or more whole revisions; a bookmark if there are none.

    revision: where to resume. initial_end: this batch completes the initial state.
    """

    revision: int
    events: Sequence[ObjectEvent]
    initial_end: bool = False


class ObjectWatch:
    """An open watch of one kind: `async for batch in watch`. Close it when done.

    Iterating raises: Expired when the next revision is compacted; Unavailable.
    Bound: one batch, and references to the rest of the initial state. Unread events stay in the store's
    history.
    """

    def __init__(
        self,
        store: GuardedStore,
        decoder: Decoder,
        wanted: Filter,
        revision: int,
        initial: bool | None = None,
    ) -> None:
        self._store = store
        self._decoder = decoder
        self._wanted = wanted
        wanted.check()
        self._key, self._end = wanted.keys()
        self._revision = revision
        self._initial = revision == 0 if initial is None else initial
        if not revision and not self._initial:
            self._revision = store.unguarded.revision
        self._initial_kvs: deque[KeyValue] | None = None
        self._watch: Watch | None = None
        self._skipped = 0
        self._closed = False

    @property
    def revision(self) -> int:
        """The revision for a bookmark: every event up to it has been read. 0 during the initial state."""
        return 0 if self._initial else self._revision

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> ObjectBatch:
        while not self._closed:
            batch = await (self._read_initial() if self._initial else self._read_live())
            if batch is not None:
                return batch
        raise StopAsyncIteration

    async def _read_initial(self) -> ObjectBatch | None:
        if self._initial_kvs is None:
            await reach(self._store, self._revision)
            result = await self._store.range(Range(self._key, self._end))
            self._revision = result.revision
            self._initial_kvs = deque(result.kvs)
        else:
            await asyncio.sleep(0)
        some = [self._initial_kvs.popleft() for _ in range(min(CHUNK_KEYS, len(self._initial_kvs)))]
        self._initial = bool(self._initial_kvs)
        events = [
            self._event("ADDED", kv.key, kv.value, kv.mod_revision, None) for kv in some if self._matches(kv)
        ]
        if self._initial and not events:
            return None
        return ObjectBatch(self._revision, events, initial_end=not self._initial)

    async def _read_live(self) -> ObjectBatch | None:
        if self._watch is None:
            await self._check_not_future()
            if self._closed:
                return None
            self._watch = self._store.unguarded.watch(
                self._key, self._end, start_revision=self._revision + 1, prev_kv=True
            )
        try:
            with mapped():
                batch = await anext(self._watch)
        except Expired as error:
            oldest = error.__cause__.compact_revision if isinstance(error.__cause__, Compacted) else 0
            raise Expired(
                f"too old resource version: {self._revision} ({oldest}): list again, then watch from there"
            ) from error
        except StopAsyncIteration:
            self._closed = True
            return None
        self._revision = batch.revision
        if self._wanted.everything:
            events = [self._plain(event) for event in batch.events]
        else:
            events = [made for event in batch.events if (made := self._selected(event)) is not None]
        self._skipped += len(batch.events) - len(events)
        if not events and batch.events and self._skipped < BOOKMARK_EVENTS:
            return None
        self._skipped = 0
        return ObjectBatch(batch.revision, events)

    async def _check_not_future(self) -> None:
        """Refuses a revision that the store has not reached, for instance after a backup was restored.

        The watch would wait until the store gets there, and miss all events before.
        """
        if self._revision <= self._store.unguarded.revision:
            return
        newest = (await self._store.range(Range(self._key, self._end, count_only=True))).revision
        if self._revision > newest:
            raise Expired(
                f"too large resource version: {self._revision}, the newest is {newest}: list again, then "
                "watch from there"
            )

    def _matches(self, kv: KeyValue) -> bool:
        if self._wanted.everything:
            return True
        return self._wanted.matches(self._decoder.decode(self._wanted.kind, kv))

    def _plain(self, event: Event) -> ObjectEvent:
        kv, before = event.kv, event.prev_kv
        if event.type == EventType.DELETE:
            return self._deleted(event)
        kind: ChangeType = "ADDED" if kv.create_revision == kv.mod_revision else "MODIFIED"
        return self._event(kind, kv.key, kv.value, kv.mod_revision, before)

    def _selected(self, event: Event) -> ObjectEvent | None:
        """The event through the selectors: ADDED when an object begins to match, DELETED when it stops."""
        kv, before = event.kv, event.prev_kv
        known = before is not None
        was = before is not None and self._matches(before)
        if event.type == EventType.DELETE:
            return self._deleted(event) if was or not known else None
        created = kv.create_revision == kv.mod_revision
        if self._matches(kv):
            kind: ChangeType = "MODIFIED" if was or not (known or created) else "ADDED"
            return self._event(kind, kv.key, kv.value, kv.mod_revision, before)
        return self._deleted(event) if was or not (known or created) else None

    def _deleted(self, event: Event) -> ObjectEvent:
        kv, before = event.kv, event.prev_kv
        value = before.value if before is not None else self._name_only(kv.key)
        deselected = event.type != EventType.DELETE
        return self._event("DELETED", kv.key, value, kv.mod_revision, before, deselected)

    def _name_only(self, key: bytes) -> bytes:
        """An object with name and namespace only: its last state has been compacted."""
        data: bytes = name_only(self._wanted.kind, key).SerializeToString()
        return data

    def _event(
        self,
        kind: ChangeType,
        key: bytes,
        value: bytes,
        revision: int,
        before: KeyValue | None,
        deselected: bool = False,
    ) -> ObjectEvent:
        return ObjectEvent(kind, self._wanted.kind, self._decoder, key, value, revision, before, deselected)

    def request_progress(self) -> None:
        """Requests a batch soon, a bookmark if there are no events."""
        if self._watch is not None:
            self._watch.request_progress()

    def close(self) -> None:
        """Ends the watch and a waiting iteration. Safe to call twice."""
        self._closed = True
        if self._watch is not None:
            self._watch.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()
