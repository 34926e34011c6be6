"""The stored form of managed fields, which takes about a sixth of Kubernetes' form.

A stored object has one entry in metadata.managedFields, with nothing but `fieldsV1.Raw`. That is the pack:

    for each entry:  its time (8 bytes), the length of its piece (4), its piece
    at the end:      the length of the pack (4), the number of this format (1), MARK (1)

A piece is Kubernetes' encoded entry without its time, deflated with the words of `vocabulary`. Objects of one
template have equal pieces, so that caches save nearly all deflating and inflating. The pack ends the encoded
metadata, whose last byte is otherwise never MARK, so that `expanded` finds it without decoding anything.
"""

import struct
import zlib
from collections.abc import Iterator
from functools import lru_cache
from typing import Any, Final

from google.protobuf.message import DecodeError

from orchestra.base.memo import Memo
from orchestra.base.varint import varint
from orchestra.objects.copying import copy_of
from orchestra.objects.ownership.compression_dictionary import WORDS
from orchestra.objects.ownership.entries import Entries, Entry, Owner, from_messages, in_order, to_message
from orchestra.pb import meta

# No text in UTF-8 and no varint ends with this byte.
MARK: Final = 0xFF
# The most that an object's entries take in Kubernetes' form, as much as the store takes for a whole object.
EXPANDED_BYTES_MAX: Final = 1536 * 1024
ENTRIES_MAX: Final = 1000

_END: Final = bytes((1, MARK))
_HEAD: Final = struct.Struct("<qI")
_LENGTH: Final = struct.Struct("<I")
_TRAILER_BYTES: Final = _LENGTH.size + len(_END)
# Raw deflate with a window of 8 KiB and small tables, which is several times quicker to set up.
_WINDOW = -13
_MEMORY_LEVEL = 5
_MANAGED_FIELDS_TAG: Final = b"\x8a\x01"
_DAMAGED: Final = (ValueError, struct.error, zlib.error, DecodeError)


class TooLarge(Exception):
    """There are more than ENTRIES_MAX entries, or they take more than EXPANDED_BYTES_MAX."""


def pack_of(metadata: meta.ObjectMeta) -> bytes:
    """The pack of a stored object; empty if it has none."""
    entries = metadata.managedFields
    if len(entries) != 1:
        return b""
    raw: bytes = entries[0].fieldsV1.Raw
    return raw if raw.endswith(_END) else b""


def set_pack(metadata: meta.ObjectMeta, pack: bytes) -> None:
    """Replaces the managed fields of an object that is about to be stored."""
    metadata.ClearField("managedFields")
    # These would be encoded after the pack.
    metadata.DiscardUnknownFields()
    if pack:
        metadata.managedFields.add().fieldsV1.Raw = pack


def packed(entries: Entries) -> bytes:
    """The pack of some entries; empty if there are none. Raises: TooLarge."""
    if len(entries) > ENTRIES_MAX:
        raise TooLarge
    records = [
        (entries[owner].seconds, entries[owner].piece or _deflated[_encoded(owner, entries[owner])])
        for owner in in_order(entries)
    ]
    if sum(len(_inflated[piece]) for _, piece in records) > EXPANDED_BYTES_MAX:
        raise TooLarge
    return _joined(records)


def _encoded(owner: Owner, entry: Entry) -> bytes:
    data: bytes = to_message(owner, entry).SerializeToString()
    return data


def _joined(records: list[tuple[int, bytes]]) -> bytes:
    body = b"".join([_HEAD.pack(seconds, len(piece)) + piece for seconds, piece in records])
    return body and body + _LENGTH.pack(len(body) + _TRAILER_BYTES) + _END


def at_time(pack: bytes, seconds: int) -> bytes:
    """The pack with this time in every entry."""
    return _joined([(seconds, piece) for _, piece in _records(pack)])


def unpacked(pack: bytes) -> Entries:
    """The entries of a pack. A damaged pack has none, so that its object can still be read and written."""
    found: Entries = {}
    try:
        for seconds, piece in _records(pack):
            owner, entry = _parsed[piece]
            found[owner] = Entry(entry.api_version, entry.fields, seconds, piece)
    except _DAMAGED:
        return {}
    return found


def same_but_for_times(left: bytes, right: bytes) -> bool:
    """Whether two packs say the same of who owns what."""
    if len(left) != len(right):
        return False
    try:
        return {piece for _, piece in _records(left)} == {piece for _, piece in _records(right)}
    except _DAMAGED:
        return False


def expanded(metadata: bytes) -> bytes:
    """Encoded metadata that ends with MARK, with its pack replaced by Kubernetes' entries."""
    size = int.from_bytes(metadata[-_TRAILER_BYTES : -len(_END)], "little")
    head, entries = _expansions[metadata[-size:]]
    if not metadata.endswith(head, 0, -size):
        return metadata
    return metadata[: -size - len(head)] + entries


@lru_cache(maxsize=256)
def _head_of(size: int) -> bytes:
    """What precedes a pack of this size: the tags of `managedFields`, `fieldsV1` and `Raw`."""
    head = b"\x0a" + varint(size)
    head = b"\x3a" + varint(len(head) + size) + head
    return _MANAGED_FIELDS_TAG + varint(len(head) + size) + head


def without_pack(metadata: bytes) -> bytes:
    """Encoded metadata without the pack at its end, if it has one."""
    if metadata[-1] != MARK:
        return metadata
    size = int.from_bytes(metadata[-_TRAILER_BYTES : -len(_END)], "little")
    head = _head_of(size)
    return metadata[: -size - len(head)] if metadata.endswith(head, 0, -size) else metadata


def encoded_entries(pack: bytes) -> bytes:
    """An encoded ObjectMeta with nothing but the pack's entries, in Kubernetes' form."""
    return _expansions[pack][1]


def public(obj: Any) -> Any:
    """A decoded object as a door sends it: with its managed fields in Kubernetes' form."""
    pack = pack_of(obj.metadata)
    if not pack:
        return obj
    shown = copy_of(obj)
    shown.metadata.ClearField("managedFields")
    shown.metadata.MergeFromString(encoded_entries(pack))
    return shown


def _records(pack: bytes) -> Iterator[tuple[int, bytes]]:
    at = 0
    end = len(pack) - _TRAILER_BYTES
    while at < end:
        seconds, size = _HEAD.unpack_from(pack, at)
        at += _HEAD.size + size
        yield seconds, pack[at - size : at]


def _expand(pack: bytes) -> tuple[tuple[bytes, bytes], int]:
    """Returns what stands before the pack in encoded metadata, and the encoded entries."""
    head = _head_of(len(pack))
    entries = bytearray()
    try:
        for seconds, piece in _records(pack):
            entry = _inflated[piece] + _times[seconds]
            entries += _MANAGED_FIELDS_TAG + varint(len(entry)) + entry
            if len(entries) > 2 * EXPANDED_BYTES_MAX:
                raise ValueError("no pack of ours is this large")
    except _DAMAGED:
        entries.clear()
    return (head, bytes(entries)), len(pack) + len(entries)


def _time(seconds: int) -> tuple[bytes, int]:
    entry = meta.ManagedFieldsEntry(time=meta.Time(seconds=seconds) if seconds else None)
    return entry.SerializeToString(), 0


def _deflate(entry: bytes) -> tuple[bytes, int]:
    if len(entry) > EXPANDED_BYTES_MAX:
        raise TooLarge
    deflater = zlib.compressobj(6, zlib.DEFLATED, _WINDOW, _MEMORY_LEVEL, zdict=WORDS)
    piece = deflater.compress(entry) + deflater.flush()
    return piece, len(entry) + len(piece)


def _inflate(piece: bytes) -> tuple[bytes, int]:
    inflater = zlib.decompressobj(_WINDOW, zdict=WORDS)
    entry = inflater.decompress(piece, EXPANDED_BYTES_MAX + 1)
    if not inflater.eof:
        raise ValueError("the piece is cut short, or too large")
    meta.ManagedFieldsEntry.FromString(entry)
    return entry, len(entry) + len(piece)


def _parse(piece: bytes) -> tuple[tuple[Owner, Entry], int]:
    entry = _inflated[piece]
    (found,) = from_messages([meta.ManagedFieldsEntry.FromString(entry)]).items()
    # As dicts, a set takes about ten times as much as its text.
    return found, 10 * len(entry)


_deflated: Final = Memo(_deflate, 256 << 10)
_inflated: Final = Memo(_inflate, 512 << 10)
_parsed: Final = Memo(_parse, 1 << 20)
_times: Final = Memo(_time, 256 << 10)
_expansions: Final = Memo(_expand, 512 << 10)
