"""The data directory of a member of the store's Raft group: opens or creates it, and stores snapshots in it.

    lock  identity.json  wal/<number of the file's first record>.wal …  snapshots/<Raft index>.snapshot …

The identity file has the cluster's id and the member's id and name. It is written last when a directory is
created. So an interrupted creation leaves no identity file, and the next start repeats the creation.

The key-value state machine is restored from the newest snapshot, which also has the applied index. Later
entries are in the "journal", Raft's log in `wal/`. They are applied once they are known to be committed.

A snapshot file has a header, which is the `SnapshotMetadata`, and the machine's data in chunks.

All functions block: call them on an I/O thread.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Self

from google.protobuf.message import DecodeError

from orchestra.base.errors import OrchestraError
from orchestra.pb import PARSE_ERRORS
from orchestra.store.mvcc.keyindex import KeyIndex
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.mvcc.model import KeyValue, Put, Txn
from orchestra.store.mvcc.snapshot import restore
from orchestra.store.mvcc.store_format import FORMAT_KEY, checked_format, format_of
from orchestra.store.persistence.disk import Disk, Lock, replace_file
from orchestra.store.persistence.errors import (
    Damaged,
    DirectoryInUse,
    DiskFailed,
    DiskFull,
    StorageError,
    WrongIdentity,
)
from orchestra.store.persistence.identity import (
    IDENTITY_FILE,
    WAL,
    MemberIdentity,
    load_identity,
    save_identity,
)
from orchestra.store.persistence.snapshots import Snapshots, SnapshotWriter
from orchestra.store.raft.encoding import decode_snapshot_metadata, encode_snapshot_metadata
from orchestra.store.raft.model import Entry, EntryKind, HardState, SnapshotMetadata
from orchestra.store.replication.entries import decode_command
from orchestra.store.replication.storage.bootstrap import Bootstrap, single_member
from orchestra.store.replication.storage.journal import (
    Journal,
    decode_snapshot_header,
    encode_snapshot_header,
)

SNAPSHOTS = "snapshots"
# The names of empty marker files. CREATING exists while a new directory is being created, and RESTORING while
# one is being restored from a backup.
CREATING = "beginning"
RESTORING = "restoring"

# The advice at the end of an error message about damaged data.
_REMEDY = "Restore the data directory from a backup, or move it away to start this member empty."


@dataclass(slots=True)
class DataDirectory:
    """An open and locked data directory."""

    path: Path
    identity: MemberIdentity
    journal: Journal
    snapshots: Snapshots
    # The machine that was restored when the directory was opened, or later from a snapshot of the leader.
    machine: KvStateMachine
    # The metadata of the newest snapshot. Without a snapshot it has index 0 and the initial members.
    snapshot_metadata: SnapshotMetadata
    # The term, vote and commit index when the directory was opened. The commit index is at least that of the
    # snapshot that was restored then.
    hard_state: HardState
    # The log entries after that snapshot, when the directory was opened.
    entries: list[Entry]
    # The size of the newest snapshot file, or 0 without one.
    snapshot_bytes: int
    # The size of the data of `entries`, when the directory was opened.
    log_bytes: int
    _lock: Lock = field(repr=False)

    @classmethod
    def open(
        cls, disk: Disk, path: Path, name: str, segment_bytes: int, bootstrap: Bootstrap | None = None
    ) -> Self:
        """Opens the data directory of member `name`, and first creates it if necessary.

        `segment_bytes` is the size of one log file. `bootstrap` has the ids and the initial members for a new
        directory; None creates a cluster of one member.
        Raises: StorageError if the directory is in use, belongs to another member, is damaged or unreadable.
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
                identity = _load_or_create_identity(disk, path, name, segment_bytes, bootstrap)
                return cls._load(disk, path, identity, segment_bytes, lock)
            except BaseException:
                lock.release()
                raise
        except OSError as error:
            raise DiskFailed(
                f"{error.filename or path}: cannot be used as data directory ({error.strerror or error})"
            ) from error

    @classmethod
    def _load(cls, disk: Disk, path: Path, identity: MemberIdentity, segment_bytes: int, lock: Lock) -> Self:
        snapshots = Snapshots(disk, path / SNAPSHOTS, identity)
        snapshots.open()
        metadata, machine = _restore_machine(path, identity, snapshots)
        journal = Journal(disk, path / WAL, identity, segment_bytes=segment_bytes)
        entries = journal.open(metadata)
        try:
            _check_logged_formats(path, entries)
        except OrchestraError:
            journal.close()
            raise
        newest = max(snapshots.indices(), default=0)
        # If the newest snapshot was damaged, the machine was restored from an older one, or is empty. That
        # loses nothing only if the log has all entries up to the damaged snapshot's index.
        if journal.last_index < newest:
            raise Damaged(
                snapshots.path(newest),
                offset=0,
                problem=f"it cannot be used, and the log ends at entry {journal.last_index}, before {newest}",
                remedy=f"Later entries would be lost. {_REMEDY}",
            )
        return cls(
            path=path,
            identity=identity,
            journal=journal,
            snapshots=snapshots,
            machine=machine,
            snapshot_metadata=metadata,
            hard_state=journal.hard_state,
            entries=entries,
            snapshot_bytes=snapshots.size(metadata.index) if metadata.index in snapshots.indices() else 0,
            log_bytes=sum(len(entry.data) for entry in entries),
            _lock=lock,
        )

    def begin_snapshot(self, metadata: SnapshotMetadata) -> SnapshotWriter:
        """Starts a snapshot file. The caller then writes the machine's chunks to it.

        Raises: DiskFull, DiskFailed.
        """
        writer = self.snapshots.begin(metadata.index)
        try:
            writer.write(encode_snapshot_header(metadata))
        except StorageError:
            writer.abort()
            raise
        return writer

    def commit_snapshot(self, writer: SnapshotWriter, metadata: SnapshotMetadata) -> int | None:
        """Commits a snapshot that this member has taken, and removes old snapshots and log files.

        Returns the number of removed log files. If a newer snapshot from the leader was installed meanwhile,
        it discards this snapshot and returns None.
        Raises: DiskFull, DiskFailed.
        """
        if metadata.index <= self.snapshot_metadata.index:
            writer.abort()
            return None
        size = _commit_or_abort(writer)
        self.snapshot_metadata = metadata
        self.snapshot_bytes = size
        # If the new snapshot turns out to be damaged, the member needs the previous one and the log after it.
        previous_snapshot_index = self.snapshots.prune()
        return self.journal.drop_through(previous_snapshot_index)

    def install(
        self,
        writer: SnapshotWriter,
        metadata: SnapshotMetadata,
        hard_state: HardState | None,
        old_keys: KeyIndex[KeyValue] | None = None,
    ) -> KvStateMachine:
        """Replaces the state and the log with a complete snapshot from the leader. Returns the new machine.

        It syncs the file, reads it back, renames it, and records it in the journal, in this order, so that a
        crash leaves either the old state or the new one. `old_keys` has the old machine's keys and values.
        The new machine reuses the Python objects of those that are unchanged, so that memory does not double.

        Raises: DiskFailed; or Damaged or DiskFull, after which the state and the log are unchanged, and the
        snapshot may be sent again.
        """
        try:
            writer.seal()
            metadata_in_file, machine = read_machine(
                writer.chunks(), self.snapshots.path(metadata.index), old_keys=old_keys
            )
            if metadata_in_file != metadata:
                raise Damaged(
                    self.snapshots.path(metadata.index),
                    offset=0,
                    problem="it is of another index",
                    remedy="Have it sent again.",
                )
        except OrchestraError:
            writer.abort()
            raise
        size = _commit_or_abort(writer)
        try:
            self.journal.record_snapshot(metadata, hard_state)
        except DiskFull:
            self.snapshots.discard(metadata.index)
            raise
        self.snapshot_metadata = metadata
        self.snapshot_bytes = size
        self.journal.drop_through(self.snapshots.prune())
        self.machine = machine
        return machine

    def close(self) -> None:
        """Closes the log and releases the lock."""
        self.journal.close()
        self._lock.release()


def _check_logged_formats(path: Path, entries: Iterable[Entry]) -> None:
    """Raises NewerFormat if an entry gives the store a format that this version cannot read."""
    for entry in entries:
        if entry.kind is EntryKind.NORMAL and FORMAT_KEY in entry.data:
            command = decode_command(entry)
            if isinstance(command, Txn):
                checked_format((op for op in command.success if isinstance(op, Put)), f"the store in {path}")


def _commit_or_abort(writer: SnapshotWriter) -> int:
    """Gives a snapshot file its final name and returns its size, or removes the file on an error."""
    try:
        return writer.commit()
    except StorageError:
        writer.abort()
        raise


def _load_or_create_identity(
    disk: Disk, path: Path, name: str, segment_bytes: int, bootstrap: Bootstrap | None
) -> MemberIdentity:
    identity = load_identity(disk, path)
    if identity is None:
        identity = _create(disk, path, segment_bytes, bootstrap or single_member(name))
    for leftover in {CREATING, RESTORING} & set(disk.names(path)):
        disk.remove(path / leftover)
    if identity.name != name:
        raise WrongIdentity(
            f"{path}: the data directory of member {identity.name!r}, not of {name!r}; "
            "start it with that --name, or choose another data directory"
        )
    return identity


def _create(disk: Disk, path: Path, segment_bytes: int, bootstrap: Bootstrap) -> MemberIdentity:
    """Creates the files of a new member, and returns its identity."""
    names = disk.names(path)
    if RESTORING in names:
        raise StorageError(f"{path}: restoring a backup into it did not finish; remove it and restore again")
    for part in (WAL, SNAPSHOTS):
        if CREATING not in names and part in names and disk.names(path / part):
            raise Damaged(
                path / IDENTITY_FILE,
                offset=0,
                problem=f"the file is missing, but there is a {part} directory with files in it",
                remedy="Put it back from a backup, or move the data directory away "
                "to start this member empty.",
            )
    replace_file(disk, path / CREATING, b"")
    metadata = SnapshotMetadata(index=0, term=0, configuration=bootstrap.configuration)
    identity = identity_of(bootstrap, metadata)
    journal = Journal(disk, path / WAL, identity, segment_bytes=segment_bytes)
    journal.create(metadata)
    journal.close()
    save_identity(disk, path, identity)
    return identity


def identity_of(bootstrap: Bootstrap, metadata: SnapshotMetadata) -> MemberIdentity:
    """Returns the identity of a new member whose log begins after `metadata.index`."""
    return MemberIdentity(
        bootstrap.cluster_id,
        f"{bootstrap.member_id:016x}",
        bootstrap.name,
        beginning=encode_snapshot_metadata(metadata),
    )


def _restore_machine(
    path: Path, identity: MemberIdentity, snapshots: Snapshots
) -> tuple[SnapshotMetadata, KvStateMachine]:
    """Restores the machine from the newest usable snapshot. Without any snapshot, the machine is empty."""
    loaded = snapshots.load(lambda chunks: read_machine(chunks, path / SNAPSHOTS))
    if loaded is not None:
        index, (metadata, machine) = loaded
        if metadata.index != index:
            raise StorageError(
                f"{snapshots.path(index)}: it is the snapshot at {metadata.index}; rename it back"
            )
        return metadata, machine
    try:
        # `identity.beginning` is the metadata with which this directory was created.
        initial_metadata = decode_snapshot_metadata(identity.beginning)
    except PARSE_ERRORS as error:
        raise Damaged(
            path / IDENTITY_FILE,
            offset=0,
            problem=f"not an identity ({error})",
            remedy="Put it back from a backup.",
        ) from error
    if initial_metadata.index:
        # An index above 0 means that the directory was restored from a backup. The backup's data is in
        # snapshots and not in the log, so the member cannot start without a snapshot.
        raise Damaged(
            snapshots.path(initial_metadata.index),
            offset=0,
            problem="the member began with it, and no other can be used",
            remedy=_REMEDY,
        )
    return initial_metadata, KvStateMachine()


def read_machine(
    chunks: Iterator[bytes], path: Path, remedy: str = _REMEDY, old_keys: KeyIndex[KeyValue] | None = None
) -> tuple[SnapshotMetadata, KvStateMachine]:
    """Decodes the chunks of a snapshot file into its metadata and its machine.

    Raises: Damaged, with `path` and the advice `remedy` in the message; NewerFormat.
    """
    try:
        metadata = decode_snapshot_header(next(chunks, b""))
        machine = restore(chunks, old_keys)
    except (ValueError, DecodeError) as error:
        raise Damaged(path, offset=0, problem=f"it has no readable store ({error})", remedy=remedy) from error
    if machine.applied_index != metadata.index:
        problem = f"its header says entry {metadata.index}, and its content {machine.applied_index}"
        raise Damaged(path, offset=0, problem=problem, remedy=remedy)
    format_of(machine, f"the store in {path}")
    return metadata, machine
