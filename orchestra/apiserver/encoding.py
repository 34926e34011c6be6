"""Converts between objects and the protobuf bytes in the key-value store, and caches decoded objects.

A stored object has no metadata.resourceVersion, because that is the mod revision of its key. To send an
object to a client without decoding it, `with_revision` inserts the revision into the encoded metadata.
(Appending a second `metadata` field would be simpler, and protobuf merges the two. But some clients, such as
protobuf.js, keep only the last one and lose the name.)

In stored and decoded objects, metadata.managedFields is packed (see `orchestra.objects.ownership.packing`).
The serialized metadata ends with the byte MARK if and only if it is packed. Clients must get the expanded
form.
"""

from collections import OrderedDict
from typing import Any, Generic, TypeVar

from orchestra.base.errors import InternalError
from orchestra.base.varint import read_varint, varint
from orchestra.objects.kinds import CUSTOM_RESOURCE_DEFINITION, EVENT, SECRET, ApiObject, Kind, ObjectT
from orchestra.objects.ownership.packing import MARK, expanded
from orchestra.pb import PARSE_ERRORS
from orchestra.store.mvcc.model import KeyValue

# The cache's limit, in bytes of the objects' encoded form. Decoded, they take about seven times as much.
CACHE_BYTES = 2 << 20
# The additional limit for revisions that were replaced or deleted. Only watches read these, and only briefly.
OUTDATED_BYTES = 64 << 10
# The overhead of a cache entry in addition to its encoded size: dict entry, key tuple and message object.
_ENTRY_BYTES = 400
# These kinds are not cached, because they are seldom read twice. Definitions are large, and Events are many.
_UNCACHED_PREFIXES = (CUSTOM_RESOURCE_DEFINITION.prefix.encode(), EVENT.prefix.encode())

# `metadata` is field 1 of every kind and `resourceVersion` field 6 of it, both length-delimited.
_METADATA_TAG = 0x0A
_METADATA = bytes((_METADATA_TAG,))
_RESOURCE_VERSION_TAG = 0x32
# The tag and length bytes of a resourceVersion field, indexed by the number of digits. A 64-bit number has at
# most 20.
_FIELD_HEADS = tuple(bytes((_RESOURCE_VERSION_TAG, digits)) for digits in range(21))


def with_revision(kind: Kind, key: bytes, value: bytes, revision: int, *, packed: bool = False) -> bytes:
    """Returns the stored bytes `value` with metadata.resourceVersion set to `revision`.

    The managed fields are expanded to Kubernetes' form, unless `packed` is true.

    Raises: UnreadableObject if the bytes do not begin with the field `metadata`, as every stored object does.
    """
    digits = b"%d" % revision
    field = _FIELD_HEADS[len(digits)] + digits
    try:
        size = value[1]
        start = 2
        if size > 0x7F:
            if value[2] <= 0x7F:
                # Nearly all metadata has a length of two varint bytes. This case is inlined, because calling
                # read_varint would double the cost of the function.
                size = size & 0x7F | value[2] << 7
                start = 3
            else:
                size, start = read_varint(value, 1)
    except IndexError as error:
        raise _unreadable_error(kind, key) from error
    end = start + size
    if value[0] != _METADATA_TAG or end > len(value):
        raise _unreadable_error(kind, key)
    metadata = value[start:end]
    if value[end - 1] == MARK and not packed:
        metadata = expanded(metadata)
    # Protobuf keeps the last occurrence of a field. So this also works if the stored metadata does have a
    # resourceVersion, because something other than Orchestra wrote it.
    return b"".join((_METADATA, varint(len(metadata) + len(field)), metadata, field, value[end:]))


class UnreadableObject(InternalError):
    """The value of a store key cannot be decoded as an object of its kind."""

    # An object of the kind with only the name and the namespace, which come from the key. Callers use it
    # instead of the real object, to record a warning Event about it or to report its deletion.
    placeholder: Any


def name_only(kind: Kind[ObjectT], key: bytes) -> ObjectT:
    """Returns an object with nothing but the name and the namespace that its key has."""
    obj = kind.new()
    namespace, _, obj.metadata.name = key.decode(errors="replace").removeprefix(kind.prefix).rpartition("/")
    if namespace:
        obj.metadata.namespace = namespace
    return obj


def _unreadable_error(kind: Kind, key: bytes) -> UnreadableObject:
    obj = name_only(kind, key)
    metadata = obj.metadata
    # Secrets are encrypted at rest, so the likely cause for an unreadable one is a failed decryption.
    cause = "does not decrypt" if kind is SECRET else "is damaged"
    where = f" -n {metadata.namespace}" if metadata.namespace else ""
    error = UnreadableObject(
        f"the store's key {key.decode(errors='replace')} does not hold a {kind.kind}: it {cause}, or was not "
        f"written by Orchestra. Run `orchestra delete {kind.singular} {metadata.name}{where}`",
        kind=kind.plural,
        name=metadata.name,
    )
    error.placeholder = obj
    return error


def encode_for_client(kind: Kind, kv: KeyValue) -> bytes:
    """Returns a stored object's bytes as a client gets them. Raises: UnreadableObject."""
    return with_revision(kind, kv.key, kv.value, kv.mod_revision)


def encode_for_storage(obj: ApiObject) -> bytes:
    """Encodes an object for the store. This clears the resourceVersion of `obj`.

    Equal objects have equal bytes (maps are sorted), so that a write without changes can be skipped.
    """
    obj.metadata.ClearField("resourceVersion")
    return obj.SerializeToString(deterministic=True)


K = TypeVar("K")
# A decoded object, its revision, and its weight in a cache in bytes.
_Entry = tuple[Any, int, int]


class _Cache(Generic[K]):
    """Entries from the oldest to the newest. Above `bytes_max` it evicts the oldest, but always keeps one."""

    def __init__(self, bytes_max: int) -> None:
        self.entries: OrderedDict[K, _Entry] = OrderedDict()
        self._free_bytes = bytes_max

    def add(self, key: K, entry: _Entry) -> None:
        """Adds an entry, unless the key has one."""
        if self.entries.setdefault(key, entry) is entry:
            self._free_bytes -= entry[2]
            while self._free_bytes < 0 and len(self.entries) > 1:
                self._free_bytes += self.entries.popitem(last=False)[1][2]

    def remove(self, key: K) -> None:
        self._free_bytes += self.entries.pop(key)[2]


class ObjectDecoder:
    """Decodes stored objects, with a cache by key and revision.

    Returned objects are shared, so copy an object before changing it. When the cache exceeds CACHE_BYTES, it
    evicts the least recently used objects.
    """

    def __init__(self) -> None:
        # The newest known revision of each key. Informers hold most of these objects anyway.
        self._newest: _Cache[bytes] = _Cache(CACHE_BYTES)
        # Older revisions, by key and revision. In one cache, they would fill it even in the smallest cluster.
        self._outdated: _Cache[tuple[bytes, int]] = _Cache(OUTDATED_BYTES)
        # The number of cache misses so far.
        self.decode_count = 0

    def decode(self, kind: Kind[ObjectT], kv: KeyValue) -> ObjectT:
        """Decodes a stored object, and sets its resourceVersion. Raises: UnreadableObject."""
        return self.decode_value(kind, kv.key, kv.value, kv.mod_revision)

    def metadata_only(self, kind: Kind[ObjectT], kv: KeyValue) -> ObjectT:
        """Decodes only the metadata of a stored object, without caching it. Raises: UnreadableObject."""
        whole = with_revision(kind, kv.key, kv.value, kv.mod_revision, packed=True)
        size, start = read_varint(whole, 1)
        try:
            return kind.message.FromString(whole[: start + size])
        except PARSE_ERRORS as error:
            raise _unreadable_error(kind, kv.key) from error

    def decode_value(self, kind: Kind[ObjectT], key: bytes, value: bytes, revision: int) -> ObjectT:
        """Decodes `value`, and sets `revision` as the object's resourceVersion.

        Raises: UnreadableObject if the bytes are not an object of the kind.
        """
        found: tuple[ObjectT, int, int] | None = self._newest.entries.get(key)
        if found is not None and found[1] == revision:
            self._newest.entries.move_to_end(key)
            return found[0]
        found = self._outdated.entries.get((key, revision))
        if found is not None:
            return found[0]
        try:
            obj = kind.message.FromString(with_revision(kind, key, value, revision, packed=True))
        except PARSE_ERRORS as error:
            raise _unreadable_error(kind, key) from error
        self.decode_count += 1
        self._add_to_cache(key, revision, obj, len(value))
        return obj

    def remember(self, obj: ObjectT, key: bytes, size: int, revision: int) -> ObjectT:
        """Caches a just-written object of `size` encoded bytes, so that watches need not decode it."""
        obj.metadata.resourceVersion = str(revision)
        self._add_to_cache(key, revision, obj, size)
        return obj

    def mark_outdated(self, key: bytes, revision: int) -> None:
        """Notes that a key was changed or deleted at `revision`, so that its older object is evicted soon."""
        entry = self._newest.entries.get(key)
        if entry is not None and entry[1] < revision:
            self._newest.remove(key)
            self._outdated.add((key, entry[1]), entry)

    def _add_to_cache(self, key: bytes, revision: int, obj: ApiObject, size: int) -> None:
        if key.startswith(_UNCACHED_PREFIXES):
            return
        self.mark_outdated(key, revision)
        entry = (obj, revision, size + _ENTRY_BYTES)
        newest = self._newest.entries.get(key)
        if newest is None:
            self._newest.add(key, entry)
        elif newest[1] > revision:
            self._outdated.add((key, revision), entry)
