"""The compressed form in which the store keeps metadata.managedFields, about a sixth of the normal size.

A stored object has a single entry in metadata.managedFields, in which only `fieldsV1.Raw` is set. Those bytes
are called the *pack*, and hold all real entries:

    for each entry:  its time (8 bytes), the length of its piece (4 bytes), its piece
    at the end:      the length of the whole pack (4 bytes), the format version (1 byte), MARK (1 byte)

A *piece* is one serialized ManagedFieldsEntry without its time, compressed with deflate and the preset
dictionary in `compression_dictionary`. Objects that were created from one template have equal pieces, so
caches avoid nearly all compression and decompression.

The pack is the last thing in the serialized ObjectMeta, which otherwise never ends with MARK. So the store
can find the pack and expand it for a client without decoding the object.
"""

import struct
import zlib
from collections.abc import Iterator
from functools import lru_cache
from typing import Final

from google.protobuf.message import DecodeError

from orchestra.base.memo import Memo
from orchestra.base.varint import varint
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ObjectT
from orchestra.objects.ownership.compression_dictionary import ZLIB_DICTIONARY
from orchestra.objects.ownership.entries import (
    Entries,
    ManagedEntry,
    Owner,
    from_messages,
    sorted_owners,
    to_message,
)
from orchestra.pb import meta

# The last byte of a pack. Other fields of an ObjectMeta end with UTF-8 text or a varint, so never with 0xFF.
MARK: Final = 0xFF
# The maximum uncompressed size of an object's entries. It equals the store's limit for a whole object.
EXPANDED_BYTES_MAX: Final = 1536 * 1024
ENTRIES_MAX: Final = 1000

# The format version and MARK.
_END: Final = bytes((1, MARK))
# The header of each entry: its time in seconds since the Unix epoch, and the length of its piece.
_HEAD: Final = struct.Struct("<qI")
_LENGTH: Final = struct.Struct("<I")
_TRAILER_BYTES: Final = _LENGTH.size + len(_END)
# Raw deflate with a window of 8 KiB and small tables. That is several times quicker to set up than with
# zlib's defaults.
_WINDOW = -13
_MEMORY_LEVEL = 5
# The protobuf tag of ObjectMeta.managedFields (field 17, length-delimited).
_MANAGED_FIELDS_TAG: Final = b"\x8a\x01"
_DAMAGE_ERRORS: Final = (ValueError, struct.error, zlib.error, DecodeError)


class PackTooLarge(Exception):
    """There are more than ENTRIES_MAX entries, or they take more than EXPANDED_BYTES_MAX."""


def pack_of(metadata: meta.ObjectMeta) -> bytes:
    """Returns the pack of a stored object, or b"" if it has none."""
    entries = metadata.managedFields
    if len(entries) != 1:
        return b""
    raw: bytes = entries[0].fieldsV1.Raw
    return raw if raw.endswith(_END) else b""


def set_pack(metadata: meta.ObjectMeta, pack: bytes) -> None:
    """Replaces the managed fields of an object that is about to be stored."""
    metadata.ClearField("managedFields")
    # Unknown fields would be serialized after the pack, which has to come last.
    metadata.DiscardUnknownFields()
    if pack:
        metadata.managedFields.add().fieldsV1.Raw = pack


def packed(entries: Entries) -> bytes:
    """Returns the pack of the entries, or b"" if there are none. Raises: PackTooLarge."""
    if len(entries) > ENTRIES_MAX:
        raise PackTooLarge
    records = [
        (entries[owner].seconds, entries[owner].piece or _deflated[_serialize_entry(owner, entries[owner])])
        for owner in sorted_owners(entries)
    ]
    if sum(len(_inflated[piece]) for _, piece in records) > EXPANDED_BYTES_MAX:
        raise PackTooLarge
    return _build_pack(records)


def _serialize_entry(owner: Owner, entry: ManagedEntry) -> bytes:
    data: bytes = to_message(owner, entry).SerializeToString()
    return data


def _build_pack(records: list[tuple[int, bytes]]) -> bytes:
    """Builds a pack from (time, piece) pairs."""
    body = b"".join([_HEAD.pack(seconds, len(piece)) + piece for seconds, piece in records])
    if not body:
        return b""
    return body + _LENGTH.pack(len(body) + _TRAILER_BYTES) + _END


def with_time(pack: bytes, seconds: int) -> bytes:
    """Returns the pack with the time of every entry set to `seconds`."""
    return _build_pack([(seconds, piece) for _, piece in _records(pack)])


def unpacked(pack: bytes) -> Entries:
    """Returns the entries of a pack. A damaged pack gives none, so that its object stays usable."""
    found: Entries = {}
    try:
        for seconds, piece in _records(pack):
            owner, entry = _parsed[piece]
            found[owner] = ManagedEntry(entry.api_version, entry.fields, seconds, piece)
    except _DAMAGE_ERRORS:
        return {}
    return found


def same_but_for_times(left: bytes, right: bytes) -> bool:
    """Whether two packs have the same entries, apart from the entries' times."""
    if len(left) != len(right):
        return False
    try:
        return {piece for _, piece in _records(left)} == {piece for _, piece in _records(right)}
    except _DAMAGE_ERRORS:
        return False


def expanded(metadata: bytes) -> bytes:
    """Replaces the pack in a serialized ObjectMeta by normal entries. `metadata` must end with MARK.

    If the protobuf tags that introduce a pack are missing, returns `metadata` unchanged.
    """
    size = int.from_bytes(metadata[-_TRAILER_BYTES : -len(_END)], "little")
    prefix, entries = _expansions[metadata[-size:]]
    if not metadata.endswith(prefix, 0, -size):
        return metadata
    return metadata[: -size - len(prefix)] + entries


@lru_cache(maxsize=256)
def _protobuf_prefix(size: int) -> bytes:
    """Returns the protobuf tags and lengths of `managedFields`, `fieldsV1` and `Raw` that precede a pack."""
    head = b"\x0a" + varint(size)
    head = b"\x3a" + varint(len(head) + size) + head
    return _MANAGED_FIELDS_TAG + varint(len(head) + size) + head


def without_pack(metadata: bytes) -> bytes:
    """Returns a serialized ObjectMeta without the pack at its end, if it has one."""
    if metadata[-1] != MARK:
        return metadata
    size = int.from_bytes(metadata[-_TRAILER_BYTES : -len(_END)], "little")
    prefix = _protobuf_prefix(size)
    return metadata[: -size - len(prefix)] if metadata.endswith(prefix, 0, -size) else metadata


def encoded_entries(pack: bytes) -> bytes:
    """Returns a serialized ObjectMeta that has only the pack's entries, as normal managedFields."""
    return _expansions[pack][1]


def with_expanded_fields(obj: ObjectT) -> ObjectT:
    """Returns a stored object as clients get it: with normal managedFields in place of the pack."""
    pack = pack_of(obj.metadata)
    if not pack:
        return obj
    result = copy_of(obj)
    result.metadata.ClearField("managedFields")
    result.metadata.MergeFromString(encoded_entries(pack))
    return result


def _records(pack: bytes) -> Iterator[tuple[int, bytes]]:
    """Yields the time and the piece of each entry in a pack."""
    offset = 0
    end = len(pack) - _TRAILER_BYTES
    while offset < end:
        seconds, size = _HEAD.unpack_from(pack, offset)
        offset += _HEAD.size + size
        yield seconds, pack[offset - size : offset]


# The functions below fill the `Memo` caches at the end of the file. Each returns a pair: the value to cache,
# and an estimate of its memory in bytes, which counts against the cache's limit.


def _expand(pack: bytes) -> tuple[tuple[bytes, bytes], int]:
    """Returns the pack's `_protobuf_prefix`, and its entries serialized as normal managedFields."""
    prefix = _protobuf_prefix(len(pack))
    entries = bytearray()
    try:
        for seconds, piece in _records(pack):
            entry = _inflated[piece] + _times[seconds]
            entries += _MANAGED_FIELDS_TAG + varint(len(entry)) + entry
            # EXPANDED_BYTES_MAX does not count the times and tags that are added here, so allow twice that.
            if len(entries) > 2 * EXPANDED_BYTES_MAX:
                raise ValueError("no pack of ours is this large")
    except _DAMAGE_ERRORS:
        entries.clear()
    return (prefix, bytes(entries)), len(pack) + len(entries)


def _serialize_time(seconds: int) -> tuple[bytes, int]:
    """Serializes an entry that has only a time. Appending it to a serialized entry sets that entry's time."""
    entry = meta.ManagedFieldsEntry(time=meta.Time(seconds=seconds) if seconds else None)
    return entry.SerializeToString(), 0


def _deflate(entry: bytes) -> tuple[bytes, int]:
    if len(entry) > EXPANDED_BYTES_MAX:
        raise PackTooLarge
    deflater = zlib.compressobj(6, zlib.DEFLATED, _WINDOW, _MEMORY_LEVEL, zdict=ZLIB_DICTIONARY)
    piece = deflater.compress(entry) + deflater.flush()
    return piece, len(entry) + len(piece)


def _inflate(piece: bytes) -> tuple[bytes, int]:
    inflater = zlib.decompressobj(_WINDOW, zdict=ZLIB_DICTIONARY)
    entry = inflater.decompress(piece, EXPANDED_BYTES_MAX + 1)
    if not inflater.eof:
        raise ValueError("the piece is cut short, or too large")
    # This raises DecodeError for a damaged piece.
    meta.ManagedFieldsEntry.FromString(entry)
    return entry, len(entry) + len(piece)


def _parse(piece: bytes) -> tuple[tuple[Owner, ManagedEntry], int]:
    entry = _inflated[piece]
    (found,) = from_messages([meta.ManagedFieldsEntry.FromString(entry)]).items()
    # As nested dicts, a field set takes about ten times as much memory as its JSON.
    return found, 10 * len(entry)


# Each number is the cache's limit in bytes.
_deflated: Final = Memo(_deflate, 256 << 10)
_inflated: Final = Memo(_inflate, 512 << 10)
_parsed: Final = Memo(_parse, 1 << 20)
_times: Final = Memo(_serialize_time, 256 << 10)
_expansions: Final = Memo(_expand, 512 << 10)
