"""The data directory of a member: opens or makes it, and installs snapshots.

    lock  identity.json  wal/<first record>.wal …  snapshots/<index>.snapshot …

The identity is written last: without it the directory is made again. The machine is restored from the newest
snapshot, which also has the applied index. Later entries are in the journal, and are applied once Raft says
that they are committed.

A snapshot file has a header (the SnapshotMark) and the machine's chunks. Another member is sent the chunks,
each with the mark.

All functions block: call them on an I/O thread.
"""

from collections.abc import Generator, Iterator
from dataclasses import field
from pathlib import Path
from typing import Self

from google.protobuf.message import DecodeError

from orchestra.base.records import dataclass
from orchestra.store.mvcc.keyindex import KeyIndex
from orchestra.store.mvcc.machine import Machine
from orchestra.store.mvcc.model import KeyValue
from orchestra.store.mvcc.snapshot import restore
from orchestra.store.persistence.disk import Disk, Lock, replace_file
from orchestra.store.persistence.errors import (
    Damaged,
    DirectoryInUse,
    DiskFailed,
    DiskFull,
    StorageError,
    WrongIdentity,
)
from orchestra.store.persistence.identity import NAME, Identity, load_identity, save_identity
from orchestra.store.persistence.snapshots import Snapshots, SnapshotWriter
from orchestra.store.raft.encoding import decode_mark, encode_mark
from orchestra.store.raft.model import Entry, HardState, SnapshotMark
from orchestra.store.replication.storage.bootstrap import Bootstrap, single_member
from orchestra.store.replication.storage.journal import Journal, decode_header, encode_header

WAL = "wal"
SNAPSHOTS = "snapshots"
# Marker files, there while a new directory is made, or restored from a backup.
BEGINNING = "beginning"
RESTORING = "restoring"

_REMEDY = "Restore the data directory from a backup, or move it away to start this member empty."


@dataclass(slots=True)
class DataDirectory:
    """An open data directory.

    mark: of the newest snapshot, from which the machine was restored. entries: the later ones.
    hard_state.commit is at least mark.index. log_bytes: the size of the entries. snapshot_bytes: 0 without a
    snapshot.
    """

    path: Path
    identity: Identity
    journal: Journal
    snapshots: Snapshots
    machine: Machine
    mark: SnapshotMark
    hard_state: HardState
    entries: list[Entry]
    snapshot_bytes: int
    log_bytes: int
    _lock: Lock = field(repr=False)

    @classmethod
    def open(
        cls, disk: Disk, path: Path, name: str, segment_bytes: int, bootstrap: Bootstrap | None = None
    ) -> Self:
        """Opens a data directory, or makes one. bootstrap: for a new one; None for a cluster of one member.

        Raises: StorageError if it is in use, another member's, damaged or not readable.
        """
        try:
            disk.make_directory(path)
            lock = disk.lock(path / "lock")
            if lock is None:
                holder = disk.read(path / "lock").decode(errors="replace").strip()
                raise DirectoryInUse(
                    f"{path}: in use by process {holder}; stop that master, or choose another data directory"
                )
            try:
                identity = _identity(disk, path, name, segment_bytes, bootstrap)
                return cls._opened(disk, path, identity, segment_bytes, lock)
            except BaseException:
                lock.release()
                raise
        except OSError as error:
            raise DiskFailed(
                f"{error.filename or path}: cannot be used as data directory ({error.strerror or error})"
            ) from error

    @classmethod
    def _opened(cls, disk: Disk, path: Path, identity: Identity, segment_bytes: int, lock: Lock) -> Self:
        snapshots = Snapshots(disk, path / SNAPSHOTS, identity)
        snapshots.open()
        mark, machine = _restored(path, identity, snapshots)
        journal = Journal(disk, path / WAL, identity, segment_bytes=segment_bytes)
        entries = journal.open(mark)
        newest = max(snapshots.indices(), default=0)
        if journal.last_index < newest:
            raise Damaged(
                snapshots.path(newest),
                0,
                f"it cannot be used, and the log ends at entry {journal.last_index}, before {newest}",
                f"Later entries would be lost. {_REMEDY}",
            )
        return cls(
            path=path,
            identity=identity,
            journal=journal,
            snapshots=snapshots,
            machine=machine,
            mark=mark,
            hard_state=journal.hard_state,
            entries=entries,
            snapshot_bytes=snapshots.size(mark.index) if mark.index in snapshots.indices() else 0,
            log_bytes=sum(len(entry.data) for entry in entries),
            _lock=lock,
        )

    def begin_snapshot(self, mark: SnapshotMark) -> SnapshotWriter:
        """Starts a snapshot file. Write the machine's chunks next, own ones or the leader's.

        Raises: DiskFull, DiskFailed.
        """
        writer = self.snapshots.begin(mark.index)
        try:
            writer.write(encode_header(mark))
        except StorageError:
            writer.abort()
            raise
        return writer

    def keep(self, writer: SnapshotWriter, mark: SnapshotMark) -> int | None:
        """Commits a snapshot of this member, and removes older snapshots and log files.

        Returns the number of removed log files; None if a newer snapshot from the leader is there.
        Raises: DiskFull, DiskFailed.
        """
        if mark.index <= self.mark.index:
            writer.abort()
            return None
        size = _committed(writer)
        self.mark = mark
        self.snapshot_bytes = size
        return self.journal.drop_through(self.snapshots.prune())

    def snapshot_chunks(self, index: int) -> Generator[bytes]:
        """The machine's chunks in the snapshot at an index. Close the generator if you do not exhaust it.

        Bound: one chunk in memory. Raises: Damaged, DiskFailed while reading.
        """
        chunks = self.snapshots.chunks(index)
        try:
            next(chunks, None)
            yield from chunks
        finally:
            chunks.close()

    def install(
        self,
        writer: SnapshotWriter,
        mark: SnapshotMark,
        hard_state: HardState | None,
        known: KeyIndex[KeyValue] | None = None,
    ) -> Machine:
        """Replaces state and log with a complete snapshot from the leader; returns the new machine.

        Syncs the file, reads it back, renames it, and records it in the journal, in this order, so that a
        crash leaves either the old state or the new one. Raises: Damaged, DiskFull: state and log are
        unchanged, and the snapshot may be sent again; DiskFailed.
        known: the old machine's keys, which the new one shares where it can, so that memory does not double.
        """
        try:
            writer.seal()
            found, machine = read_machine(writer.chunks(), self.snapshots.path(mark.index), known=known)
            if found != mark:
                raise Damaged(
                    self.snapshots.path(mark.index), 0, "it is of another index", "Have it sent again."
                )
        except StorageError:
            writer.abort()
            raise
        size = _committed(writer)
        try:
            self.journal.installed(mark, hard_state)
        except DiskFull:
            self.snapshots.discard(mark.index)
            raise
        self.mark = mark
        self.snapshot_bytes = size
        self.journal.drop_through(self.snapshots.prune())
        self.machine = machine
        return machine

    def close(self) -> None:
        """Closes the log and releases the lock."""
        self.journal.close()
        self._lock.release()


def _committed(writer: SnapshotWriter) -> int:
    try:
        return writer.commit()
    except StorageError:
        writer.abort()
        raise


def _identity(disk: Disk, path: Path, name: str, segment_bytes: int, bootstrap: Bootstrap | None) -> Identity:
    identity = load_identity(disk, path)
    if identity is None:
        identity = _begun(disk, path, segment_bytes, bootstrap or single_member(name))
    for left in {BEGINNING, RESTORING} & set(disk.names(path)):
        disk.remove(path / left)
    if identity.name != name:
        raise WrongIdentity(
            f"{path}: the data directory of member {identity.name!r}, not of {name!r}; "
            "start it with that --name, or choose another data directory"
        )
    return identity


def _begun(disk: Disk, path: Path, segment_bytes: int, bootstrap: Bootstrap) -> Identity:
    """Makes the data directory of a new member."""
    names = disk.names(path)
    if RESTORING in names:
        raise StorageError(f"{path}: restoring a backup into it did not finish; remove it and restore again")
    for part in (WAL, SNAPSHOTS):
        if BEGINNING not in names and part in names and disk.names(path / part):
            raise Damaged(
                path / NAME,
                0,
                f"the file is missing, but there is a {part} directory with files in it",
                "Put it back from a backup, or move the data directory away to start this member empty.",
            )
    replace_file(disk, path / BEGINNING, b"")
    mark = SnapshotMark(0, 0, bootstrap.configuration)
    identity = identity_of(bootstrap, mark)
    journal = Journal(disk, path / WAL, identity, segment_bytes=segment_bytes)
    journal.create(mark)
    journal.close()
    save_identity(disk, path, identity)
    return identity


def identity_of(bootstrap: Bootstrap, mark: SnapshotMark) -> Identity:
    """The identity of a new member. mark: after which its log begins."""
    return Identity(bootstrap.cluster_id, f"{bootstrap.member_id:016x}", bootstrap.name, encode_mark(mark))


def _restored(path: Path, identity: Identity, snapshots: Snapshots) -> tuple[SnapshotMark, Machine]:
    """The machine of the newest good snapshot; without any, the one that the member began with."""
    loaded = snapshots.load(lambda chunks: read_machine(chunks, path / SNAPSHOTS))
    if loaded is not None:
        index, (mark, machine) = loaded
        if mark.index != index:
            raise StorageError(f"{snapshots.path(index)}: it is the snapshot at {mark.index}; rename it back")
        return mark, machine
    try:
        beginning = decode_mark(identity.beginning)
    except DecodeError as error:
        raise Damaged(path / NAME, 0, f"not an identity ({error})", "Put it back from a backup.") from error
    if beginning.index:
        raise Damaged(
            snapshots.path(beginning.index), 0, "the member began with it, and no other can be used", _REMEDY
        )
    return beginning, Machine()


def read_machine(
    chunks: Iterator[bytes], place: Path, remedy: str = _REMEDY, known: KeyIndex[KeyValue] | None = None
) -> tuple[SnapshotMark, Machine]:
    """The content of a snapshot file. Raises: Damaged."""
    try:
        mark = decode_header(next(chunks, b""))
        machine = restore(chunks, known)
    except (ValueError, DecodeError) as error:
        raise Damaged(place, 0, f"it has no readable store ({error})", remedy) from error
    if machine.applied_index != mark.index:
        raise Damaged(
            place, 0, f"its header says entry {mark.index}, and its content {machine.applied_index}", remedy
        )
    return mark, machine
