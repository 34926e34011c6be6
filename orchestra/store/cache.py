"""The objects of one kind in memory, with indexes. An informer keeps one current.

A decoded pod takes five times the memory of its stored bytes, which the store holds anyway. So a large cache
keeps only the objects of its latest uses decoded, and decodes any other one when it is read.
"""

import sys
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from typing import Final, Generic

from orchestra.aio.time_slicing import iterate_time_sliced
from orchestra.base.log import get_logger
from orchestra.objects.kinds import ObjectT, ObjectT_co, name_of
from orchestra.store.change_detection import ALL_PARTS, METADATA, SPEC, changed_parts

log = get_logger("store.informer")

IndexBy = Callable[[ObjectT], Iterable[str]]
Key = tuple[str, str]
# `ObjectCache.list` hides the built-in `list` inside that class.
Objects = list[ObjectT]
# Makes the object of stored bytes, with a revision as its resourceVersion.
Decode = Callable[[bytes, int], ObjectT]

# How many objects of one kind stay decoded. That many pods take about 100 MB.
DECODED_MAX: Final = 16_384


class _Entry(Generic[ObjectT]):
    """One object: decoded, stored, or both. `indexed` has the bit of each index that has it in a bucket."""

    __slots__ = ("buckets", "indexed", "obj", "revision", "stored")

    def __init__(self) -> None:
        self.obj: ObjectT | None = None
        self.stored = b""
        self.revision = self.indexed = 0
        self.buckets: tuple[_Bucket[ObjectT], ...] = ()


class _Bucket(dict[_Entry[ObjectT], None]):
    """The entries that have one value in one index."""

    __slots__ = ("index", "value")

    def __init__(self, index: "_Index[ObjectT]", value: str) -> None:
        self.index = index
        self.value = value


class _Index(Generic[ObjectT]):
    """Entries by the values that `by` returns for their objects. One for which it raises is left out."""

    __slots__ = ("bit", "buckets", "by", "errors", "name", "of_metadata", "sparse")

    def __init__(self, name: str, bit: int, by: IndexBy[ObjectT], sparse: bool, of_metadata: bool) -> None:
        self.name = name
        self.bit = bit
        self.by = by
        self.sparse = sparse
        self.of_metadata = of_metadata
        self.errors = 0
        self.buckets: dict[str, _Bucket[ObjectT]] = {}

    def file(self, entry: _Entry[ObjectT], obj: ObjectT) -> None:
        try:
            values = tuple(self.by(obj))
        except Exception as error:  # noqa: BLE001 - an index's defect must not stop the cache
            self.errors += 1
            log.error("an index function has failed", error, index=self.name, object=name_of(obj))
            values = ()
        if not entry.indexed & self.bit:
            if values:
                self._add(entry, values)
        elif values != tuple([each.value for each in entry.buckets if each.index is self]):
            for bucket in entry.buckets:
                if bucket.index is self and bucket.value not in values:
                    self.leave(bucket, entry)
            entry.buckets = tuple([each for each in entry.buckets if each.index is not self])
            entry.indexed &= ~self.bit
            if values:
                self._add(entry, values)

    def _add(self, entry: _Entry[ObjectT], values: Sequence[str]) -> None:
        found = []
        for value in values:
            if (bucket := self.buckets.get(value)) is None:
                bucket = self.buckets[value] = _Bucket(self, value)
            bucket[entry] = None
            found.append(bucket)
        entry.buckets += tuple(found)
        entry.indexed |= self.bit

    def leave(self, bucket: _Bucket[ObjectT], entry: _Entry[ObjectT]) -> None:
        bucket.pop(entry, None)
        if not bucket:
            self.buckets.pop(bucket.value, None)


class ObjectCache(Generic[ObjectT_co]):
    """It returns the cached objects themselves: copy one before changing it.

    has_spec: the kind has a spec and a status as pods do. Without `decode`, all objects stay decoded.
    Bound: DECODED_MAX decoded objects, beside those that were put without their stored bytes.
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
        # The decoded entries that could be decoded again, in the order in which they were decoded or changed.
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
        """One object, None if there is none. Cluster-scoped kinds ignore `namespace`."""
        entries = self._entries.get(namespace if self._is_namespaced else "")
        if entries is None or (entry := entries.get(name)) is None:
            return None
        return self._revive(entry) if entry.obj is None else entry.obj

    def revision_of(self, key: Key) -> int | None:
        """The revision of an object, None if there is none."""
        entry = self._entries.get(key[0], {}).get(key[1])
        return None if entry is None else entry.revision

    def list(self, namespace: str | None = None) -> Objects[ObjectT_co]:
        """The objects of a namespace; None: of all namespaces. For all pods, use `each`."""
        spaces = self._entries.values() if namespace is None else [self._entries.get(namespace, {})]
        return [self._look(it) if it.obj is None else it.obj for space in spaces for it in space.values()]

    async def each(self) -> AsyncIterator[ObjectT_co]:
        """Yields the objects in slices, each in its newest state. It may leave out those that come later."""
        async for entry in self._each_entry():
            yield self._look(entry) if entry.obj is None else entry.obj

    def walk(self) -> Iterator[ObjectT_co]:
        """Does what `each` does, for a reader that pauses by itself."""
        for namespace in tuple(self._entries):
            for name in self.names(namespace):
                if (entry := self._entries.get(namespace, {}).get(name)) is not None:
                    yield self._look(entry) if entry.obj is None else entry.obj

    async def _each_entry(self) -> AsyncIterator[_Entry[ObjectT_co]]:
        for namespace in tuple(self._entries):
            async for name in iterate_time_sliced(tuple(self._entries.get(namespace, ()))):
                if (entry := self._entries.get(namespace, {}).get(name)) is not None:
                    yield entry

    def names(self, namespace: str = "") -> Sequence[str]:
        """The names of the objects of a namespace, or of all that have none. It decodes none."""
        return tuple(self._entries.get(namespace, ()))

    def all_keys(self) -> Sequence[Key]:
        """The namespace and the name of every object."""
        return [(namespace, name) for namespace, entries in self._entries.items() for name in entries]

    def by_index(self, index: str, value: str) -> Objects[ObjectT_co]:
        """The objects with a value in an index."""
        entries = self._indexes[index].buckets.get(value, ())
        return [self._revive(it) if it.obj is None else it.obj for it in entries]

    async def each_in(self, index: str, value: str) -> AsyncIterator[ObjectT_co]:
        """Yields what `by_index` returns, in slices. It leaves out objects that leave or come meanwhile."""
        bucket = self._indexes[index].buckets.get(value, ())
        async for entry in iterate_time_sliced(tuple(bucket)):
            if entry in bucket:
                yield self._look(entry) if entry.obj is None else entry.obj

    def one_in(self, index: str, value: str) -> ObjectT_co | None:
        """The last object that has got a value in an index, None if none has it."""
        for entry in reversed(self._indexes[index].buckets.get(value, ())):
            return self._revive(entry) if entry.obj is None else entry.obj
        return None

    def count_in(self, index: str, value: str) -> int:
        """How many objects have a value in an index. It decodes none."""
        return len(self._indexes[index].buckets.get(value, ()))

    def revisions_in(self, index: str, value: str) -> Sequence[int]:
        """The revisions of the objects with a value in an index. It decodes none."""
        return [entry.revision for entry in self._indexes[index].buckets.get(value, ())]

    def add_index(
        self, name: str, by: IndexBy[ObjectT_co], *, sparse: bool = False, of_metadata: bool = False
    ) -> None:
        """Adds an index by the values that `by`, a pure function, returns for each object.

        sparse: most objects have no values, and get none while their spec stays the same.
        of_metadata: the values stay the same while the object's metadata does.
        A second index of the same name is taken to be the same.
        """
        if name in self._indexes:
            return
        index = self._indexes[name] = _Index(name, 1 << len(self._indexes), by, sparse, of_metadata)
        for entries in self._entries.values():
            for entry in entries.values():
                index.file(entry, self._look(entry) if entry.obj is None else entry.obj)

    def put(self, key: Key, new: ObjectT_co | None, stored: bytes = b"", revision: int = 0) -> int:
        """Stores an object's new state, None for a deleted one. Returns the parts that may differ."""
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
            self._keep_decoded(entry)
        for index in self._indexes.values():
            if not (
                (index.of_metadata and not parts & METADATA)
                or (index.sparse and not parts & SPEC and not entry.indexed & index.bit)
            ):
                index.file(entry, new)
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
            bucket.index.leave(bucket, entry)

    async def empty(self) -> None:
        """Drops all objects in slices. They would stay, because entries and buckets refer to each other."""
        for namespace in tuple(self._entries):
            async for name in iterate_time_sliced(tuple(self._entries.get(namespace, ()))):
                self._remove((namespace, name))

    def _look(self, entry: _Entry[ObjectT_co]) -> ObjectT_co:
        assert self._decode is not None
        return self._decode(entry.stored, entry.revision)

    def _revive(self, entry: _Entry[ObjectT_co]) -> ObjectT_co:
        obj = entry.obj = self._look(entry)
        self._keep_decoded(entry)
        return obj

    def _keep_decoded(self, entry: _Entry[ObjectT_co]) -> None:
        self._decoded[entry] = None
        if len(self._decoded) > self._decoded_max:
            self._decoded.popitem(last=False)[0].obj = None
