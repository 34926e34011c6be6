"""A store that a later release has migrated is refused before anything changes."""

from pathlib import Path

import pytest

from orchestra.base.errors import NewerFormat
from orchestra.store.mvcc.commands import encode
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.mvcc.model import Txn
from orchestra.store.mvcc.snapshot import snapshot
from orchestra.store.mvcc.store_format import STORE_FORMAT, put_format
from orchestra.store.persistence.disk import SystemDisk
from orchestra.store.raft.model import Entry, EntryKind, HardState, SnapshotMetadata
from orchestra.store.replication.backups.backup import backup_parts, restore_backup, store_in_backup
from orchestra.store.replication.entries import pack_entry_header
from orchestra.store.replication.storage.bootstrap import single_member
from orchestra.store.replication.storage.datadir import DataDirectory, identity_of

BOOTSTRAP = single_member("m1")
METADATA = SnapshotMetadata(1, 1, BOOTSTRAP.configuration)
COMMAND = encode(Txn(success=[put_format(STORE_FORMAT + 1)]))


def opened(path: Path) -> DataDirectory:
    return DataDirectory.open(SystemDisk(), path, "m1", 2000, BOOTSTRAP)


def chunks() -> list[bytes]:
    machine = KvStateMachine()
    machine.apply(1, COMMAND)
    return list(snapshot(machine))


def written_snapshot(directory: DataDirectory):
    writer = directory.begin_snapshot(METADATA)
    for chunk in chunks():
        writer.write(chunk)
    return writer


def files(path: Path) -> dict[Path, bytes]:
    return {each: each.read_bytes() for each in path.rglob("*") if each.is_file()}


@pytest.mark.parametrize("has_snapshot", [False, True])
def test_a_data_directory(tmp_path: Path, has_snapshot: bool) -> None:
    directory = opened(tmp_path)
    entry = Entry(1, 1, EntryKind.NORMAL, pack_entry_header(7, 1) + COMMAND)
    directory.journal.append(HardState(1, 7, 0), [entry])
    if has_snapshot:
        directory.commit_snapshot(written_snapshot(directory), METADATA)
    directory.close()
    before = files(tmp_path)
    with pytest.raises(NewerFormat, match=f"the store in {tmp_path}"):
        opened(tmp_path)
    assert files(tmp_path) == before


def test_a_snapshot_from_the_leader(tmp_path: Path) -> None:
    directory = opened(tmp_path)
    before = files(tmp_path)
    with pytest.raises(NewerFormat):
        directory.install(written_snapshot(directory), METADATA, HardState(1, 7, 1))
    directory.close()
    assert files(tmp_path) == before


def test_a_backup(tmp_path: Path) -> None:
    file = tmp_path / "backup"
    file.write_bytes(b"".join(backup_parts(identity_of(BOOTSTRAP, METADATA), METADATA, chunks())))
    with pytest.raises(NewerFormat, match=f"the store in {file}"):
        store_in_backup(file)
    with pytest.raises(NewerFormat):
        restore_backup(SystemDisk(), file, tmp_path / "restored", single_member("m1"))
    assert list(tmp_path.iterdir()) == [file]
