"""The Raft write-ahead log: a sequence of records in segment files, each durable when `append` returns.

Each record has an index, its sequence number in this log, which is unrelated to Raft's log indexes. Each
`append` is one write and one sync.

A segment's file name is the index of its first record, in hexadecimal. That record is the segment's
"summary". The caller supplies it, and repeats in it any state from earlier segments that must survive their
removal. This module does not interpret it.

A segment gets its final name only when its summary, and everything before it, is durable. So only the end of
the last segment can have an interrupted write, which `replay` cuts off. An invalid record anywhere else is
damage, and the log refuses to open.
"""

import errno
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from orchestra.base.log import get_logger
from orchestra.store.persistence.disk import NO_SPACE_ERRNOS, Disk, WritableFile
from orchestra.store.persistence.errors import Damaged, DiskFailed, DiskFull
from orchestra.store.persistence.identity import MemberIdentity
from orchestra.store.persistence.records import (
    HEAD_BYTES,
    HEADER_BYTES,
    FileRecord,
    RecordReader,
    bytes_after_head,
    decode_header,
    encode_header,
    encode_records,
)

# The errno values of a file system that cannot preallocate space.
_CANNOT_ALLOCATE = frozenset((errno.EOPNOTSUPP, errno.ENOSYS, errno.EINVAL))
MAGIC = b"ORCHWAL\n"
SEGMENT_BYTES = 16 * 1024 * 1024
# Space is preallocated, because a sync that need not update the file's size takes a third less time.
ALLOCATE_BYTES = 1024 * 1024
# The record type of a segment's summary. The caller defines all other types.
SUMMARY = 1

# The advice at the end of the message of a Damaged error.
REMEDY = (
    "The log was not opened, to keep it as it is: restore the data directory from a backup or a snapshot, or "
    "move it away to start this member empty."
)

log = get_logger("storage.wal")


@dataclass(slots=True)
class _Segment:
    path: Path
    first_index: int
    summary: bytes
    # The offsets at which its records end, and at which its preallocated space ends. Until a segment has been
    # replayed, both are the size of its file.
    size: int
    allocated: int


class Wal:
    """A write-ahead log. Not thread-safe.

    Before `append`, either call `create`, or call `open` and read `replay` to its end.
    summarize: returns the summary of all records so far. It is called whenever a new segment begins.
    """

    def __init__(
        self,
        disk: Disk,
        directory: Path,
        identity: MemberIdentity,
        summarize: Callable[[], bytes],
        *,
        segment_bytes: int = SEGMENT_BYTES,
    ) -> None:
        self._disk = disk
        self._directory = directory
        self._identity = identity
        self._summarize = summarize
        self._segment_bytes = segment_bytes
        # Oldest first. A segment's "position" is its index in this list.
        self._segments: list[_Segment] = []
        # The last segment's file, once it is open for writing.
        self._file: WritableFile | None = None
        # Set after a failure that leaves the file's contents unknown. All later appends raise it.
        self._failure: str | None = None
        # The segment that `end_segment` last closed to further records, although it may not be full.
        self._ended: _Segment | None = None
        # The index of the newest record.
        self.last_index = 0
        # Bytes of records appended since the log was opened.
        self.appended_bytes = 0

    # Opening.

    def create(self) -> None:
        """Creates an empty log, replacing what an interrupted `create` left.

        Raises: OSError, DiskFull, DiskFailed.
        """
        self._disk.make_directory(self._directory)
        for name in self._disk.names(self._directory):
            self._disk.remove(self._directory / name)
        self._begin_segment()

    def open(self) -> Sequence[bytes]:
        """Opens the log, and returns each segment's summary. Raises: Damaged, WrongIdentity, OSError."""
        self._disk.make_directory(self._directory)
        for name in self._disk.names(self._directory):
            if name.endswith(".tmp"):
                self._disk.remove(self._directory / name)
        names = [name for name in self._disk.names(self._directory) if _is_segment(name)]
        if not names:
            raise Damaged(self._directory, 0, "the log is missing", REMEDY)
        self._segments = [self._open_segment(name) for name in names]
        return [segment.summary for segment in self._segments]

    def replay(self, start: int) -> Iterator[tuple[int, FileRecord]]:
        """Yields (segment position, record) from the segment at position `start` on, without the summaries.

        Cuts off an interrupted write at the end. Raises: Damaged, OSError.
        """
        expected = self._segments[start].first_index
        last = len(self._segments) - 1
        for position in range(start, last + 1):
            segment = self._segments[position]
            if segment.first_index != expected:
                problem = f"it begins at record {segment.first_index} where {expected} should follow"
                raise Damaged(segment.path, 0, problem, REMEDY)
            for record in self._read_segment(segment, is_last=position == last):
                expected = record.index + 1
                if record.type != SUMMARY:
                    yield position, record
        self.last_index = expected - 1

    def path(self, position: int) -> Path:
        """The file of a segment."""
        return self._segments[position].path

    @property
    def segment_count(self) -> int:
        return len(self._segments)

    def _open_segment(self, name: str) -> _Segment:
        path = self._directory / name
        header = decode_header(self._disk.read(path, 0, HEADER_BYTES))
        if header is None:
            raise Damaged(path, 0, "the checksum of the file's header does not match", REMEDY)
        self._identity.check(path, header, MAGIC)
        if header.first_index != int(name.removesuffix(".wal"), 16):
            raise Damaged(path, 0, "the file has been renamed", "Rename it back.")
        record_head = self._disk.read(path, HEADER_BYTES, HEAD_BYTES)
        rest = self._disk.read(path, HEADER_BYTES + HEAD_BYTES, bytes_after_head(record_head) or 0)
        record = next(RecordReader(record_head + rest, offset=0, first_index=header.first_index), None)
        if record is None or record.type != SUMMARY or record.index != header.first_index:
            raise Damaged(path, HEADER_BYTES, "the first record is not a valid segment summary", REMEDY)
        size = self._disk.size(path)
        return _Segment(path, header.first_index, record.payload, size, size)

    def _read_segment(self, segment: _Segment, is_last: bool) -> Iterator[FileRecord]:
        reader = RecordReader(self._disk.read(segment.path), HEADER_BYTES, segment.first_index)
        expected = segment.first_index
        offset = HEADER_BYTES
        for record in reader:
            if record.index != expected:
                problem = f"record {record.index} stands where {expected} should"
                raise Damaged(segment.path, offset, problem, REMEDY)
            yield record
            expected += 1
            offset = reader.offset
        segment.size = reader.offset
        fault = reader.fault
        if fault is None:
            return
        if not (is_last and fault.torn):
            raise Damaged(segment.path, fault.offset, fault.problem, REMEDY)
        file = self._disk.append(segment.path, fault.offset)
        try:
            file.truncate(fault.offset)
            file.sync()
        finally:
            file.close()
        log.warning(
            "dropped a record that was being written when the machine stopped",
            file=segment.path,
            offset=fault.offset,
            bytes=segment.allocated - fault.offset,
            found=fault.problem,
        )
        segment.allocated = segment.size

    # Writing.

    def append(self, records: Sequence[tuple[int, bytes]]) -> None:
        """Appends records (type, payload), durably.

        Raises: DiskFull, after which nothing was appended and a retry is possible; DiskFailed, after which
        the log accepts no more records.
        """
        if self._failure is not None:
            raise DiskFailed(self._failure)
        segment, file = self._writable_segment()
        data = encode_records(self.last_index + 1, records)
        self._allocate(segment, file, len(data))
        try:
            file.write(data)
        except OSError as error:
            self._undo_write(segment, file, error)
            raise DiskFull(_disk_full_message(segment.path, error)) from error
        try:
            file.sync()
        except OSError as error:
            raise self._fail("sync", segment.path, error) from error
        segment.size += len(data)
        self.appended_bytes += len(data)
        self.last_index += len(records)

    def end_segment(self) -> None:
        """Makes the next records start a new segment, so that the current one can be removed later."""
        self._ended = self._segments[-1]

    def _writable_segment(self) -> tuple[_Segment, WritableFile]:
        """The segment to write to, and its file: the last one, or a new one if that is full or ended."""
        if (
            self._segments
            and self._segments[-1].size < self._segment_bytes
            and self._segments[-1] is not self._ended
        ):
            segment = self._segments[-1]
            if self._file is None:
                try:
                    self._file = self._disk.append(segment.path, segment.size)
                except OSError as error:
                    raise self._fail("opening", segment.path, error) from error
            return segment, self._file
        return self._begin_segment()

    def _begin_segment(self) -> tuple[_Segment, WritableFile]:
        first_index = self.last_index + 1
        path = self._directory / f"{first_index:016x}.wal"
        unfinished = path.with_name(path.name + ".tmp")
        summary = self._summarize()
        data = encode_header(self._identity.header(MAGIC, first_index))
        data += encode_records(first_index, ((SUMMARY, summary),))
        try:
            file = self._disk.create(unfinished)
            try:
                file.write(data)
                file.sync()
                self._disk.rename(unfinished, path)
                self._disk.sync_directory(self._directory)
            except OSError:
                file.close()
                raise
        except OSError as error:
            if error.errno in NO_SPACE_ERRNOS:
                raise DiskFull(_disk_full_message(path, error)) from error
            raise self._fail("creating", path, error) from error
        self.close()
        self._file = file
        self._segments.append(_Segment(path, first_index, summary, len(data), len(data)))
        self.last_index = first_index
        return self._segments[-1], file

    def _allocate(self, segment: _Segment, file: WritableFile, size: int) -> None:
        """Preallocates space if possible. A lack of space is ignored here: the write itself then fails."""
        needed_size = segment.size + size
        if needed_size <= segment.allocated:
            return
        try:
            file.allocate(needed_size + ALLOCATE_BYTES)
            segment.allocated = needed_size + ALLOCATE_BYTES
        except OSError as error:
            if error.errno not in NO_SPACE_ERRNOS and error.errno not in _CANNOT_ALLOCATE:
                raise self._fail("allocating space", segment.path, error) from error

    def _undo_write(self, segment: _Segment, file: WritableFile, error: OSError) -> None:
        """Undoes a write that failed for lack of space. Raises DiskFailed for any other `error`."""
        if error.errno not in NO_SPACE_ERRNOS:
            raise self._fail("write", segment.path, error) from error
        try:
            file.truncate(segment.size)
        except OSError as truncate_error:
            raise self._fail("truncating", segment.path, truncate_error) from truncate_error
        segment.allocated = segment.size

    def _fail(self, operation: str, path: Path, error: OSError) -> DiskFailed:
        """Marks the log as permanently failed, and returns the error to raise."""
        self._failure = (
            f"{path}: {operation} failed ({error.strerror or error}): the disk or its file system has a "
            "fault. Check it, then start again"
        )
        return DiskFailed(self._failure)

    # Removing old segments.

    def drop(self, count: int) -> None:
        """Removes the first `count` segments, oldest first; never the last one. Raises: DiskFailed."""
        for _ in range(min(count, len(self._segments) - 1)):
            segment = self._segments[0]
            try:
                self._disk.remove(segment.path)
                # Sync after each removal. Otherwise a crash could undo only an earlier one, and leave a gap.
                self._disk.sync_directory(self._directory)
            except OSError as error:
                raise self._fail("removing", segment.path, error) from error
            del self._segments[0]

    def close(self) -> None:
        """Frees allocated space that is unused, and closes the file."""
        if self._file is None:
            return
        segment = self._segments[-1]
        if segment.allocated > segment.size and self._failure is None:
            try:
                self._file.truncate(segment.size)
                segment.allocated = segment.size
            except OSError as error:
                log.warning("cannot free unused space in the log", file=segment.path, error=error)
        self._file.close()
        self._file = None


def _is_segment(name: str) -> bool:
    # 16 hexadecimal digits and the suffix.
    return name.endswith(".wal") and len(name) == 20


def _disk_full_message(path: Path, error: OSError) -> str:
    return f"no space left for {path} ({error.strerror})"
