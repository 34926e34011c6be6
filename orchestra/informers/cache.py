"""An in-memory, indexed cache of the objects of one kind, like client-go's `Indexer`.

A decoded pod takes five times the memory of its serialized bytes. So a large cache keeps only the most
recently decoded or changed objects in decoded form, and decodes the others on demand. Their bytes cost no
extra memory, because the cache shares them with the store, which runs in the same process.

Methods that are "time-sliced" yield to the event loop regularly, so that a large cache does not block it.
"""

import sys
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from typing import Final, Generic

from orchestra.aio.time_slicing import iterate_time_sliced
from orchestra.base.log import get_logger
from orchestra.informers.change_detection import ALL_PARTS, METADATA, SPEC, changed_parts
from orchestra.objects.kinds import ObjectT, ObjectT_co, name_of

log = get_logger("store.informer")

# Returns the values under which an index lists an object.
IndexFunction = Callable[[ObjectT], Iterable[str]]
# An object's namespace ("" if it is cluster-scoped) and name.
Key = tuple[str, str]
# For annotations inside `ObjectCache`, where the name `list` refers to its method and not to the built-in.
Objects = list[ObjectT]
# Decodes an object from its stored bytes and its revision, which becomes the resourceVersion.
Decode = Callable[[bytes, int], ObjectT]

# How many objects of one kind stay decoded. That many pods take about 100 MB.
DECODED_MAX: Final = 16_384


class _Entry(Generic[ObjectT]):
    """One cached object, in decoded form, as stored bytes, or both."""

    __slots__ = ("buckets", "index_bits", "obj", "revision", "stored")

    def __init__(self) -> None:
        # None after the decoded form was evicted. `stored` is not empty then.
        self.obj: ObjectT | None = None
        # The serialized object. Empty if `put` got no bytes, or the cache has no `decode` function. The
        # object must then stay decoded.
        self.stored = b""
        # The store's revision at the object's last change.
        self.revision = 0
        # The union of `_Index.bit` of all indexes that list this entry.
        self.index_bits = 0
        # The buckets, of all indexes, that contain this entry.
        self.buckets: tuple[_Bucket[ObjectT], ...] = ()


class _Bucket(dict[_Entry[ObjectT], None]):
    """The entries that one index lists under one value, as a set in insertion order."""

    __slots__ = ("index", "value")

    def __init__(self, index: "_Index[ObjectT]", value: str) -> None:
        self.index = index
        self.value = value


class _Index(Generic[ObjectT]):
    """A secondary index: the entries, grouped by the values that `index_function` returns for their objects.

    An object for which the function raises is left out. `ObjectCache.add_index` explains the flags.
    """

    __slots__ = ("bit", "buckets", "errors", "index_function", "name", "of_metadata", "sparse")

    def __init__(
        self, name: str, bit: int, index_function: IndexFunction[ObjectT], sparse: bool, of_metadata: bool
    ) -> None:
        self.name = name
        # A power of two that identifies this index in `_Entry.index_bits`.
        self.bit = bit
        self.index_function = index_function
        self.sparse = sparse
        self.of_metadata = of_metadata
        self.errors = 0
        # By indexed value. No bucket is empty.
        self.buckets: dict[str, _Bucket[ObjectT]] = {}

    def update(self, entry: _Entry[ObjectT], obj: ObjectT) -> None:
        """Moves an entry into the buckets that match `obj`, its current state."""
        try:
            values = tuple(self.index_function(obj))
        except Exception as error:  # noqa: BLE001 - a bug in an index function must not stop the cache
            self.errors += 1
            log.error("an index function has failed", error, index=self.name, object=name_of(obj))
            values = ()
        if not entry.index_bits & self.bit:
            if values:
                self._add(entry, values)
        elif values != tuple([bucket.value for bucket in entry.buckets if bucket.index is self]):
            # An object may have thousands of values, so searching the tuple would take quadratic time.
            wanted = set(values)
            for bucket in entry.buckets:
                if bucket.index is self and bucket.value not in wanted:
                    self.remove_from_bucket(bucket, entry)
            entry.buckets = tuple([bucket for bucket in entry.buckets if bucket.index is not self])
            entry.index_bits &= ~self.bit
            if values:
                self._add(entry, values)

    def _add(self, entry: _Entry[ObjectT], values: Sequence[str]) -> None:
        buckets = []
        for value in values:
            if (bucket := self.buckets.get(value)) is None:
                bucket = self.buckets[value] = _Bucket(self, value)
            bucket[entry] = None
            buckets.append(bucket)
        entry.buckets += tuple(buckets)
        entry.index_bits |= self.bit

    def remove_from_bucket(self, bucket: _Bucket[ObjectT], entry: _Entry[ObjectT]) -> None:
        bucket.pop(entry, None)
        if not bucket:
            self.buckets.pop(bucket.value, None)


class ObjectCache(Generic[ObjectT_co]):
    """The objects of one kind, by namespace and name, and by any number of secondary indexes.

    All methods return the cached objects themselves, so copy an object before changing it.

    has_spec: lets `put` find whether metadata, spec or status has changed, by comparing serialized bytes. Set
        it only if the spec is the protobuf field number 2 and the status is number 3, as in a Pod.
    decode: without it, all objects stay decoded.
    decoded_max: how many objects stay decoded, not counting those that were put without their stored bytes.
    """

    def __init__(
        self,
        *,
        is_namespaced: bool = True,
        has_spec: bool = False,
        decode: Decode[ObjectT_co] | None = None,
        decoded_max: int = DECODED_MAX,
    ) -> None:
        self._is_namespaced = is_namespaced
        self._decode = decode
        self._decoded_max = decoded_max
        # By namespace and name.
        self._entries: dict[str, dict[str, _Entry[ObjectT_co]]] = {}
        self._count = 0
        # The entries that have both forms, in the order in which they were decoded or changed. The first is
        # the next to lose its decoded form.
        self._decoded: OrderedDict[_Entry[ObjectT_co], None] = OrderedDict()
        self._indexes: dict[str, _Index[ObjectT_co]] = {}
        self._has_spec = has_spec

    def __len__(self) -> int:
        return self._count

    @property
    def index_errors(self) -> int:
        """How often index functions have raised."""
        return sum(index.errors for index in self._indexes.values())

    def get(self, namespace: str, name: str) -> ObjectT_co | None:
        """Returns an object, or None if it does not exist. Cluster-scoped kinds ignore `namespace`."""
        entries = self._entries.get(namespace if self._is_namespaced else "")
        if entries is None:
            return None
        if (entry := entries.get(name)) is None:
            return None
        return self._decode_and_keep(entry) if entry.obj is None else entry.obj

    def revision_of(self, key: Key) -> int | None:
        """Returns the revision of an object's last change, or None if the object does not exist."""
        entry = self._entries.get(key[0], {}).get(key[1])
        return None if entry is None else entry.revision

    def list(self, namespace: str | None = None) -> Objects[ObjectT_co]:
        """Returns the objects of a namespace, or of all namespaces if `namespace` is None.

        For a large set, such as all pods, use `iterate`, which does not block the event loop.
        """
        namespaces = self._entries.values() if namespace is None else [self._entries.get(namespace, {})]
        return [
            self._decode_entry(entry) if entry.obj is None else entry.obj
            for entries in namespaces
            for entry in entries.values()
        ]

    async def iterate(self) -> AsyncIterator[ObjectT_co]:
        """Yields all objects, time-sliced, each in its newest state.

        Objects that are added during the iteration may be left out.
        """
        async for entry in self._iterate_entries():
            yield self._decode_entry(entry) if entry.obj is None else entry.obj

    def iterate_sync(self) -> Iterator[ObjectT_co]:
        """Like `iterate`, but not time-sliced. The cache may safely change during the iteration."""
        for namespace in tuple(self._entries):
            for name in self.names(namespace):
                if (entry := self._entries.get(namespace, {}).get(name)) is not None:
                    yield self._decode_entry(entry) if entry.obj is None else entry.obj

    async def _iterate_entries(self) -> AsyncIterator[_Entry[ObjectT_co]]:
        for namespace in tuple(self._entries):
            async for name in iterate_time_sliced(tuple(self._entries.get(namespace, ()))):
                if (entry := self._entries.get(namespace, {}).get(name)) is not None:
                    yield entry

    def names(self, namespace: str = "") -> Sequence[str]:
        """Returns the names of a namespace's objects ("": cluster-scoped objects), without decoding them."""
        return tuple(self._entries.get(namespace, ()))

    def all_keys(self) -> Sequence[Key]:
        return [(namespace, name) for namespace, entries in self._entries.items() for name in entries]

    def by_index(self, index: str, value: str) -> Objects[ObjectT_co]:
        """Returns the objects that an index lists under a value."""
        entries = self._indexes[index].buckets.get(value, ())
        return [self._decode_and_keep(entry) if entry.obj is None else entry.obj for entry in entries]

    async def iterate_by_index(self, index: str, value: str) -> AsyncIterator[ObjectT_co]:
        """Like `by_index`, but time-sliced.

        It yields the objects that were listed under `value` at the start, unless they no longer are.
        """
        bucket = self._indexes[index].buckets.get(value, ())
        async for entry in iterate_time_sliced(tuple(bucket)):
            if entry in bucket:
                yield self._decode_entry(entry) if entry.obj is None else entry.obj

    def last_by_index(self, index: str, value: str) -> ObjectT_co | None:
        """Returns the object that an index has most recently listed under a value, or None."""
        for entry in reversed(self._indexes[index].buckets.get(value, ())):
            return self._decode_and_keep(entry) if entry.obj is None else entry.obj
        return None

    def index_values(self, index: str) -> Sequence[str]:
        """Returns the values under which an index lists at least one object."""
        return tuple(self._indexes[index].buckets)

    def count_by_index(self, index: str, value: str) -> int:
        """Returns how many objects an index lists under a value, without decoding them."""
        return len(self._indexes[index].buckets.get(value, ()))

    def revisions_by_index(self, index: str, value: str) -> Sequence[int]:
        """Returns the revisions of the objects that an index lists under a value, without decoding them."""
        return [entry.revision for entry in self._indexes[index].buckets.get(value, ())]

    def add_index(
        self,
        name: str,
        index_function: IndexFunction[ObjectT_co],
        *,
        sparse: bool = False,
        of_metadata: bool = False,
    ) -> None:
        """Adds an index by the values that a pure function returns for each object.

        If an index of this name exists already, it is assumed to be the same, and nothing happens.

        Two flags are promises about the function, which let the cache skip it for most updates:
        sparse: it returns nothing for most objects, and only a change of the spec can make it return values
            for one of those. An example is the index of pods by the PersistentVolumeClaims that they use.
        of_metadata: its result depends only on the object's metadata.
        """
        if name in self._indexes:
            return
        index = _Index(name, 1 << len(self._indexes), index_function, sparse, of_metadata)
        self._indexes[name] = index
        for entries in self._entries.values():
            for entry in entries.values():
                index.update(entry, self._decode_entry(entry) if entry.obj is None else entry.obj)

    def put(self, key: Key, new: ObjectT_co | None, stored: bytes = b"", revision: int = 0) -> int:
        """Stores an object's new state, or removes the object if `new` is None.

        `stored` is `new` in the serialized form that the store has, and `revision` is the store's revision at
        this change. Returns the parts that may have changed, as a mask of METADATA, SPEC and STATUS.
        """
        if new is None:
            self._remove(key)
            return ALL_PARTS
        if (entries := self._entries.get(key[0])) is None:
            entries = self._entries[sys.intern(key[0])] = {}
        if (entry := entries.get(key[1])) is None:
            entry = entries[key[1]] = _Entry()
            self._count += 1
        parts = changed_parts(entry.stored, stored) if entry.stored and self._has_spec else ALL_PARTS
        entry.obj = new
        entry.revision = revision
        entry.stored = stored if self._decode is not None else b""
        self._decoded.pop(entry, None)
        if entry.stored:
            self._mark_decoded(entry)
        for index in self._indexes.values():
            if not (
                (index.of_metadata and not parts & METADATA)
                or (index.sparse and not parts & SPEC and not entry.index_bits & index.bit)
            ):
                index.update(entry, new)
        return parts

    def _remove(self, key: Key) -> None:
        entries = self._entries.get(key[0], {})
        if (entry := entries.pop(key[1], None)) is None:
            return
        self._count -= 1
        if not entries:
            del self._entries[key[0]]
        self._decoded.pop(entry, None)
        for bucket in entry.buckets:
            bucket.index.remove_from_bucket(bucket, entry)

    async def clear(self) -> None:
        """Removes all objects, time-sliced.

        Just dropping the last reference to the cache would leave them to Python's garbage collector, because
        entries and buckets form reference cycles.
        """
        for namespace in tuple(self._entries):
            async for name in iterate_time_sliced(tuple(self._entries.get(namespace, ()))):
                self._remove((namespace, name))

    def _decode_entry(self, entry: _Entry[ObjectT_co]) -> ObjectT_co:
        """Decodes an entry without caching the result, so that a full scan evicts no other objects."""
        assert self._decode is not None
        return self._decode(entry.stored, entry.revision)

    def _decode_and_keep(self, entry: _Entry[ObjectT_co]) -> ObjectT_co:
        obj = entry.obj = self._decode_entry(entry)
        self._mark_decoded(entry)
        return obj

    def _mark_decoded(self, entry: _Entry[ObjectT_co]) -> None:
        """Records that an entry is decoded, and evicts the oldest decoded form if there are too many."""
        self._decoded[entry] = None
        if len(self._decoded) > self._decoded_max:
            oldest, _ = self._decoded.popitem(last=False)
            oldest.obj = None
