"""Makes a backup from the data directory of a stopped Raft member, for when a majority of members is lost.

This is `orchestra snapshot save --data-dir`. It restores the key-value state machine from the newest usable
snapshot, and applies all later log entries. That includes entries that this member does not know to be
committed, because the leader may have committed them and answered the client. The backup may therefore
contain writes that were never acknowledged. The directory is not changed.

If several members survive, the operator should choose the one that would win an election: by the highest term
of the last entry, then the highest index. It has every committed entry that any of them has (Raft paper
§5.4).

All functions block.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

from orchestra.store.mvcc.errors import CommandRefused
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.mvcc.snapshot import snapshot
from orchestra.store.persistence.disk import Disk
from orchestra.store.persistence.errors import Damaged, DiskFailed, StorageError
from orchestra.store.persistence.identity import IDENTITY_FILE, WAL, MemberIdentity, load_identity
from orchestra.store.persistence.overlay import OverlayDisk
from orchestra.store.persistence.wal import SEGMENT_BYTES
from orchestra.store.raft.encoding import decode_configuration
from orchestra.store.raft.model import Entry, EntryKind, SnapshotMetadata
from orchestra.store.replication.backups.backup import BackupInfo, backup_parts, write_backup
from orchestra.store.replication.entries import decode_command
from orchestra.store.replication.storage.datadir import CREATING, RESTORING, SNAPSHOTS, DataDirectory

# Takes the restored machine, and yields the files for the data archive as (file name, data, error message).
# The message is "" unless the data could not be read.
DataArchiveItems = Callable[[KvStateMachine], Iterable[tuple[str, bytes, str]]]


@dataclass(frozen=True, slots=True)
class OfflineBackup:
    """The result of `save_offline`."""

    info: BackupInfo
    # The name of the member whose data directory was read.
    name: str
    # How many of the included log entries were not known to be committed.
    uncommitted: int


def save_offline(
    data_dir: Path, file: Path, disk: Disk | None = None, items: DataArchiveItems | None = None
) -> OfflineBackup:
    """Writes a backup of `data_dir` to `file`. `disk`, if given, replaces the real file system for `file`.

    `items` provides the contents of the data archive.

    Raises: StorageError if the directory is in use, is damaged, has another format or is no data directory,
    or if the file cannot be written.
    """
    # Opening a data directory may write to it.
    overlay = OverlayDisk()
    identity = _read_identity(overlay, data_dir)
    if file.resolve().is_relative_to(data_dir.resolve()):
        raise StorageError(f"{file}: is in the data directory, which must not change; choose another place")
    directory = DataDirectory.open(overlay, data_dir, identity.name, SEGMENT_BYTES)
    try:
        metadata, machine = _apply_all(directory.snapshot_metadata, directory.machine, directory.entries)
        if not metadata.index:
            raise StorageError(
                f"{data_dir}: the log of {identity.name} is empty; save from another master's data directory"
            )
        archive = items(machine) if items else ()
        info = write_backup(backup_parts(identity, metadata, snapshot(machine)), file, disk, archive)
        last_known_commit = directory.hard_state.commit
        return OfflineBackup(info, identity.name, uncommitted=metadata.index - last_known_commit)
    finally:
        directory.close()


def _read_identity(disk: Disk, path: Path) -> MemberIdentity:
    """Reads the member's identity file. Raises: StorageError, with the likely cause, if it is missing."""
    try:
        identity = load_identity(disk, path)
        names = disk.names(path)
        non_empty = [part for part in (WAL, SNAPSHOTS) if part in names and disk.names(path / part)]
    except OSError as error:
        raise DiskFailed(
            f"{error.filename or path}: cannot be used as data directory ({error.strerror or error})"
        ) from error
    if identity is not None:
        return identity
    if RESTORING in names:
        raise StorageError(f"{path}: an unfinished restore of a backup; use that backup instead")
    if non_empty and CREATING not in names:
        raise Damaged(
            path / IDENTITY_FILE,
            offset=0,
            problem=f"the file is missing, but there is a {non_empty[0]} directory with files in it",
            remedy="Put it back from a copy of the directory, or save from another master's data directory.",
        )
    raise StorageError(
        f"{path}: not a data directory: it has no {IDENTITY_FILE}; "
        "give the one that the master was started with"
    )


def _apply_all(
    metadata: SnapshotMetadata, machine: KvStateMachine, entries: Sequence[Entry]
) -> tuple[SnapshotMetadata, KvStateMachine]:
    """Applies all entries to the machine. Returns the metadata for a snapshot of it, and the machine.

    Raises: StorageError if an entry has a command that only a newer version of Orchestra can decode.
    """
    term = metadata.term
    configuration = metadata.configuration
    for entry in entries:
        term = entry.term
        if entry.kind is EntryKind.CONFIGURATION:
            configuration = decode_configuration(entry.data)
        if entry.kind is not EntryKind.NORMAL or not entry.data:
            machine.skip(entry.index)
            continue
        try:
            machine.apply(entry.index, decode_command(entry))
        except CommandRefused:
            # A refused command changes nothing.
            continue
    return SnapshotMetadata(machine.applied_index, term, configuration), machine
