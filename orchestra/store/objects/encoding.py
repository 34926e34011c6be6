"""Encodes and decodes stored objects, and caches decoded ones for the whole process.

A stored object has no metadata.resourceVersion: it is the key's mod revision. Sending an object does not
decode it: the revision is inserted into the encoded metadata. (Appending a second `metadata` field would be
simpler, and protobuf merges it, but some clients, like protobuf.js, keep the last one only and lose the
name.)

Stored and decoded objects have their managed fields packed (`orchestra.objects.ownership.packing`). Encoded
objects that are sent have them expanded, and `public` does the same for a decoded one.
"""

from collections import OrderedDict
from typing import Any

from google.protobuf.message import DecodeError

from orchestra.base.errors import InternalError
from orchestra.base.varint import read_varint, varint
from orchestra.objects.kinds import (
    CUSTOM_RESOURCE_DEFINITION,
    SECRET,
    ApiObject,
    Kind,
    ObjectT,
)
from orchestra.objects.ownership.packing import MARK, expanded, public
from orchestra.store.mvcc.model import KeyValue

__all__ = ["Decoder", "UnreadableObject", "encoded", "name_only", "public", "stored", "with_revision"]

# The size of the cache, counted in encoded objects; decoded ones take about seven times as much memory.
CACHE_BYTES = 2 << 20
# What an entry costs beside the encoded size: dict entry, key tuple, message overhead.
_ENTRY_BYTES = 400
# Definitions are large and seldom read twice. Cached, each state of a deleted one would stay in memory.
_UNCACHED = CUSTOM_RESOURCE_DEFINITION.prefix.encode()

# `metadata` is field 1 of every kind and `resourceVersion` field 6 of it, both length-delimited.
_METADATA_TAG = 0x0A
_METADATA = bytes((_METADATA_TAG,))
_RESOURCE_VERSION_TAG = 0x32
# Tag and length of a resourceVersion, by its number of digits.
_FIELD_HEADS = tuple(bytes((_RESOURCE_VERSION_TAG, digits)) for digits in range(21))


def with_revision(kind: Kind, key: bytes, value: bytes, revision: int, *, packed: bool = False) -> bytes:
    """The encoded object with its resourceVersion, and unless `packed` with Kubernetes' managed fields.

    Raises: InternalError for bytes that do not begin with metadata: Orchestra did not write them.
    """
    digits = b"%d" % revision
    field = _FIELD_HEADS[len(digits)] + digits
    try:
        size = value[1]
        start = 2
        if size > 0x7F:
            if value[2] <= 0x7F:
                # Nearly all metadata is this long. Inline: read_varint would cost as much as the rest.
                size = size & 0x7F | value[2] << 7
                start = 3
            else:
                size, start = read_varint(value, 1)
    except IndexError as error:
        raise _foreign(kind, key) from error
    end = start + size
    if value[0] != _METADATA_TAG or end > len(value):
        raise _foreign(kind, key)
    metadata = value[start:end]
    if value[end - 1] == MARK and not packed:
        metadata = expanded(metadata)
    # At the end of metadata, where it overrides a resourceVersion that another program stored.
    return b"".join((_METADATA, varint(len(metadata) + len(field)), metadata, field, value[end:]))


class UnreadableObject(InternalError):
    """A key of the store holds no object of its kind. `stand_in` has only the object's name and namespace."""

    stand_in: Any


def name_only(kind: Kind[ObjectT], key: bytes) -> ObjectT:
    """Returns an object with nothing but the name and the namespace that its key has."""
    obj = kind.new()
    namespace, _, obj.metadata.name = key.decode(errors="replace").removeprefix(kind.prefix).rpartition("/")
    if namespace:
        obj.metadata.namespace = namespace
    return obj


def _foreign(kind: Kind, key: bytes) -> UnreadableObject:
    metadata = (obj := name_only(kind, key)).metadata
    cause = "does not decrypt" if kind is SECRET else "is damaged"
    where = f" -n {metadata.namespace}" * bool(metadata.namespace)
    error = UnreadableObject(
        f"the store's key {key.decode(errors='replace')} does not hold a {kind.kind}: it {cause}, or was not "
        f"written by Orchestra. Run `orchestra delete {kind.singular} {metadata.name}{where}`",
        kind=kind.plural,
        name=metadata.name,
    )
    error.stand_in = obj
    return error


def encoded(kind: Kind, kv: KeyValue) -> bytes:
    """The encoded object of a key, with its resourceVersion. Raises: InternalError if it holds none."""
    return with_revision(kind, kv.key, kv.value, kv.mod_revision)


def stored(obj: ApiObject) -> bytes:
    """Encodes the object for the store; clears its resourceVersion.

    Equal objects have equal bytes (maps are sorted), so that a write without changes can be skipped.
    """
    obj.metadata.ClearField("resourceVersion")
    return obj.SerializeToString(deterministic=True)


class Decoder:
    """Decodes stored objects, with a cache by key and revision.

    Returned objects are shared: copy one before changing it.
    Bound: CACHE_BYTES of encoded size; the least recently used are dropped first.
    """

    def __init__(self) -> None:
        self._objects: OrderedDict[tuple[bytes, int], tuple[Any, int]] = OrderedDict()
        self._bytes = 0
        self.decoded = 0

    def decode(self, kind: Kind[ObjectT], kv: KeyValue) -> ObjectT:
        """The object of a key, with its resourceVersion."""
        return self.at(kind, kv.key, kv.value, kv.mod_revision)

    def metadata_only(self, kind: Kind[ObjectT], kv: KeyValue) -> ObjectT:
        """The object of a key with nothing but its metadata. It is not cached. Raises: InternalError."""
        whole = with_revision(kind, kv.key, kv.value, kv.mod_revision, packed=True)
        size, start = read_varint(whole, 1)
        try:
            return kind.message.FromString(whole[: start + size])
        except DecodeError as error:
            raise _foreign(kind, kv.key) from error

    def at(self, kind: Kind[ObjectT], key: bytes, value: bytes, revision: int) -> ObjectT:
        """The object encoded in `value`, with this revision as resourceVersion.

        Raises: InternalError for bytes that are not an object of the kind.
        """
        found: tuple[ObjectT, int] | None = self._objects.get((key, revision))
        if found is not None:
            self._objects.move_to_end((key, revision))
            return found[0]
        try:
            obj = kind.message.FromString(with_revision(kind, key, value, revision, packed=True))
        except DecodeError as error:
            raise _foreign(kind, key) from error
        self.decoded += 1
        self._keep((key, revision), obj, len(value))
        return obj

    def remember(self, obj: ObjectT, key: bytes, size: int, revision: int) -> ObjectT:
        """Caches an object that was just written, so that watches need not decode it."""
        obj.metadata.resourceVersion = str(revision)
        self._keep((key, revision), obj, size)
        return obj

    def _keep(self, at: tuple[bytes, int], obj: ApiObject, size: int) -> None:
        if at in self._objects or at[0].startswith(_UNCACHED):
            return
        self._objects[at] = (obj, size)
        self._bytes += size + _ENTRY_BYTES
        while self._bytes > CACHE_BYTES and len(self._objects) > 1:
            _, (_, dropped) = self._objects.popitem(last=False)
            self._bytes -= dropped + _ENTRY_BYTES
