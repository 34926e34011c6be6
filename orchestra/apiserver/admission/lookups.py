"""A cache of the other objects that admission plugins read, such as Namespaces and PriorityClasses.

The cache needs no watch. Each use of an entry adds a precondition to the write request: a comparison that
holds while the entry is current. The write's transaction checks it. If it fails, the writer calls `forget`
and retries. So admission nearly never reads the store, and yet no master acts on an outdated entry.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Any, Final, Generic, NamedTuple, Protocol, TypeVar

from orchestra.apiserver.admission.contract import Plugin
from orchestra.apiserver.encoding import ObjectDecoder
from orchestra.apiserver.guarded_store import GuardedStore
from orchestra.apiserver.options import WriteOptions
from orchestra.objects.kinds import NODE, Kind, ObjectT
from orchestra.pb import core
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import Compare, CompareResult, CompareTarget, KeyValue, Range
from orchestra.store.mvcc.store_format import FORMAT_KEY, checked_format

# The size limit of the cache, counted in bytes of encoded objects, and the overhead counted for each entry.
CACHE_BYTES: Final = 1 << 20
_ENTRY_BYTES: Final = 400
# The maximum age of an entry, checked at each insertion. It frees the entries of deleted namespaces.
CACHE_SECONDS: Final = 600.0
# If `get_all` finds more objects than this, it neither caches them nor makes them a precondition. Each object
# would need a comparison, and a transaction may have only 128.
_COMPARED_MAX: Final = 16
# With more nodes than this, a `NodeSummary` is reused for some seconds.
_FEW_NODES: Final = 32
_NODES_REUSE_SECONDS: Final = 10.0

T = TypeVar("T")


class LookupRequest(Protocol):
    """The part of a write request that `LookupCache` uses."""

    dry_run: bool
    # The comparisons that the write's transaction must check, by the key or the key prefix that was read.
    preconditions: dict[bytes, Sequence[Compare]]

    @property
    def write_options(self) -> WriteOptions: ...


class _Entry(NamedTuple):
    # No object or one for a single key, and any number for a key prefix.
    objects: Sequence[Any]
    # These hold as long as `objects` is current.
    comparisons: Sequence[Compare]
    size: int
    # On the event loop's clock.
    read_at: float


class LookupCache:
    """The cached lookups of one store. Beyond CACHE_BYTES, the oldest entries are evicted first."""

    def __init__(self, store: GuardedStore, decoder: ObjectDecoder) -> None:
        self._store = store
        self._decoder = decoder
        # By the store key of an object, or by the key prefix of a list.
        self._entries: dict[bytes, _Entry] = {}
        self._bytes = 0

    async def get(
        self, request: LookupRequest, kind: Kind[ObjectT], name: str, namespace: str = ""
    ) -> ObjectT | None:
        """Returns an object, or None if it is missing, and makes the result a precondition of the write."""
        key = kind.key(namespace, name).encode()
        entry = self._entries.get(key)
        # A dry run has no transaction that would detect an outdated entry, so its first lookup reads the
        # store.
        if entry is None or (request.dry_run and key not in request.preconditions):
            kv = await self._store.get(key)
            unchanged = Compare(key, CompareTarget.MOD, CompareResult.EQUAL, kv.mod_revision if kv else 0)
            entry = self._remember(key, kind, [kv] if kv else [], [unchanged])
        # An earlier lookup of this key by the same request keeps its precondition. If the object has changed
        # since that lookup, the transaction must fail.
        request.preconditions.setdefault(key, entry.comparisons)
        if entry.objects:
            found: ObjectT = entry.objects[0]
            return found
        if request.dry_run:
            # A dry run of several manifests stores none of them, so a Pod's new Namespace, for example, is
            # missing. Orchestra's client therefore attaches the Namespace to the Pod's request, as a
            # "planned" object.
            return request.write_options.planned_object(kind, namespace if kind.namespaced else "", name)
        return None

    async def get_uncached(self, kind: Kind[ObjectT], name: str, namespace: str) -> ObjectT | None:
        """Reads an object from the store. It adds no precondition, so the object may change often."""
        kv = await self._store.get(kind.key(namespace, name).encode())
        return self._decoder.decode(kind, kv) if kv else None

    async def store_format(self) -> int:
        """Reads the store's format number."""
        return checked_format((await self._store.range(Range(FORMAT_KEY))).kvs, "the cluster's store")

    async def list_uncached(self, kind: Kind[ObjectT], namespace: str = "") -> list[ObjectT]:
        """Reads all objects of a kind, or those in one namespace, from the store. It adds no precondition.

        Use this to decide on a warning for the client, such as "the IngressClass does not exist". With `get`,
        an outdated entry could cause a wrong warning, and retrying the write does not take a warning back.
        """
        prefix = kind.key(namespace, "").encode()
        found = await self._store.range(Range(prefix, prefix_end(prefix)))
        return [self._decoder.decode(kind, kv) for kv in found.kvs]

    async def get_all(
        self,
        request: LookupRequest,
        kind: Kind[ObjectT],
        namespace: str = "",
        only: Callable[[ObjectT], bool] = bool,
    ) -> Sequence[ObjectT]:
        """Returns the objects of a kind, and makes that result a precondition of the write.

        A result of more than _COMPARED_MAX objects is always read from the store, and is no precondition.

        only: filters the objects; by default all pass. It must be the same in all calls for a kind, because
            the result is cached.
        """
        prefix = kind.key(namespace, "").encode()
        entry = self._entries.get(prefix)
        if entry is None or (request.dry_run and prefix not in request.preconditions):
            end = prefix_end(prefix)
            found = await self._store.range(Range(prefix, end))
            kvs = [kv for kv in found.kvs if only(self._decoder.decode(kind, kv))]
            if len(kvs) > _COMPARED_MAX:
                return [self._decoder.decode(kind, kv) for kv in kvs]
            # The first comparison detects new and changed objects, and the others detect deleted ones.
            comparisons = [Compare(prefix, CompareTarget.MOD, CompareResult.LESS, found.revision + 1, end)]
            comparisons += (
                Compare(kv.key, CompareTarget.MOD, CompareResult.EQUAL, kv.mod_revision) for kv in kvs
            )
            entry = self._remember(prefix, kind, kvs, comparisons)
        request.preconditions.setdefault(prefix, entry.comparisons)
        return entry.objects

    def forget(self, request: LookupRequest) -> None:
        """Drops the entries that a failed write has used, so that its retry reads them again."""
        for key in request.preconditions:
            self._drop(key)

    def _remember(
        self, key: bytes, kind: Kind, kvs: Sequence[KeyValue], comparisons: Sequence[Compare]
    ) -> _Entry:
        size = _ENTRY_BYTES + len(key) + sum(len(kv.value) for kv in kvs)
        now = asyncio.get_running_loop().time()
        entry = _Entry([self._decoder.decode(kind, kv) for kv in kvs], comparisons, size, now)
        self._drop(key)
        self._entries[key] = entry
        self._bytes += size
        while self._entries:
            oldest_key, oldest = next(iter(self._entries.items()))
            if self._bytes <= CACHE_BYTES and now - oldest.read_at < CACHE_SECONDS:
                break
            self._drop(oldest_key)
        return entry

    def _drop(self, key: bytes) -> None:
        if (entry := self._entries.pop(key, None)) is not None:
            self._bytes -= entry.size


class NodeSummary(Generic[T]):
    """What a plugin derives from all Nodes. A large cluster's is reused, to bound a write's cost."""

    def __init__(self, lookups: LookupCache, summarize: Callable[[Sequence[core.Node]], T]) -> None:
        self._lookups = lookups
        self._summarize = summarize
        # The result of the last `read`.
        self.latest = summarize(())
        self._expires_at = 0.0

    async def read(self) -> T:
        now = asyncio.get_running_loop().time()
        if now >= self._expires_at:
            nodes = await self._lookups.list_uncached(NODE)
            self.latest = self._summarize(nodes)
            self._expires_at = now + _NODES_REUSE_SECONDS if len(nodes) > _FEW_NODES else 0.0
        return self.latest


class LookupPlugin(Plugin[ObjectT]):
    """The base class of admission plugins that look up other objects."""

    def __init__(self, lookups: LookupCache) -> None:
        self._lookups = lookups
