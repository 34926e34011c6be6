"""The informer of one kind: its list, its watch, and its subscribers."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Any

from orchestra.aio.backoff import Backoff
from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.errors import DeadlineExceeded, Expired, Unavailable
from orchestra.base.log import get_logger
from orchestra.base.records import dataclass
from orchestra.objects.kinds import ApiObject, Kind, ObjectT, ObjectT_co
from orchestra.objects.trimmed_objects import cut_for_outline
from orchestra.store.cache import DECODED_MAX, Key, ObjectCache
from orchestra.store.change_detection import ALL_PARTS
from orchestra.store.objects import ObjectStore
from orchestra.store.objects.encoding import UnreadableObject, name_only, with_revision
from orchestra.store.objects.watches.coalescing import Coalescer
from orchestra.store.objects.watches.object_watch import ObjectBatch, ObjectEvent, ObjectWatch

log = get_logger("store.informer")

Handler = Callable[[ObjectT | None, ObjectT | None], None]
Report = Callable[[UnreadableObject], None]

RETRY_INITIAL_MS = 50
RETRY_LIMIT_MS = 5_000
WAIT_REVISION_SECONDS = 5.0

# Indexes that every informer has.
BY_OWNER = "owner"
BY_CONTROLLER = "controller"
BY_NODE = "node"


def log_unreadable(error: UnreadableObject) -> None:
    """The Report of an informer that is given no other."""
    log.warning("an object cannot be read", why=error)


def latest(old: ObjectT | None, new: ObjectT | None) -> ObjectT:
    """The object that a handler is called for: its new state, or its last state if it was deleted."""
    obj = old if new is None else new
    assert obj is not None
    return obj


def owners(obj: ApiObject) -> Iterable[str]:
    """The uids of an object's owners."""
    return [owner.uid for owner in obj.metadata.ownerReferences[:]]


def controller(obj: ApiObject) -> Iterable[str]:
    """The uid of the owner that controls an object."""
    return [owner.uid for owner in obj.metadata.ownerReferences[:] if owner.controller]


def node_name(obj: Any) -> Iterable[str]:
    """The `spec.nodeName` of an object of any kind that has that field. It is "" for a pending pod."""
    return [obj.spec.nodeName]


@dataclass(frozen=True, slots=True)
class InformerStatus:
    """An informer's state. lists: full lists read. errors: handlers and index functions that raised."""

    objects: int
    revision: int
    lists: int
    handler_errors: int
    index_errors: int = 0


class Informer(ObjectCache[ObjectT_co]):
    """The objects of one kind, in memory, as of `revision`.

    `synced` is set after the first full list. A key that holds no object goes to `unreadable`, and its last
    state stays in the cache.
    outline: returns the part of an object that the cache keeps, if that is not all of it.
    """

    def __init__(
        self,
        objects: ObjectStore,
        kind: Kind[ObjectT_co],
        unreadable: Report = log_unreadable,
        outline: Callable[[ObjectT_co], ObjectT_co] | None = None,
        decoded_max: int = DECODED_MAX,
    ) -> None:
        def decode(stored: bytes, revision: int) -> ObjectT_co:
            return kind.message.FromString(with_revision(kind, b"", stored, revision, packed=True))

        fields = kind.message.DESCRIPTOR.fields_by_name
        super().__init__(
            is_namespaced=kind.namespaced,
            has_spec="spec" in fields and fields["spec"].number == 2,
            decode=None if outline else decode,
            decoded_max=decoded_max,
        )
        self.kind = kind
        self._outline = outline
        self._unreadable = unreadable
        self.synced = asyncio.Event()
        # The first list waits for this.
        self.before_list: Callable[[], Awaitable[None]] | None = None
        self._objects = objects
        # Each handler with the parts whose updates it wants.
        self._handlers: tuple[tuple[Handler[ObjectT_co], int], ...] = ()
        # For a handler: the parts that its update may have touched. See `orchestra.store.change_detection`.
        self.changed = ALL_PARTS
        # Whether the cache has only a part of the watch's last batch, or may lack it whole.
        self._is_applying = self._is_reading_ahead = False
        self._revision = 0
        self._resume = False
        self._lists = 0
        # The revision of the last list. Objects may have come and gone unseen before it.
        self.listed_revision = 0
        self._handler_errors = 0
        self._waiters: dict[asyncio.Future[None], int] = {}
        self._watch: ObjectWatch[ObjectT_co] | None = None
        self._gathering: Coalescer | None = None
        self.add_index(BY_OWNER, owners, of_metadata=True)
        self.add_index(BY_CONTROLLER, controller, of_metadata=True)
        self._parts = [name for name in ("metadata", "spec", "status") if name in fields]
        if hasattr(getattr(kind.new(), "spec", None), "nodeName"):
            self.add_index(BY_NODE, node_name)

    @property
    def revision(self) -> int:
        """Every change of the kind up to this revision is in the cache."""
        return self._revision

    def status(self) -> InformerStatus:
        """Counts for monitoring."""
        return InformerStatus(len(self), self._revision, self._lists, self._handler_errors, self.index_errors)

    def subscribe(
        self, handler: Handler[ObjectT_co], *, replays: bool = True, parts: int = ALL_PARTS
    ) -> Callable[[], None]:
        """Calls `handler(old, new)` for every later change and, if it `replays`, for each cached object.

        old is None for a new object; new is None for a deleted one, whose last state is old. The handler must
        not block; its exceptions are logged and counted. Returns a function that ends the subscription.
        parts: an update that touches none of them may be left out.
        """
        self._handlers += (subscription := (handler, parts),)
        for obj in self.list() if replays else ():
            self._tell((subscription,), None, obj)

        def unsubscribe() -> None:
            self._handlers = tuple(each for each in self._handlers if each is not subscription)

        return unsubscribe

    async def subscribe_in_slices(self, handler: Handler[ObjectT_co]) -> Callable[[], None]:
        """Does what `subscribe` does, for a cache that may be large. It returns after the replay."""
        told: set[Key] = set()

        def meanwhile(old: "ObjectT_co | None", new: "ObjectT_co | None") -> None:
            key = self._key(latest(old, new))
            is_known = key in told
            told.add(key)
            if is_known or new is not None:
                handler(old if is_known else None, new)

        unsubscribe = self.subscribe(meanwhile, replays=False)
        try:
            async for obj in self.each():
                if self._key(obj) not in told:
                    self._tell(((meanwhile, ALL_PARTS),), None, obj)
        finally:
            unsubscribe()
        return self.subscribe(handler, replays=False)

    def gather(self, *, is_on: bool) -> None:
        """While it is on, the cache takes a burst of changes seconds late, and skips the states between."""
        if self._gathering is not None:
            self._gathering.flush()
        self._gathering = Coalescer(self._objects.clock) if is_on else None

    def has_seen(self, revision: int) -> bool:
        """Whether the cache is known to have every change of its kind up to a revision, without waiting."""
        if self._watch is None or self._is_applying or self._is_reading_ahead:
            return self._revision >= revision
        return self._revision >= revision or self._watch.read_revision >= revision

    async def wait_revision(self, revision: int, timeout_seconds: float = WAIT_REVISION_SECONDS) -> None:
        """Returns once the cache has every change of its kind up to a revision: to read one's own writes.

        Raises: DeadlineExceeded.
        """
        if self.has_seen(revision):
            self._revision = max(self._revision, revision)
            return
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiters[waiter] = revision
        if self._gathering is not None:
            self._gathering.flush()
        if self._watch is not None:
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
        """Returns once has_seen() holds, however long that takes. Mostly it holds at once."""
        while not self.has_seen(revision):
            try:
                await self.wait_revision(revision)
            except DeadlineExceeded as error:
                log.warning("still waiting for a cache", why=error)

    async def run(self) -> None:
        """Lists, then watches, until cancelled; lists again when missed changes have been compacted.

        While the store is unavailable it retries with back-off. Other errors are raised for the supervisor;
        the next run keeps the cache.
        """
        if self.before_list is not None:
            await self.before_list()
            self.before_list = None
        backoff = Backoff(RETRY_INITIAL_MS, RETRY_LIMIT_MS, rng=self._objects.rng)
        while True:
            try:
                await self._follow(backoff)
            except Expired as error:
                log.info("too far behind, listing again", kind=self.kind.resource, why=error)
                self._resume = False
                await asyncio.sleep(0)
            except (Unavailable, DeadlineExceeded) as error:
                wait_ms = backoff.next_ms()
                log.warning("cannot watch", kind=self.kind.resource, why=error, wait_ms=wait_ms)
                await asyncio.sleep(wait_ms / 1000)
            except Exception:
                # Part of a batch may be in the cache: only a new list makes it complete.
                self._resume = False
                raise

    async def _follow(self, backoff: Backoff) -> None:
        """Watches from the cache's revision, or from a new list."""
        with self._objects.watch(
            self.kind, revision=self._revision if self._resume else 0, shared=False
        ) as watch:
            self._watch = watch
            try:
                if not self._resume:
                    await self._list(watch)
                    backoff.reset()
                async for batch in watch:
                    backoff.reset()
                    if self._gathering is None or self._waiters:
                        await self._apply(batch)
                    else:
                        self._is_reading_ahead = True
                        await self._apply(await self._gathering.coalesce(batch, watch))
                        self._is_reading_ahead = False
            finally:
                self._watch = None
                self._resume &= not self._is_applying
                self._is_applying = self._is_reading_ahead = False
        raise Unavailable(f"the watch of {self.kind.resource} has ended")

    def _key(self, obj: ApiObject) -> Key:
        metadata = obj.metadata
        return metadata.namespace, metadata.name

    async def _list(self, watch: ObjectWatch[ObjectT_co]) -> None:
        """Replaces the cache by a new list. Subscribers see the differences only, and the deletions first."""
        self._is_applying = True
        gone = dict.fromkeys(self.all_keys())
        changed: list[ObjectEvent[ObjectT_co]] = []
        is_first = not gone
        async for batch in watch:
            for event in batch.events:
                await yield_if_due(for_cache=True)
                if (obj := self._read(event)) is None:
                    gone.pop(self._key(name_only(self.kind, event.key)), None)
                elif is_first:
                    self._change(self._key(obj), obj, event)
                else:
                    gone.pop(key := self._key(obj), None)
                    if self.revision_of(key) != event.revision:
                        changed.append(event)
            if batch.initial_end:
                for key in gone:
                    await yield_if_due(for_cache=True)
                    self._change(key, None, None)
                self._lists += 1
                self.listed_revision = batch.revision
                await self._apply(ObjectBatch(batch.revision, changed))
                self._resume = True
                self.synced.set()
                return

    async def _apply(self, batch: ObjectBatch[ObjectT_co]) -> None:
        """Gives way between revisions only, so that nobody sees a part of a transaction."""
        self._is_applying = True
        revision = 0
        for event in batch.events:
            if event.revision != revision:
                revision = event.revision
                await yield_if_due(for_cache=True)
            if (obj := self._read(event)) is not None:
                self._change(self._key(obj), None if event.type == "DELETED" else obj, event)
        self._is_applying = False
        self._advance(batch.revision)

    def _read(self, event: ObjectEvent[ObjectT_co]) -> ObjectT_co | None:
        try:
            if self._outline is None:
                return event.obj
            cut = cut_for_outline(self.kind, event.value)
            return self._outline((event if cut is event.value else event.with_object(event.type, cut)).obj)
        except UnreadableObject as error:
            if event.type == "DELETED":
                stand_in: ObjectT_co = error.placeholder
                return stand_in
            self._unreadable(error)
            return None

    def _change(self, key: Key, new: ObjectT_co | None, event: ObjectEvent[ObjectT_co] | None) -> None:
        old = self.get(*key)
        if old is None and new is None:
            return
        # While a part is held, protobuf returns the same Python object to each reader instead of a new one.
        held = [getattr(obj, part) for obj in (old, new) if obj is not None for part in self._parts]
        if old is not None and new is not None and old.metadata.uid != new.metadata.uid:
            # Deleted and created again since the last list: two changes, not an update.
            self._change(key, None, None)
            old = None
        parts = self.put(key, new) if event is None else self.put(key, new, event.value, event.revision)
        self._tell(self._handlers, old, new, parts)
        del held

    def _tell(
        self,
        handlers: Iterable[tuple[Handler[ObjectT_co], int]],
        old: ObjectT_co | None,
        new: ObjectT_co | None,
        parts: int = ALL_PARTS,
    ) -> None:
        is_update = old is not None and new is not None
        for handler, wanted in handlers:
            if is_update and not wanted & parts and wanted != ALL_PARTS:
                continue
            self.changed = parts
            try:
                handler(old, new)
            except Exception as error:  # noqa: BLE001 - a subscriber's defect must not stop the others
                self._handler_errors += 1
                name = "/".join(self._key(latest(old, new)))
                log.error("an informer's handler has failed", error, kind=self.kind.resource, object=name)

    async def empty(self) -> None:
        """Drops all objects and handlers, without telling these. Call it after run() has ended."""
        self._handlers = ()
        await super().empty()

    def _advance(self, revision: int) -> None:
        self._revision = revision
        for waiter, wanted in list(self._waiters.items()):
            if wanted <= revision and not waiter.done():
                waiter.set_result(None)
