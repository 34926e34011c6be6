"""The files of Raft snapshots, which save the store's contents so that older log segments can be removed.

    file header, CHUNK record, CHUNK record, …, END record

A record's `index` is its position in the file, counted from 1. Every other index in this module is that of an
entry in the Raft log. The chunks hold the store's contents, which this module does not parse. The END record
contains a BLAKE2b digest of everything before it. A backup file of the cluster begins with a snapshot in the
same format.

A snapshot's file name is the index of the last log entry that it includes, in hexadecimal. The file is
written under a temporary name, and renamed once it is durable. The two newest snapshots are kept, so that the
older one can be used if the newer one is damaged.
"""

import re
from collections import Counter
from collections.abc import Callable, Generator, Iterator
from hashlib import blake2b
from pathlib import Path
from typing import TypeVar

from orchestra.base.log import get_logger
from orchestra.store.persistence.disk import NO_SPACE_ERRNOS, Disk
from orchestra.store.persistence.errors import Damaged, DiskFailed, DiskFull, StorageError
from orchestra.store.persistence.identity import MemberIdentity
from orchestra.store.persistence.records import (
    HEAD_BYTES,
    HEADER_BYTES,
    FileHeader,
    RecordReader,
    bytes_after_head,
    decode_header,
    encode_header,
    encode_records,
)

MAGIC = b"ORCHSNP\n"
_FILE_NAME = re.compile(r"[0-9a-f]{16}\.snapshot")
KEPT_SNAPSHOTS = 2
# The types of records.
CHUNK = 1
END = 2
DIGEST_BYTES = 32
# A snapshot file is synced each time this many bytes have been written, because one large sync at the end
# would delay the syncs of the Raft log.
_SYNC_BYTES = 4 * 1024 * 1024
# The limit on zero bytes after the END record. A backup is padded to whole pages when `etcdctl snapshot save`
# fetches it.
_PADDING_BYTES_MAX = 4096
# The advice at the end of the message of a Damaged error.
_REMEDY = "Remove the file to start from the previous snapshot, if the log still reaches back that far."

T = TypeVar("T")

log = get_logger("storage.snapshots")


class SnapshotEncoder:
    """Encodes a snapshot file in parts: `begin`, `chunk` for each chunk, `end`."""

    def __init__(self, identity: MemberIdentity, index: int) -> None:
        self._header = encode_header(identity.header(MAGIC, index))
        self._digest = blake2b(digest_size=DIGEST_BYTES)
        self._record_count = 0

    def begin(self) -> bytes:
        """The file's header."""
        self._digest.update(self._header)
        return self._header

    def chunk(self, chunk: bytes) -> bytes:
        """A chunk, as a record."""
        return self._encode_record(CHUNK, chunk)

    def end(self) -> bytes:
        """The end record, with the digest."""
        return self._encode_record(END, self._digest.digest())

    def _encode_record(self, type_: int, payload: bytes) -> bytes:
        self._record_count += 1
        data = encode_records(self._record_count, ((type_, payload),))
        self._digest.update(data)
        return data


class SnapshotWriter:
    """Writes a snapshot file. Call `commit` or `abort` at the end."""

    def __init__(self, disk: Disk, directory: Path, identity: MemberIdentity, index: int) -> None:
        self.index = index
        self._disk = disk
        self._identity = identity
        self._path = directory / f"{index:016x}.snapshot"
        self._unfinished = self._path.with_name(self._path.name + ".tmp")
        self._encoder = SnapshotEncoder(identity, index)
        self._written = 0
        self._unsynced = 0
        self._sealed = False
        self._closed = False
        try:
            self._file = disk.create(self._unfinished)
        except OSError as error:
            raise disk_failure(self._path, error) from error
        try:
            self._write(self._encoder.begin())
        except StorageError:
            self.abort()
            raise

    def write(self, chunk: bytes) -> None:
        """Adds a chunk. Raises: DiskFull, DiskFailed."""
        self._write(self._encoder.chunk(chunk))

    def _write(self, data: bytes) -> None:
        try:
            self._file.write(data)
            self._written += len(data)
            self._unsynced += len(data)
            if self._unsynced >= _SYNC_BYTES:
                self._file.sync()
                self._unsynced = 0
        except OSError as error:
            raise disk_failure(self._path, error) from error

    def seal(self) -> None:
        """Completes and syncs the file under its temporary name. Raises: DiskFull, DiskFailed."""
        if self._sealed:
            return
        self._write(self._encoder.end())
        try:
            self._file.sync()
        except OSError as error:
            raise disk_failure(self._path, error) from error
        self._sealed = True

    def chunks(self) -> Iterator[bytes]:
        """Reads the file back after `seal`. Raises: Damaged."""
        return read_chunks(self._disk, self._unfinished, self._identity)

    def commit(self) -> int:
        """Durably gives the file its final name, and returns its size. Raises: DiskFull, DiskFailed."""
        self.seal()
        try:
            self._close()
            self._disk.rename(self._unfinished, self._path)
            self._disk.sync_directory(self._path.parent)
        except OSError as error:
            raise disk_failure(self._path, error) from error
        return self._written

    def _close(self) -> None:
        if not self._closed:
            self._closed = True
            self._file.close()

    def abort(self) -> None:
        """Removes the unfinished file."""
        try:
            self._close()
            self._disk.remove(self._unfinished)
        except OSError as error:
            log.warning("cannot remove an unfinished snapshot", file=self._unfinished, error=error)


class Snapshots:
    """The snapshots of a data directory."""

    def __init__(self, disk: Disk, directory: Path, identity: MemberIdentity) -> None:
        self._disk = disk
        self._directory = directory
        self._identity = identity
        # A snapshot's index -> the number of its current readers. `prune` keeps a snapshot that has any.
        self._readers: Counter[int] = Counter()

    def open(self) -> None:
        """Creates the directory; removes unfinished files from it."""
        self._disk.make_directory(self._directory)
        for name in self._disk.names(self._directory):
            if name.endswith(".tmp"):
                self._disk.remove(self._directory / name)

    def indices(self) -> list[int]:
        """The indices of all snapshots, ascending."""
        names = self._disk.names(self._directory)
        return [int(name.removesuffix(".snapshot"), 16) for name in names if _FILE_NAME.fullmatch(name)]

    def size(self, index: int) -> int:
        """The size of a snapshot in bytes."""
        return self._disk.size(self.path(index))

    def path(self, index: int) -> Path:
        return self._directory / f"{index:016x}.snapshot"

    def load(self, restore: Callable[[Iterator[bytes]], T]) -> tuple[int, T] | None:
        """Calls `restore` with the chunks of the newest undamaged snapshot.

        Returns the snapshot's index and the result of `restore`, or None if there is no such snapshot.

        Raises: WrongIdentity.
        """
        for index in reversed(self.indices()):
            try:
                return index, restore(self.chunks(index))
            except Damaged as error:
                log.warning("a snapshot is damaged, using the one before it", error=error)
        return None

    def chunks(self, index: int) -> Generator[bytes]:
        """Yields the chunks of a snapshot, which is not pruned until the iterator ends or is closed.

        Only one chunk is in memory at a time. Raises: Damaged, WrongIdentity, DiskFailed.
        """
        self._readers[index] += 1
        try:
            yield from read_chunks(self._disk, self.path(index), self._identity)
        finally:
            self._readers[index] -= 1

    def begin(self, index: int) -> SnapshotWriter:
        """Starts writing a snapshot. Raises: DiskFull, DiskFailed."""
        return SnapshotWriter(self._disk, self._directory, self._identity, index)

    def discard(self, index: int) -> None:
        """Removes a snapshot. Raises: DiskFailed."""
        try:
            self._disk.remove(self.path(index))
            self._disk.sync_directory(self._directory)
        except OSError as error:
            raise disk_failure(self._directory, error) from error

    def prune(self) -> int:
        """Removes all but the newest KEPT_SNAPSHOTS snapshots and those being read.

        Returns the index of the second newest snapshot, or 0 if there are fewer than two. The caller may drop
        the log up to that index. The later entries are needed in case the newest snapshot is damaged.
        Raises: DiskFailed.
        """
        indices = self.indices()
        removable = [index for index in indices[:-KEPT_SNAPSHOTS] if not self._readers[index]]
        try:
            for index in removable:
                self._disk.remove(self.path(index))
            if removable:
                self._disk.sync_directory(self._directory)
        except OSError as error:
            raise disk_failure(self._directory, error) from error
        return indices[-KEPT_SNAPSHOTS] if len(indices) >= KEPT_SNAPSHOTS else 0


def read_header(disk: Disk, path: Path, remedy: str = _REMEDY) -> FileHeader:
    """Reads the header of any member's snapshot file. Raises: Damaged (with `remedy`), DiskFailed."""
    header = decode_header(_read(disk, path, 0, HEADER_BYTES))
    if header is None:
        raise Damaged(path, 0, "the checksum of the file's header does not match", remedy)
    return header


def read_chunks(
    disk: Disk, path: Path, identity: MemberIdentity | None, remedy: str = _REMEDY, end: int | None = None
) -> Iterator[bytes]:
    """Yields the chunks of a snapshot file, one at a time, and checks the digest after the last one.

    identity: the member that the file must belong to, or None to accept any.
    end: for a backup file, which has more data after the snapshot: the offset at which the snapshot and its
        padding end. With None, the file must end right after the END record.

    Raises: Damaged, WrongIdentity, DiskFailed.
    """
    header = read_header(disk, path, remedy)
    if identity is not None:
        identity.check(path, header, MAGIC)
    digest = blake2b(encode_header(header), digest_size=DIGEST_BYTES)
    offset = HEADER_BYTES
    expected_index = 1
    while True:
        head = _read(disk, path, offset, HEAD_BYTES)
        length = bytes_after_head(head)
        if length is None:
            raise Damaged(path, offset, "the checksum of a chunk's head does not match", remedy)
        data = head + _read(disk, path, offset + HEAD_BYTES, length)
        reader = RecordReader(data, offset=0, first_index=expected_index)
        record = next(reader, None)
        if record is None or record.index != expected_index:
            problem = reader.fault.problem if reader.fault else "a chunk is missing"
            raise Damaged(path, offset, problem, remedy)
        if record.type == END:
            if record.payload != digest.digest():
                raise Damaged(path, offset, "the checksum of the whole file does not match", remedy)
            offset += len(data)
            trailing_bytes = (disk.size(path) if end is None else end) - offset
            may_be_padding = end is not None and 0 < trailing_bytes <= _PADDING_BYTES_MAX
            if trailing_bytes and (not may_be_padding or any(_read(disk, path, offset, trailing_bytes))):
                raise Damaged(path, offset, "something follows the end", remedy)
            return
        yield record.payload
        digest.update(data)
        offset += len(data)
        expected_index += 1


def _read(disk: Disk, path: Path, offset: int, length: int) -> bytes:
    try:
        return disk.read(path, offset, length)
    except OSError as error:
        raise DiskFailed(f"{path}: cannot be read ({error.strerror or error})") from error


def disk_failure(path: Path, error: OSError) -> DiskFull | DiskFailed:
    """The StorageError for an OSError while writing a file."""
    if error.errno in NO_SPACE_ERRNOS:
        return DiskFull(f"no space left for {path} ({error.strerror})")
    return DiskFailed(f"{path}: writing failed ({error.strerror or error}): check the disk, then start again")
