"""Backups: writes and checks the file of `orchestra snapshot save`, and restores Raft members from it.

A backup begins with the "store", in the format of the Raft snapshots in a data directory: a file header, a
`SnapshotMetadata`, the key-value state machine in chunks, and a digest. A data archive may follow the store
(see `orchestra.store.persistence.backup_archive`).

A restore brings back the keys, their earlier revisions, and the leases. The restored members form a new
cluster. All of them must be restored from the same file, so that they start with the same state.

A file that `etcdctl snapshot save` fetched from Orchestra is accepted too. It has the same bytes, padded to
a multiple of 512 bytes, and followed by their SHA-256.

Except for `backup_parts`, this module does blocking file I/O.
"""

from collections.abc import Collection, Iterable, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from hashlib import blake2b, sha256
from itertools import islice
from pathlib import Path

from orchestra.base.log import get_logger
from orchestra.store.mvcc.commands import encode
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.mvcc.model import DeleteRange, Txn
from orchestra.store.mvcc.snapshot import snapshot
from orchestra.store.persistence.backup_archive import DataArchive, DataArchiveWriter, snapshot_length
from orchestra.store.persistence.disk import Disk, SystemDisk, replace_file
from orchestra.store.persistence.errors import DiskFailed, StorageError, WrongIdentity
from orchestra.store.persistence.identity import WAL, MemberIdentity, check_format, save_identity
from orchestra.store.persistence.records import FileHeader
from orchestra.store.persistence.snapshots import (
    MAGIC,
    SnapshotEncoder,
    Snapshots,
    disk_failure,
    read_chunks,
    read_header,
)
from orchestra.store.raft.model import SnapshotMetadata
from orchestra.store.replication.storage.bootstrap import Bootstrap, single_member
from orchestra.store.replication.storage.datadir import RESTORING, SNAPSHOTS, identity_of, read_machine
from orchestra.store.replication.storage.journal import Journal, encode_snapshot_header

# The advice at the end of an error message about a damaged backup.
_REMEDY = "Save another one, or use an older one."
# A backup fetched with etcdctl is padded with zeros to a multiple of this size, and ends with its SHA-256.
_PAGE_BYTES = 512
_SHA256_BYTES = 32
_READ_BYTES = 1024 * 1024

log = get_logger("cluster.backup")


@dataclass(frozen=True, slots=True)
class BackupInfo:
    """A summary of a backup."""

    # The store's revision, and its number of keys.
    revision: int
    keys: int
    # The size of the file.
    bytes: int
    # The index and term of the last log entry that the backup includes.
    index: int
    term: int
    # A digest of the store's contents, without the membership. Backups of equal stores have equal hashes.
    hash: str
    # The ids of the member that saved the backup, and of its cluster. In the result of `restore_backup`, they
    # are those of the restored member instead.
    cluster_id: str
    member_id: str


def backup_parts(
    identity: MemberIdentity, metadata: SnapshotMetadata, chunks: Iterable[bytes]
) -> Iterator[bytes]:
    """Yields the bytes of a backup. `chunks` is the encoded state machine as of `metadata.index`."""
    encoder = SnapshotEncoder(identity, metadata.index)
    yield encoder.begin() + encoder.chunk(encode_snapshot_header(metadata))
    for chunk in chunks:
        yield encoder.chunk(chunk)
    yield encoder.end()


class BackupWriter:
    """Writes a backup under a temporary name. End with `commit` or `abort`."""

    def __init__(self, path: Path, disk: Disk | None = None) -> None:
        self._disk = disk or SystemDisk()
        self._path = path
        self._partial = path.with_name(path.name + ".part")
        self._closed = False
        # The caller may write images and volumes to this, after the whole store is written.
        self.data_archive = DataArchiveWriter(self._partial)
        try:
            self._file = self._disk.create(self._partial)
        except PermissionError as error:
            raise DiskFailed(f"{path}: cannot be written there ({error.strerror})") from error
        except OSError as error:
            raise disk_failure(path, error) from error

    def write(self, part: bytes) -> None:
        """Appends bytes. Raises: DiskFull, DiskFailed."""
        try:
            self._file.write(part)
        except OSError as error:
            raise disk_failure(self._path, error) from error

    def commit(self) -> BackupInfo:
        """Checks the file, renames it to its final name, and returns its summary.

        Raises: Damaged, WrongIdentity if it is not a backup; DiskFull, DiskFailed.
        """
        try:
            self._file.sync()
            self.data_archive.close()
            info = check_backup(self._partial, self._disk)
            self._close()
            self._disk.rename(self._partial, self._path)
            self._disk.sync_directory(self._path.parent)
        except OSError as error:
            raise disk_failure(self._path, error) from error
        return info

    def _close(self) -> None:
        if not self._closed:
            self._closed = True
            self._file.close()

    def abort(self) -> None:
        """Removes the temporary file."""
        try:
            self._close()
            # Windows cannot remove an open file. Closing fails on a full disk, but the file must still go.
            with suppress(StorageError):
                self.data_archive.close()
            self._disk.remove(self._partial)
        except OSError as error:
            log.warning("could not remove an unfinished backup", file=self._partial, error=error)


def write_backup(
    parts: Iterable[bytes], path: Path, disk: Disk | None = None, items: Iterable[tuple[str, bytes, str]] = ()
) -> BackupInfo:
    """Writes a backup to a file atomically.

    `parts` is the result of `backup_parts`. `items` are the files for the data archive, as (name, data,
    error). The error says why the caller could not read that image or volume, or is "". The data archive
    records it.

    Raises: Damaged, DiskFull, DiskFailed.
    """
    writer = BackupWriter(path, disk)
    try:
        for part in parts:
            writer.write(part)
        for item in items:
            writer.data_archive.write(*item)
        return writer.commit()
    except BaseException:
        writer.abort()
        raise


def check_backup(path: Path, disk: Disk | None = None) -> BackupInfo:
    """Reads a whole backup, checks it, and returns its summary. Raises: StorageError."""
    disk = disk or SystemDisk()
    info = check_store(path, disk)
    with closing(DataArchive(disk, path)) as data_archive:
        data_archive.check()
    return info


def check_store(path: Path, disk: Disk | None = None) -> BackupInfo:
    """Like `check_backup`, without the data archive."""
    disk = disk or SystemDisk()
    header = _read_file_header(disk, path)
    metadata, machine, hash_ = _read(disk, path)
    return BackupInfo(
        revision=machine.revision,
        keys=len(machine),
        bytes=disk.size(path),
        index=metadata.index,
        term=metadata.term,
        hash=hash_,
        cluster_id=header.cluster_id.hex(),
        member_id=header.member_id.hex(),
    )


def store_in_backup(file: Path) -> KvStateMachine:
    """Returns a backup's state machine, without checking the data archive. Raises: StorageError."""
    _, machine, _ = _read(SystemDisk(), file)
    return machine


def copy_without(file: Path, prefixes: Iterable[bytes], copy: Path) -> None:
    """Writes a `copy` of a backup's store, without the keys under these prefixes. Raises: StorageError."""
    metadata, machine, _ = _read(SystemDisk(), file)
    # The deletion is applied as one more log entry.
    metadata = replace(metadata, index=metadata.index + 1)
    deletions = [DeleteRange(each, prefix_end(each)) for each in prefixes]
    machine.apply(metadata.index, encode(Txn(success=deletions)))
    # The file's header needs an identity, so the copy gets the random ids of a new cluster of one member.
    identity = identity_of(single_member(name="copy"), metadata)
    write_backup(backup_parts(identity, metadata, chunks=snapshot(machine)), copy)


def begin_restore(disk: Disk, data_dir: Path, resumable: Collection[str] = ()) -> None:
    """Marks an empty directory as incomplete, so that no member starts from an interrupted restore.

    One that has the mark already may also have the entries `resumable`. Raises: StorageError.
    """
    try:
        disk.make_directory(data_dir)
        names = set(disk.names(data_dir))
        if names - ({RESTORING, *resumable} if RESTORING in names else set()):
            raise StorageError(f"{data_dir}: not empty; restore into a new directory, or move this one away")
        replace_file(disk, data_dir / RESTORING, b"")
    except OSError as error:
        raise disk_failure(data_dir, error) from error


def restore_backup(
    disk: Disk, file: Path, data_dir: Path, bootstrap: Bootstrap, resumable: Collection[str] = ()
) -> BackupInfo:
    """Creates the data directory of a new member from a backup. `bootstrap` has its ids and the new members.

    Raises: StorageError if the file is damaged, or the directory is not empty or not writable.
    """
    info = check_store(file, disk)
    # As in etcd, a new cluster's id can be derived from a "cluster token" (--initial-cluster-token).
    if bootstrap.cluster_id == info.cluster_id:
        raise WrongIdentity(
            f"{file}: is from cluster {info.cluster_id}, and a restored member needs a new one: choose "
            "another cluster token"
        )
    begin_restore(disk, data_dir, resumable)
    try:
        return _write_data_directory(disk, file, data_dir, bootstrap, info)
    except OSError as error:
        raise disk_failure(data_dir, error) from error


def _write_data_directory(
    disk: Disk, file: Path, data_dir: Path, bootstrap: Bootstrap, info: BackupInfo
) -> BackupInfo:
    """Writes the snapshot, then an empty Raft log (`Journal`), and then the file with the member's ids."""
    metadata = SnapshotMetadata(info.index, info.term, bootstrap.configuration)
    identity = identity_of(bootstrap, metadata)
    snapshots = Snapshots(disk, data_dir / SNAPSHOTS, identity)
    snapshots.open()
    writer = snapshots.begin(metadata.index)
    try:
        writer.write(encode_snapshot_header(metadata))
        chunks = read_chunks(disk, file, identity=None, remedy=_REMEDY, end=_store_end(disk, file))
        # Skips the metadata, which has the membership of the old cluster.
        next(chunks)
        for chunk in chunks:
            writer.write(chunk)
        writer.commit()
    except StorageError:
        writer.abort()
        raise
    journal = Journal(disk, data_dir / WAL, identity)
    journal.create(metadata)
    journal.close()
    save_identity(disk, data_dir, identity)
    disk.remove(data_dir / RESTORING)
    return replace(info, cluster_id=identity.cluster_id, member_id=identity.member_id)


def _read_file_header(disk: Disk, path: Path) -> FileHeader:
    try:
        is_backup = disk.read(path, 0, len(MAGIC)) == MAGIC
    except OSError as error:
        raise DiskFailed(f"{path}: cannot be read ({error.strerror or error})") from error
    if not is_backup:
        raise WrongIdentity(f"{path}: not a backup; name a file that `orchestra snapshot save` wrote")
    header = read_header(disk, path, _REMEDY)
    check_format(path, header.format)
    return header


def _store_end(disk: Disk, path: Path) -> int | None:
    """Returns the offset at which the store ends, or None if that is the end of the file.

    The data archive may follow the store, or the SHA-256 that etcdctl appends.
    """
    if (length := snapshot_length(disk, path)) is not None:
        return length
    size = disk.size(path)
    if size % _PAGE_BYTES != _SHA256_BYTES:
        return None
    digest_offset = size - _SHA256_BYTES
    if _sha256(disk, path, digest_offset) != disk.read(path, digest_offset):
        return None
    return digest_offset


def _sha256(disk: Disk, path: Path, length: int) -> bytes:
    digest = sha256()
    for offset in range(0, length, _READ_BYTES):
        digest.update(disk.read(path, offset, min(_READ_BYTES, length - offset)))
    return digest.digest()


def _read(disk: Disk, path: Path) -> tuple[SnapshotMetadata, KvStateMachine, str]:
    """Returns a backup's metadata, its state machine, and the hash of the state machine's chunks."""
    digest = blake2b(digest_size=16)

    def hashed_chunks() -> Iterator[bytes]:
        chunks = read_chunks(disk, path, identity=None, remedy=_REMEDY, end=_store_end(disk, path))
        # The first chunk, the metadata, is not hashed: a restored cluster has the same state but other
        # members.
        yield from islice(chunks, 1)
        for chunk in chunks:
            digest.update(chunk)
            yield chunk

    metadata, machine = read_machine(hashed_chunks(), path, _REMEDY)
    return metadata, machine, digest.hexdigest()
