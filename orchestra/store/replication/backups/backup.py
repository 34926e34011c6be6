"""Backups: writes and checks the file of `orchestra snapshot save`, and restores members from it.

The format is that of snapshots in a data directory: a header, the SnapshotMark, the chunks of the machine,
and a digest. Restored members form a new cluster with a new membership, and keep keys, revisions, history and
leases. All of them are restored from the same file, so that their logs begin after the same entry.

Images and volumes may follow the store, as orchestra.store.persistence.backup_archive describes.

Files of `etcdctl snapshot save` are accepted too: the same bytes, padded to whole pages, and their SHA-256.

All functions but `backup_parts` block.
"""

from collections.abc import Iterable, Iterator
from contextlib import closing, suppress
from dataclasses import replace
from hashlib import blake2b, sha256
from itertools import islice
from pathlib import Path

from orchestra.base.log import get_logger
from orchestra.base.records import dataclass
from orchestra.store.mvcc.commands import encode
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.machine import Machine
from orchestra.store.mvcc.model import DeleteRange, Txn
from orchestra.store.mvcc.snapshot import snapshot
from orchestra.store.persistence.backup_archive import Annex, AnnexWriter, store_bytes
from orchestra.store.persistence.disk import Disk, SystemDisk, replace_file
from orchestra.store.persistence.errors import DiskFailed, StorageError, WrongIdentity
from orchestra.store.persistence.identity import Identity, check_format, save_identity
from orchestra.store.persistence.records import FileHeader
from orchestra.store.persistence.snapshots import (
    MAGIC,
    SnapshotEncoder,
    Snapshots,
    disk_failure,
    read_chunks,
    read_header,
)
from orchestra.store.raft.model import SnapshotMark
from orchestra.store.replication.storage.bootstrap import Bootstrap, single_member
from orchestra.store.replication.storage.datadir import RESTORING, SNAPSHOTS, WAL, identity_of, read_machine
from orchestra.store.replication.storage.journal import Journal, encode_header

_REMEDY = "Save another one, or use an older one."
# `etcdctl snapshot save` pads a backup with zeros to whole pages, and appends the SHA-256.
_PAGE_BYTES = 512
_SHA256_BYTES = 32
_READ_BYTES = 1024 * 1024

log = get_logger("cluster.backup")


@dataclass(frozen=True, slots=True)
class BackupInfo:
    """The content of a backup. bytes: the file's size. hash: equal for equal content of the store.

    cluster_id, member_id: of the member that saved it.
    """

    revision: int
    keys: int
    bytes: int
    index: int
    term: int
    hash: str
    cluster_id: str
    member_id: str


def backup_parts(identity: Identity, mark: SnapshotMark, chunks: Iterable[bytes]) -> Iterator[bytes]:
    """The bytes of a backup. chunks: of the machine at `mark`, see orchestra.store.mvcc.snapshot."""
    encoder = SnapshotEncoder(identity, mark.index)
    yield encoder.begin() + encoder.chunk(encode_header(mark))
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
        # Takes images and volumes, once the whole store is written.
        self.annex = AnnexWriter(self._partial)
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
        """Checks the file and gives it its name.

        Raises: Damaged, WrongIdentity if it is not a backup; DiskFull, DiskFailed.
        """
        try:
            self._file.sync()
            self.annex.close()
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
        """Removes the file."""
        try:
            self._close()
            # Windows removes no open file. Closing fails on a full disk, where removing matters most.
            with suppress(StorageError):
                self.annex.close()
            self._disk.remove(self._partial)
        except OSError as error:
            log.warning("could not remove an unfinished backup", file=self._partial, error=error)


def write_backup(
    parts: Iterable[bytes], path: Path, disk: Disk | None = None, items: Iterable[tuple[str, bytes, str]] = ()
) -> BackupInfo:
    """Writes a backup to a file atomically. `items` has the arguments of each write to its annex.

    Raises: Damaged, DiskFull, DiskFailed.
    """
    writer = BackupWriter(path, disk)
    try:
        for part in parts:
            writer.write(part)
        for item in items:
            writer.annex.write(*item)
        return writer.commit()
    except BaseException:
        writer.abort()
        raise


def check_backup(path: Path, disk: Disk | None = None) -> BackupInfo:
    """Reads and checks a whole backup. Raises: StorageError."""
    disk = disk or SystemDisk()
    info = _check_store(disk, path)
    with closing(Annex(disk, path)) as annex:
        annex.check()
    return info


def _check_store(disk: Disk, path: Path) -> BackupInfo:
    header = _header(disk, path)
    mark, machine, hash_ = _read(disk, path)
    return BackupInfo(
        revision=machine.revision,
        keys=len(machine),
        bytes=disk.size(path),
        index=mark.index,
        term=mark.term,
        hash=hash_,
        cluster_id=header.cluster_id.hex(),
        member_id=header.member_id.hex(),
    )


def store_of(file: Path) -> Machine:
    """The keys and values of a backup that has been checked. Raises: StorageError."""
    return _read(SystemDisk(), file)[1]


def copy_without(file: Path, prefixes: Iterable[bytes], copy: Path) -> None:
    """Writes a backup in which the keys with these prefixes are deleted. Raises: StorageError."""
    mark, machine, _ = _read(SystemDisk(), file)
    mark = replace(mark, index=mark.index + 1)
    machine.apply(mark.index, encode(Txn((), [DeleteRange(each, prefix_end(each)) for each in prefixes])))
    write_backup(backup_parts(identity_of(single_member("copy"), mark), mark, snapshot(machine)), copy)


def restore_backup(disk: Disk, file: Path, data_dir: Path, bootstrap: Bootstrap) -> BackupInfo:
    """Makes the data directory of a new member from a backup. Its identity is written last.

    Raises: StorageError if the file is damaged, or the directory is not empty or not writable.
    """
    info = _check_store(disk, file)
    if bootstrap.cluster_id == info.cluster_id:
        raise WrongIdentity(
            f"{file}: is from cluster {info.cluster_id}, and a restored member needs a new one: choose "
            "another cluster token"
        )
    try:
        disk.make_directory(data_dir)
        if disk.names(data_dir):
            raise StorageError(f"{data_dir}: not empty; restore into a new directory, or move this one away")
        return _restored(disk, file, data_dir, bootstrap, info)
    except OSError as error:
        raise disk_failure(data_dir, error) from error


def _restored(disk: Disk, file: Path, data_dir: Path, bootstrap: Bootstrap, info: BackupInfo) -> BackupInfo:
    replace_file(disk, data_dir / RESTORING, b"")
    mark = SnapshotMark(info.index, info.term, bootstrap.configuration)
    identity = identity_of(bootstrap, mark)
    snapshots = Snapshots(disk, data_dir / SNAPSHOTS, identity)
    snapshots.open()
    writer = snapshots.begin(mark.index)
    try:
        writer.write(encode_header(mark))
        chunks = read_chunks(disk, file, None, _REMEDY, _end(disk, file))
        # Skips the mark, which has the membership of the old cluster.
        next(chunks)
        for chunk in chunks:
            writer.write(chunk)
        writer.commit()
    except StorageError:
        writer.abort()
        raise
    journal = Journal(disk, data_dir / WAL, identity)
    journal.create(mark)
    journal.close()
    save_identity(disk, data_dir, identity)
    disk.remove(data_dir / RESTORING)
    return replace(info, cluster_id=identity.cluster_id, member_id=identity.member_id)


def _header(disk: Disk, path: Path) -> FileHeader:
    try:
        is_backup = disk.read(path, 0, len(MAGIC)) == MAGIC
    except OSError as error:
        raise DiskFailed(f"{path}: cannot be read ({error.strerror or error})") from error
    if not is_backup:
        raise WrongIdentity(f"{path}: not a backup; name a file that `orchestra snapshot save` wrote")
    header = read_header(disk, path, _REMEDY)
    check_format(path, header.format)
    return header


def _end(disk: Disk, path: Path) -> int | None:
    """Where the store ends: at the annex, or at the SHA-256 that etcdctl appends. None if nothing follows."""
    if (length := store_bytes(disk, path)) is not None:
        return length
    size = disk.size(path)
    if size % _PAGE_BYTES != _SHA256_BYTES or _sha256(disk, path, size - _SHA256_BYTES) != disk.read(
        path, size - _SHA256_BYTES
    ):
        return None
    return size - _SHA256_BYTES


def _sha256(disk: Disk, path: Path, length: int) -> bytes:
    digest = sha256()
    for offset in range(0, length, _READ_BYTES):
        digest.update(disk.read(path, offset, min(_READ_BYTES, length - offset)))
    return digest.digest()


def _read(disk: Disk, path: Path) -> tuple[SnapshotMark, Machine, str]:
    digest = blake2b(digest_size=16)

    def digested() -> Iterator[bytes]:
        chunks = read_chunks(disk, path, None, _REMEDY, _end(disk, path))
        # Without the mark: a restored cluster has the same state and another membership.
        yield from islice(chunks, 1)
        for chunk in chunks:
            digest.update(chunk)
            yield chunk

    mark, machine = read_machine(digested(), path, _REMEDY)
    return mark, machine, digest.hexdigest()
