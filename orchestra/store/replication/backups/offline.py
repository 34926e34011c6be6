"""Makes a backup from the data directory of a stopped member, for when a majority of members is lost.

Reads the newest good snapshot and applies all later entries of the log, those not known to be committed too:
a majority may have had them, so their writes may have been acknowledged. The backup may therefore have writes
that were never acknowledged. The directory is not changed.

Of several surviving members choose the one that would win an election: the highest term of the last entry,
then the highest index. It has every committed entry that any of them has (paper §5.4).

All functions block.
"""

from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from orchestra.base.records import dataclass
from orchestra.store.mvcc.errors import Refused
from orchestra.store.mvcc.machine import Machine
from orchestra.store.mvcc.snapshot import snapshot
from orchestra.store.persistence.disk import Disk
from orchestra.store.persistence.errors import Damaged, DiskFailed, StorageError
from orchestra.store.persistence.identity import NAME, Identity, load_identity
from orchestra.store.persistence.overlay import OverlayDisk
from orchestra.store.persistence.wal import SEGMENT_BYTES
from orchestra.store.raft.encoding import decode_configuration
from orchestra.store.raft.model import Entry, EntryKind, SnapshotMark
from orchestra.store.replication.backups.backup import BackupInfo, backup_parts, write_backup
from orchestra.store.replication.raft_loop.applier import command_of
from orchestra.store.replication.storage.datadir import BEGINNING, RESTORING, SNAPSHOTS, WAL, DataDirectory

# Given the store, yields the arguments of each write to a backup's annex.
Items = Callable[[Machine], Iterable[tuple[str, bytes, str]]]


@dataclass(frozen=True, slots=True)
class Salvaged:
    """A backup that was made. name: of the member. uncommitted: the number of entries not known to be
    committed.
    """

    info: BackupInfo
    name: str
    uncommitted: int


def save_offline(
    data_dir: Path, file: Path, disk: Disk | None = None, items: Items | None = None
) -> Salvaged:
    """Writes a backup of a data directory. `disk` has the file, and `items` makes its annex.

    Raises: StorageError if the directory is in use, damaged, of another format or none of a member, or if the
    file cannot be written.
    """
    reading = OverlayDisk()
    identity = _identity(reading, data_dir)
    if file.resolve().is_relative_to(data_dir.resolve()):
        raise StorageError(f"{file}: is in the data directory, which must not change; choose another place")
    directory = DataDirectory.open(reading, data_dir, identity.name, SEGMENT_BYTES)
    try:
        mark, machine = _applied(directory.mark, directory.machine, directory.entries)
        if not mark.index:
            raise StorageError(
                f"{data_dir}: the log of {identity.name} is empty; save from another master's data directory"
            )
        annex = items(machine) if items else ()
        info = write_backup(backup_parts(identity, mark, snapshot(machine)), file, disk, annex)
        return Salvaged(info, identity.name, mark.index - directory.hard_state.commit)
    finally:
        directory.close()


def _identity(disk: Disk, path: Path) -> Identity:
    """The identity in a directory; never makes a new one."""
    try:
        identity = load_identity(disk, path)
        names = disk.names(path)
        holds = [part for part in (WAL, SNAPSHOTS) if part in names and disk.names(path / part)]
    except OSError as error:
        raise DiskFailed(
            f"{error.filename or path}: cannot be used as data directory ({error.strerror or error})"
        ) from error
    if identity is not None:
        return identity
    if RESTORING in names:
        raise StorageError(f"{path}: an unfinished restore of a backup; use that backup instead")
    if holds and BEGINNING not in names:
        raise Damaged(
            path / NAME,
            0,
            f"the file is missing, but there is a {holds[0]} directory with files in it",
            "Put it back from a copy of the directory, or save from another master's data directory.",
        )
    raise StorageError(
        f"{path}: not a data directory: it has no {NAME}; give the one that the master was started with"
    )


def _applied(mark: SnapshotMark, machine: Machine, entries: Sequence[Entry]) -> tuple[SnapshotMark, Machine]:
    """Applies all entries; returns the machine and its mark. Raises: WrongIdentity."""
    term = mark.term
    configuration = mark.configuration
    for entry in entries:
        term = entry.term
        if entry.kind is EntryKind.CONFIGURATION:
            configuration = decode_configuration(entry.data)
        if entry.kind is not EntryKind.NORMAL or not entry.data:
            machine.skip(entry.index)
            continue
        try:
            machine.apply(entry.index, command_of(entry))
        except Refused:
            # A refused command changes nothing.
            continue
    return SnapshotMark(machine.applied_index, term, configuration), machine
