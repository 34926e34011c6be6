"""The informer of one kind: it lists and watches the store, caches the objects, and calls handlers.

The model is client-go's SharedIndexInformer, but handlers are called synchronously, right after the cache has
changed.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from typing import Any

from orchestra.aio.backoff import Backoff
from orchestra.aio.time_slicing import yield_if_due
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.encoding import UnreadableObject, name_only, with_revision
from orchestra.apiserver.watches.coalescing import Coalescer
from orchestra.apiserver.watches.events import ObjectBatch, ObjectEvent
from orchestra.apiserver.watches.object_watch import ObjectWatch
from orchestra.base.errors import DeadlineExceeded, Expired, Unavailable
from orchestra.base.log import get_logger
from orchestra.informers.cache import DECODED_MAX, Key, ObjectCache
from orchestra.informers.change_detection import ALL_PARTS
from orchestra.objects.kinds import ApiObject, Kind, ObjectT, ObjectT_co
from orchestra.objects.trimmed_objects import without_large_crd_schemas

log = get_logger("store.informer")

# Called with an object's old and new state. See `Informer.subscribe`.
Handler = Callable[[ObjectT | None, ObjectT | None], None]
# Called for a stored object that cannot be decoded.
UnreadableHandler = Callable[[UnreadableObject], None]

RETRY_INITIAL_MS = 50
RETRY_LIMIT_MS = 5_000
WAIT_REVISION_SECONDS = 5.0

# The names of the built-in indexes. BY_NODE exists only for kinds with `spec.nodeName`.
BY_OWNER = "owner"
BY_CONTROLLER = "controller"
BY_NODE = "node"


def log_unreadable(error: UnreadableObject) -> None:
    """The default UnreadableHandler."""
    log.warning("an object cannot be read", why=error)


def latest(old: ObjectT | None, new: ObjectT | None) -> ObjectT:
    """The object that a handler is called for: its new state, or its last state if it was deleted."""
    obj = old if new is None else new
    assert obj is not None
    return obj


def owner_uids(obj: ApiObject) -> Iterable[str]:
    # `[:]` copies the protobuf field to a list, which is faster to iterate over.
    return [owner.uid for owner in obj.metadata.ownerReferences[:]]


def controller_uids(obj: ApiObject) -> Iterable[str]:
    """The uid of the owner that controls an object, as a list, which is empty if there is no such owner."""
    return [owner.uid for owner in obj.metadata.ownerReferences[:] if owner.controller]


def node_name(obj: Any) -> Iterable[str]:
    """The `spec.nodeName` of an object of any kind that has that field. It is "" for a pending pod."""
    return [obj.spec.nodeName]


@dataclass(frozen=True, slots=True)
class InformerStatus:
    """An informer's state, for monitoring."""

    objects: int
    revision: int
    # How many full lists it has read.
    lists: int
    # How often handlers and index functions have raised.
    handler_errors: int
    index_errors: int = 0


class Informer(ObjectCache[ObjectT_co]):
    """The objects of one kind, in memory, as of `revision`.

    `synced` is set after the first full list.

    on_unreadable: called if a stored value cannot be decoded. The object's last good state stays cached.
    trim: reduces an object to the fields that the cache should keep. Without it, whole objects are kept.
    decoded_max: without `trim`, how many objects stay decoded. The others are kept as bytes to save memory.
    """

    def __init__(
        self,
        objects: ObjectStore,
        kind: Kind[ObjectT_co],
        on_unreadable: UnreadableHandler = log_unreadable,
        trim: Callable[[ObjectT_co], ObjectT_co] | None = None,
        decoded_max: int = DECODED_MAX,
    ) -> None:
        def decode(stored: bytes, revision: int) -> ObjectT_co:
            # The object's key in the store is needed only for error messages, and is omitted.
            encoded = with_revision(kind, key=b"", value=stored, revision=revision, packed=True)
            return kind.message.FromString(encoded)

        fields = kind.message.DESCRIPTOR.fields_by_name
        super().__init__(
            is_namespaced=kind.namespaced,
            has_spec="spec" in fields and fields["spec"].number == 2,
            decode=None if trim else decode,
            decoded_max=decoded_max,
        )
        self.kind = kind
        self._trim = trim
        self._on_unreadable = on_unreadable
        self.synced = asyncio.Event()
        # If set, `run` awaits this once before the first list, for example to let other informers list first.
        self.before_list: Callable[[], Awaitable[None]] | None = None
        self._objects = objects
        # Each handler, with the mask of the parts whose updates it wants.
        self._handlers: tuple[tuple[Handler[ObjectT_co], int], ...] = ()
        # Valid while a handler runs: the mask of the parts that the current update may have changed.
        self.changed_parts = ALL_PARTS
        # True while a list or a batch of events is only partly in the cache.
        self._is_applying = False
        # True while `_coalescer` (below) holds events from the watch that are not in the cache yet.
        self._is_reading_ahead = False
        self._revision = 0
        # Whether the next watch can start from `_revision`. If not, it must start with a full list.
        self._can_resume = False
        self._lists = 0
        # The revision of the last full list. Handlers may have missed changes before it, since a list shows
        # only the final state.
        self.listed_revision = 0
        self._handler_errors = 0
        # The futures of the calls to `wait_revision`, each with the revision that it waits for.
        self._waiters: dict[asyncio.Future[None], int] = {}
        self._watch: ObjectWatch[ObjectT_co] | None = None
        # Holds back a burst of watch events, and keeps only each object's newest, for a few seconds at most.
        # `flush` releases them early. None unless `set_coalescing` has turned this on.
        self._coalescer: Coalescer | None = None
        self.add_index(BY_OWNER, owner_uids, of_metadata=True)
        self.add_index(BY_CONTROLLER, controller_uids, of_metadata=True)
        self._part_names = [name for name in ("metadata", "spec", "status") if name in fields]
        if hasattr(getattr(kind.new(), "spec", None), "nodeName"):
            self.add_index(BY_NODE, node_name)

    @property
    def revision(self) -> int:
        """Every change of the kind up to this revision is in the cache."""
        return self._revision

    def status(self) -> InformerStatus:
        return InformerStatus(len(self), self._revision, self._lists, self._handler_errors, self.index_errors)

    def subscribe(
        self, handler: Handler[ObjectT_co], *, replays: bool = True, parts: int = ALL_PARTS
    ) -> Callable[[], None]:
        """Calls `handler(old, new)` for every later change. Returns a function that ends the subscription.

        `old` is None for a new object. `new` is None for a deleted object, and `old` is then its last state.
        The handler must not block. Its exceptions are logged and counted.

        replays: first call the handler for each cached object, as if it were new.
        parts: the handler may be skipped for an update that changes none of these parts.
        """
        subscription = (handler, parts)
        self._handlers += (subscription,)
        if replays:
            for obj in self.list():
                self._call_handlers((subscription,), None, obj)

        def unsubscribe() -> None:
            self._handlers = tuple(other for other in self._handlers if other is not subscription)

        return unsubscribe

    async def subscribe_time_sliced(self, handler: Handler[ObjectT_co]) -> Callable[[], None]:
        """Like `subscribe`, but yields to the event loop while it replays the cache, which may be large.

        Returns after the replay.
        """
        delivered: set[Key] = set()

        def handle_during_replay(old: "ObjectT_co | None", new: "ObjectT_co | None") -> None:
            # The first call for each object must be a creation, even if it changes before its replay.
            key = self._key(latest(old, new))
            was_delivered = key in delivered
            delivered.add(key)
            if was_delivered or new is not None:
                handler(old if was_delivered else None, new)

        unsubscribe = self.subscribe(handle_during_replay, replays=False)
        try:
            async for obj in self.iterate():
                if self._key(obj) not in delivered:
                    self._call_handlers(((handle_during_replay, ALL_PARTS),), None, obj)
        finally:
            unsubscribe()
        return self.subscribe(handler, replays=False)

    def set_coalescing(self, *, is_on: bool) -> None:
        """Turns on or off the merging of bursts of changes.

        It saves CPU on a standby master, which keeps informers but runs no controllers. While it is on, the
        cache may lag by seconds, and skips intermediate states of objects.
        """
        if self._coalescer is not None:
            self._coalescer.flush()
        self._coalescer = Coalescer(self._objects.clock) if is_on else None

    def has_seen(self, revision: int) -> bool:
        """Whether the cache is known to have every change of its kind up to a revision, without waiting."""
        if self._watch is None or self._is_applying or self._is_reading_ahead:
            return self._revision >= revision
        # The watch has delivered every event up to `read_revision`. That can be ahead of `_revision`: all
        # kinds share one revision counter, so the watch also passes revisions that bring it no event.
        return self._revision >= revision or self._watch.read_revision >= revision

    async def wait_revision(self, revision: int, timeout_seconds: float = WAIT_REVISION_SECONDS) -> None:
        """Returns once the cache has every change of its kind up to a revision.

        A caller uses it to read its own writes.

        Raises: DeadlineExceeded.
        """
        if self.has_seen(revision):
            self._revision = max(self._revision, revision)
            return
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiters[waiter] = revision
        if self._coalescer is not None:
            self._coalescer.flush()
        if self._watch is not None:
            # The watch then reports its revision soon, with an empty batch if this kind has no changes.
            self._watch.request_progress()
        try:
            async with asyncio.timeout(timeout_seconds):
                await waiter
        except TimeoutError as error:
            raise DeadlineExceeded(
                f"the cache of {self.kind.resource} is at revision {self._revision} and did not reach "
                f"{revision} within {timeout_seconds:g} s"
            ) from error
        finally:
            self._waiters.pop(waiter, None)

    async def catch_up(self, revision: int) -> None:
        """Like `wait_revision`, but without a timeout. It usually returns immediately."""
        while not self.has_seen(revision):
            try:
                await self.wait_revision(revision)
            except DeadlineExceeded as error:
                log.warning("still waiting for a cache", why=error)

    async def run(self) -> None:
        """Lists, then watches, until cancelled; lists again when missed changes have been compacted.

        While the store is unavailable, it retries with back-off. It raises other errors, and the task that
        runs it then calls it again. The cache keeps its contents across such a restart.
        """
        if self.before_list is not None:
            await self.before_list()
            self.before_list = None
        backoff = Backoff(RETRY_INITIAL_MS, RETRY_LIMIT_MS, rng=self._objects.rng)
        while True:
            try:
                await self._list_and_watch(backoff)
            except Expired as error:
                log.info("too far behind, listing again", kind=self.kind.resource, why=error)
                self._can_resume = False
                await asyncio.sleep(0)
            except (Unavailable, DeadlineExceeded) as error:
                wait_ms = backoff.next_ms()
                log.warning("cannot watch", kind=self.kind.resource, why=error, wait_ms=wait_ms)
                await asyncio.sleep(wait_ms / 1000)
            except Exception:
                # Part of a batch may be in the cache: only a new list makes it complete.
                self._can_resume = False
                raise

    async def _list_and_watch(self, backoff: Backoff) -> None:
        """Watches from the cache's revision, or from a new list."""
        # A watch from revision 0 begins with a full list. `shared=False` reads directly from the store,
        # instead of from the watch cache that serves API clients.
        with self._objects.watch(
            self.kind, revision=self._revision if self._can_resume else 0, shared=False
        ) as watch:
            self._watch = watch
            try:
                if not self._can_resume:
                    await self._list(watch)
                    backoff.reset()
                async for batch in watch:
                    backoff.reset()
                    if self._coalescer is None or self._waiters:
                        await self._apply(batch)
                    else:
                        self._is_reading_ahead = True
                        await self._apply(await self._coalescer.coalesce(batch, watch))
                        self._is_reading_ahead = False
            finally:
                self._watch = None
                if self._is_applying:
                    self._can_resume = False
                self._is_applying = False
                self._is_reading_ahead = False
        raise Unavailable(f"the watch of {self.kind.resource} has ended")

    def _key(self, obj: ApiObject) -> Key:
        metadata = obj.metadata
        return metadata.namespace, metadata.name

    async def _list(self, watch: ObjectWatch[ObjectT_co]) -> None:
        """Replaces the cache's contents by the full list with which the watch begins.

        Handlers are called only for the differences, and for the deletions first.
        """
        self._is_applying = True
        # The cached keys that the list has not contained so far, as an ordered set.
        unlisted = dict.fromkeys(self.all_keys())
        changed: list[ObjectEvent[ObjectT_co]] = []
        was_empty = not unlisted
        async for batch in watch:
            for event in batch.events:
                await yield_if_due(for_cache=True)
                if (obj := self._decode_event(event)) is None:
                    # An unreadable object still exists, so its last good state stays cached.
                    unlisted.pop(self._key(name_only(self.kind, event.key)), None)
                elif was_empty:
                    self._apply_change(self._key(obj), obj, event)
                else:
                    key = self._key(obj)
                    unlisted.pop(key, None)
                    if self.revision_of(key) != event.revision:
                        changed.append(event)
            if batch.initial_end:  # The last batch of the list.
                for key in unlisted:
                    await yield_if_due(for_cache=True)
                    self._apply_change(key, None, None)
                self._lists += 1
                self.listed_revision = batch.revision
                await self._apply(ObjectBatch(batch.revision, changed))
                self._can_resume = True
                self.synced.set()
                return

    async def _apply(self, batch: ObjectBatch[ObjectT_co]) -> None:
        """Applies a batch of events to the cache.

        It yields to the event loop only between revisions, so that no reader sees half a transaction.
        """
        self._is_applying = True
        revision = 0
        for event in batch.events:
            if event.revision != revision:
                revision = event.revision
                await yield_if_due(for_cache=True)
            if (obj := self._decode_event(event)) is not None:
                self._apply_change(self._key(obj), None if event.type == "DELETED" else obj, event)
        self._is_applying = False
        self._advance(batch.revision)

    def _decode_event(self, event: ObjectEvent[ObjectT_co]) -> ObjectT_co | None:
        """Returns an event's object, trimmed if the cache trims, or None if it cannot be decoded."""
        try:
            if self._trim is None:
                return event.obj
            # The `trim` function for CustomResourceDefinitions drops their OpenAPI schemas, which are slow to
            # decode. So cut large schemas out of the bytes first. Other objects are not changed.
            value = without_large_crd_schemas(self.kind, event.value)
            if value is not event.value:
                event = event.with_object(event.type, value)
            return self._trim(event.obj)
        except UnreadableObject as error:
            if event.type == "DELETED":
                # The placeholder is an object with only the namespace and name, which is enough to delete it.
                placeholder: ObjectT_co = error.placeholder
                return placeholder
            self._on_unreadable(error)
            return None

    def _apply_change(self, key: Key, new: ObjectT_co | None, event: ObjectEvent[ObjectT_co] | None) -> None:
        """Stores one object's new state (None: deleted), and calls the handlers."""
        old = self.get(*key)
        if old is None and new is None:
            return
        # An optimization: protobuf creates a new Python object for each access such as `obj.spec`, unless the
        # previous one is still alive. This list keeps them alive for the handlers and index functions.
        submessages = [
            getattr(obj, part) for obj in (old, new) if obj is not None for part in self._part_names
        ]
        if old is not None and new is not None and old.metadata.uid != new.metadata.uid:
            # Deleted and created again since the last list: two changes, not an update.
            self._apply_change(key, None, None)
            old = None
        parts = self.put(key, new) if event is None else self.put(key, new, event.value, event.revision)
        self._call_handlers(self._handlers, old, new, parts)
        del submessages

    def _call_handlers(
        self,
        handlers: Iterable[tuple[Handler[ObjectT_co], int]],
        old: ObjectT_co | None,
        new: ObjectT_co | None,
        parts: int = ALL_PARTS,
    ) -> None:
        is_update = old is not None and new is not None
        for handler, wanted_parts in handlers:
            # `parts` is 0 if, for example, only managedFields have changed. A handler for ALL_PARTS is called
            # even then.
            if is_update and not wanted_parts & parts and wanted_parts != ALL_PARTS:
                continue
            self.changed_parts = parts
            try:
                handler(old, new)
            except Exception as error:  # noqa: BLE001 - a bug in one handler must not stop the others
                self._handler_errors += 1
                name = "/".join(self._key(latest(old, new)))
                log.error("an informer's handler has failed", error, kind=self.kind.resource, object=name)

    async def clear(self) -> None:
        """Removes all objects and handlers, without calling the handlers. Call it after `run` has ended."""
        self._handlers = ()
        await super().clear()

    def _advance(self, revision: int) -> None:
        self._revision = revision
        for waiter, awaited_revision in list(self._waiters.items()):
            if awaited_revision <= revision and not waiter.done():
                waiter.set_result(None)
