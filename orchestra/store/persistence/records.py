"""The file format that the Raft write-ahead log and the snapshots share: a sequence of checksummed records.

A file is a header, then records, and then possibly zeros where space was preallocated. All numbers are
little-endian. The sizes below are in bytes.

    file header                             record
      8  magic: the type of the file          4  length of the payload        -+
      4  format version                       4  CRC32C of the payload         |
     16  cluster id                           1  type                          | the record's
      8  member id                            8  index                         | "head"
      8  first index                          8  batch                         |
      4  CRC32C of the fields above           4  CRC32C of the fields above   -+
                                              n  payload
                                              1  end mark, 0xa5

Records have consecutive indexes. A batch is a group of records that were written and synced together, and the
field `batch` is the index of its first record. `type` says what the payload is, and `wal.py` and
`snapshots.py` define its values.

After a crash, the reader must distinguish a torn (interrupted) write, which may safely be discarded, from
damage to durable data, which must not be ignored. Two features allow that. The head has its own checksum: if
it matches but the end mark is missing, the record was still being written. And a valid record of a later
batch proves that everything before that batch was already durable.
"""

import re
import struct
from collections.abc import Sequence
from dataclasses import dataclass

from google_crc32c import value as crc32c

_HEADER = struct.Struct("<8sI16s8sQ")
_HEAD = struct.Struct("<IIBQQ")
_LENGTH = struct.Struct("<I")
_CRC = struct.Struct("<I")
_END_MARK = b"\xa5"
HEADER_BYTES = _HEADER.size + _CRC.size
HEAD_BYTES = _HEAD.size + _CRC.size
# The size of a record without its payload.
RECORD_OVERHEAD_BYTES = HEAD_BYTES + len(_END_MARK)
# The current format version.
FORMAT = 2
# The unit that a disk writes atomically. After a crash, any sector of an unsynced write may be all zeros.
SECTOR_BYTES = 512
# A record may begin shortly before the end of a sector. Zeros from there to the sector's end show that the
# sector was not written only if there are at least this many. Fewer zeros may be real data.
_UNWRITTEN_ZEROS_MIN = 4


@dataclass(frozen=True, slots=True)
class FileHeader:
    """The type of a file, and the Raft member that it belongs to."""

    magic: bytes
    cluster_id: bytes
    member_id: bytes
    # In a log segment, the index of its first record. In a snapshot, the Raft index that it was taken at.
    first_index: int
    format: int = FORMAT


@dataclass(frozen=True, slots=True)
class FileRecord:
    """A record as read, with its offset in the file."""

    type: int
    index: int
    payload: bytes
    offset: int


def encode_header(header: FileHeader) -> bytes:
    """The result is HEADER_BYTES long."""
    data = _HEADER.pack(header.magic, header.format, header.cluster_id, header.member_id, header.first_index)
    return data + _CRC.pack(crc32c(data))


def decode_header(data: bytes) -> FileHeader | None:
    """Decodes the header at the start of a file; None if its checksum does not match."""
    if len(data) < HEADER_BYTES or _CRC.unpack_from(data, _HEADER.size)[0] != crc32c(data[: _HEADER.size]):
        return None
    magic, version, cluster_id, member_id, first_index = _HEADER.unpack_from(data)
    return FileHeader(magic, cluster_id, member_id, first_index, version)


def encode_records(first_index: int, records: Sequence[tuple[int, bytes]]) -> bytes:
    """Encodes records (type, payload) with consecutive indexes, to be written and synced as one batch."""
    parts: list[bytes] = []
    for index, (type_, payload) in enumerate(records, first_index):
        head = _HEAD.pack(len(payload), crc32c(payload), type_, index, first_index)
        parts += (head, _CRC.pack(crc32c(head)), payload, _END_MARK)
    return b"".join(parts)


def bytes_after_head(head: bytes) -> int | None:
    """Returns how many bytes of a record follow its head, or None if the head's checksum does not match."""
    if len(head) < HEAD_BYTES or _CRC.unpack_from(head, _HEAD.size)[0] != crc32c(head[: _HEAD.size]):
        return None
    return int(_HEAD.unpack_from(head)[0]) + len(_END_MARK)


@dataclass(frozen=True, slots=True)
class ReadFault:
    """Where and why reading stopped before the end of the records."""

    offset: int
    problem: str
    # True for an interrupted write, which loses no durable data. False for damage.
    torn: bool


class RecordReader:
    """Iterates over the records in a file's bytes, up to their end or to the first invalid record."""

    def __init__(self, data: bytes, offset: int, first_index: int) -> None:
        self._data = data
        # The offset after the last valid record that was read.
        self.offset = offset
        # Set if the iteration has ended at an invalid record.
        self.fault: ReadFault | None = None
        self._next_index = first_index

    def __iter__(self) -> "RecordReader":
        return self

    def __next__(self) -> FileRecord:
        data = self._data
        offset = self.offset
        if offset == len(data):
            raise StopIteration
        result = self._read_at(offset)
        if isinstance(result, str):
            if self._is_zeroed(offset):
                # Only preallocated space follows.
                raise StopIteration
            self.fault = ReadFault(offset, result, self._is_torn(offset))
            raise StopIteration
        record, _batch = result
        self.offset = offset + RECORD_OVERHEAD_BYTES + len(record.payload)
        self._next_index = record.index + 1
        return record

    def _read_at(self, offset: int) -> tuple[FileRecord, int] | str:
        """Returns the record at an offset and its batch, or a description of why the record is invalid."""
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
        return FileRecord(type_, index, payload, offset), batch

    def _is_torn(self, offset: int) -> bool:
        """Whether the invalid record at an offset is the result of an interrupted write.

        Such a write leaves a file that ends too early, zeros up to the end of the file, or zeros in place of
        whole sectors. It was the last write, so no valid record of a later batch follows it.
        """
        data = self._data
        if self._was_synced(offset):
            return False
        start = offset + HEAD_BYTES
        if start > len(data):
            return True
        rest = bytes_after_head(data[offset:start])
        end = start if rest is None else start + rest
        # `end - 1` is the record's end mark or, if the head is invalid, the last byte of the head's checksum.
        # If the file has only zeros from there on, the write stopped before that byte.
        if end > len(data) or self._is_zeroed(end - 1) or self._has_zeroed_sector(offset, end):
            return True
        return rest is None and self._has_lost_first_bytes(offset)

    def _is_zeroed(self, offset: int) -> bool:
        """Whether all bytes from an offset to the end of the file are zero."""
        return self._data.count(0, offset) == len(self._data) - offset

    def _has_zeroed_sector(self, offset: int, end: int) -> bool:
        """Whether the record from `offset` to `end` overlaps a sector that is all zeros, as if unwritten.

        In the first sector, the bytes before `offset` belong to earlier records, and are ignored.
        """
        while offset < end:
            piece = self._data[offset : offset - offset % SECTOR_BYTES + SECTOR_BYTES]
            if len(piece) >= _UNWRITTEN_ZEROS_MIN and not any(piece):
                return True
            offset += len(piece)
        return False

    def _has_lost_first_bytes(self, offset: int) -> bool:
        """Whether a record begins one to three bytes before the end of a sector that was not written.

        Those bytes are then zero, but so few zeros could also be real data. They are the low bytes of the
        payload's length, so this tries their possible values. If one makes the head's checksum match, the
        rest of the head is intact, and the answer is yes.
        """
        data = self._data
        bytes_in_sector = -offset % SECTOR_BYTES
        if not 0 < bytes_in_sector < _UNWRITTEN_ZEROS_MIN or any(data[offset : offset + bytes_in_sector]):
            return False
        head = data[offset : offset + HEAD_BYTES]
        length_min = int.from_bytes(head[: _LENGTH.size], "little")
        # A payload cannot be longer than the rest of the file, without the preallocated zeros.
        bytes_left = len(data.rstrip(b"\0")) - offset
        lengths = range(length_min, min(length_min + (1 << 8 * bytes_in_sector), bytes_left))
        return any(bytes_after_head(_LENGTH.pack(length) + head[_LENGTH.size :]) for length in lengths)

    def _was_synced(self, offset: int) -> bool:
        """Whether the invalid record at an offset was durable: a valid record of a later batch follows it."""
        invalid_index = self._next_index
        # The offsets of later records are unknown, so search for bytes that look like a head. A later
        # record's 64-bit `index` and `batch` are only slightly above `invalid_index`. So the upper 32 bits of
        # each are `invalid_index >> 32`, or one more. The pattern skips 9 bytes (length, CRC and type) to
        # reach these two fields.
        high = b"|".join(re.escape(struct.pack("<I", (invalid_index >> 32) + step)) for step in (0, 1))
        candidate = re.compile(b"(?=.{8}[\x00-\xff].{4}(?:%b).{4}(?:%b))" % (high, high), re.DOTALL)
        for match in candidate.finditer(self._data.rstrip(b"\0"), offset + 1):
            result = self._read_at(match.start())
            if not isinstance(result, str):
                record, batch = result
                if record.index >= batch > invalid_index:
                    return True
        return False
