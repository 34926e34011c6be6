"""The file format of the log and of snapshots: records with checksums.

    file    header, record, record, …
    header  magic 8s · format u32 · cluster 16s · member 8s · first index u64 · CRC32C of these u32
    record  payload length u32 · payload CRC32C u32 · type u8 · index u64 · batch u64
            · CRC32C of these u32 · payload · an end mark that is not 0
    zeros   to the end of the file, where space was allocated for more records

All little-endian. After a crash the reader must tell a torn write, which it may cut off, from damage to
durable data. So a record's head has its own checksum: if it is right and the end is missing, the record was
being written. And `batch` is the index of the first record that was written and synced together with this
one: a valid record of a later batch proves that everything before that batch had been durable.
"""

import re
import struct
from collections.abc import Sequence

from google_crc32c import value as crc32c

from orchestra.base.records import dataclass

_HEADER = struct.Struct("<8sI16s8sQ")
_HEAD = struct.Struct("<IIBQQ")
_LENGTH = struct.Struct("<I")
_CRC = struct.Struct("<I")
_END_MARK = b"\xa5"
HEADER_BYTES = _HEADER.size + _CRC.size
HEAD_BYTES = _HEAD.size + _CRC.size
RECORD_BYTES = HEAD_BYTES + len(_END_MARK)
FORMAT = 2
SECTOR_BYTES = 512
# Shorter runs of zeros may be data.
_TORN_BYTES = 4


@dataclass(frozen=True, slots=True)
class FileHeader:
    """The file's type and owner, and the index of its first record."""

    magic: bytes
    cluster_id: bytes
    member_id: bytes
    first_index: int
    format: int = FORMAT


@dataclass(frozen=True, slots=True)
class Record:
    """A record as read, with its offset in the file."""

    type: int
    index: int
    payload: bytes
    offset: int


def encode_header(header: FileHeader) -> bytes:
    """Encodes a header, in HEADER_BYTES."""
    data = _HEADER.pack(header.magic, header.format, header.cluster_id, header.member_id, header.first_index)
    return data + _CRC.pack(crc32c(data))


def decode_header(data: bytes) -> FileHeader | None:
    """Decodes the header at the start of a file; None if its checksum does not match."""
    if len(data) < HEADER_BYTES or _CRC.unpack_from(data, _HEADER.size)[0] != crc32c(data[: _HEADER.size]):
        return None
    magic, version, cluster_id, member_id, first_index = _HEADER.unpack_from(data)
    return FileHeader(magic, cluster_id, member_id, first_index, version)


def encode_records(first_index: int, records: Sequence[tuple[int, bytes]]) -> bytes:
    """Encodes records (type, payload) with consecutive indices, to be written and synced as one batch."""
    parts: list[bytes] = []
    for index, (type_, payload) in enumerate(records, first_index):
        head = _HEAD.pack(len(payload), crc32c(payload), type_, index, first_index)
        parts += (head, _CRC.pack(crc32c(head)), payload, _END_MARK)
    return b"".join(parts)


def bytes_after_head(head: bytes) -> int | None:
    """How many bytes follow a record's head; None if its checksum does not match."""
    if len(head) < HEAD_BYTES or _CRC.unpack_from(head, _HEAD.size)[0] != crc32c(head[: _HEAD.size]):
        return None
    return int(_HEAD.unpack_from(head)[0]) + len(_END_MARK)


@dataclass(frozen=True, slots=True)
class Fault:
    """Where and why reading stopped. torn: it is an interrupted write, and no durable data is lost."""

    offset: int
    found: str
    torn: bool


class RecordReader:
    """Reads the records of one file's bytes up to its end or its first fault."""

    def __init__(self, data: bytes, offset: int, first_index: int) -> None:
        self._data = data
        self.offset = offset
        self.fault: Fault | None = None
        self._next_index = first_index

    def __iter__(self) -> "RecordReader":
        return self

    def __next__(self) -> Record:
        data = self._data
        offset = self.offset
        if offset == len(data):
            raise StopIteration
        found = self._read_at(offset)
        if isinstance(found, str):
            if self._is_zeroed(offset):
                raise StopIteration
            self.fault = Fault(offset, found, self._is_torn(offset))
            raise StopIteration
        record, _ = found
        self.offset = offset + RECORD_BYTES + len(record.payload)
        self._next_index = record.index + 1
        return record

    def _read_at(self, offset: int) -> tuple[Record, int] | str:
        """The record at an offset and its batch, or what is wrong with it."""
        data = self._data
        start = offset + HEAD_BYTES
        if start > len(data):
            return "the record ends before its head does"
        if bytes_after_head(data[offset:start]) is None:
            return "the checksum of the record's head does not match"
        length, crc, type_, index, batch = _HEAD.unpack_from(data, offset)
        end = start + length
        if end + len(_END_MARK) > len(data):
            return f"the record has {len(data) - start} of {length} bytes"
        payload = data[start:end]
        if crc32c(payload) != crc or data[end : end + 1] != _END_MARK:
            return "the checksum of the record's content does not match"
        return Record(type_, index, payload, offset), batch

    def _is_torn(self, offset: int) -> bool:
        """Whether the fault is an interrupted write.

        Such a write leaves a short file, zeros to its end, or zeros in place of whole sectors, and no later
        batch follows it.
        """
        data = self._data
        if self._was_synced(offset):
            return False
        start = offset + HEAD_BYTES
        if start > len(data):
            return True
        rest = bytes_after_head(data[offset:start])
        end = start if rest is None else start + rest
        # A complete record ends with _END_MARK, which is not 0, and its head with a checksum that hardly ever
        # is.
        if end > len(data) or self._is_zeroed(end - 1) or self._has_zeroed_sector(offset, end):
            return True
        return rest is None and self._has_lost_its_start(offset)

    def _is_zeroed(self, offset: int) -> bool:
        return self._data.count(0, offset) == len(self._data) - offset

    def _has_zeroed_sector(self, offset: int, end: int) -> bool:
        """Whether a sector of the record was not written."""
        while offset < end:
            piece = self._data[offset : offset - offset % SECTOR_BYTES + SECTOR_BYTES]
            if len(piece) >= _TORN_BYTES and not any(piece):
                return True
            offset += len(piece)
        return False

    def _has_lost_its_start(self, offset: int) -> bool:
        """Whether only the first few bytes of a head are missing, at the end of a sector that was not
        written.

        So few zeros may be data. The proof is a length that, in their place, makes the head's checksum match.
        """
        data = self._data
        missing = -offset % SECTOR_BYTES
        if not 0 < missing < _TORN_BYTES or any(data[offset : offset + missing]):
            return False
        head = data[offset : offset + HEAD_BYTES]
        known = int.from_bytes(head[: _LENGTH.size], "little")
        longest = min(known + (1 << 8 * missing), len(data.rstrip(b"\0")) - offset)
        return any(
            bytes_after_head(_LENGTH.pack(length) + head[_LENGTH.size :]) for length in range(known, longest)
        )

    def _was_synced(self, offset: int) -> bool:
        """Whether a valid record of a later batch follows anywhere."""
        missing = self._next_index
        # Search for heads by the upper four bytes of index and batch, which are those of this index or one
        # more.
        high = b"|".join(re.escape(struct.pack("<I", (missing >> 32) + step)) for step in (0, 1))
        likely = re.compile(b"(?=.{8}[\x00-\xff].{4}(?:%b).{4}(?:%b))" % (high, high), re.DOTALL)
        for match in likely.finditer(self._data.rstrip(b"\0"), offset + 1):
            found = self._read_at(match.start())
            if not isinstance(found, str):
                record, batch = found
                if record.index >= batch > missing:
                    return True
        return False
