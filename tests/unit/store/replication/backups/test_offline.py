"""Backups from the data directory of a stopped member."""

import json
import os
import shutil
from pathlib import Path

import pytest

from orchestra.store.mvcc.commands import Compact, encode
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.mvcc.model import Put, Txn
from orchestra.store.mvcc.snapshot import snapshot
from orchestra.store.persistence.disk import SystemDisk
from orchestra.store.persistence.errors import (
    Damaged,
    DirectoryInUse,
    DiskFailed,
    StorageError,
    WrongIdentity,
)
from orchestra.store.raft.encoding import encode_configuration
from orchestra.store.raft.model import Configuration, Entry, EntryKind, HardState, SnapshotMetadata
from orchestra.store.replication.backups.backup import check_backup, restore_backup
from orchestra.store.replication.backups.offline import save_offline
from orchestra.store.replication.entries import pack_entry_header
from orchestra.store.replication.storage.bootstrap import Bootstrap, single_member
from orchestra.store.replication.storage.datadir import DataDirectory
from tests.store_hashes import state_hash

CONFIGURATION = Configuration(frozenset((7, 8, 9)), context=b"names")
BOOTSTRAP = Bootstrap("ab" * 16, 7, "m1", CONFIGURATION)


def opened(path: Path) -> DataDirectory:
    return DataDirectory.open(SystemDisk(), path, "m1", 2000, BOOTSTRAP)


def put(index: int, term: int = 1) -> Entry:
    command = encode(Txn((), (Put(b"k%d" % index, b"v"),)))
    return Entry(term, index, EntryKind.NORMAL, pack_entry_header(7, index) + command)


def reached(index: int) -> KvStateMachine:
    """The machine after a log of nothing but `put`s."""
    machine = KvStateMachine()
    for at in range(1, index + 1):
        machine.apply(at, encode(Txn((), (Put(b"k%d" % at, b"v"),))))
    return machine


def keep(directory: DataDirectory, index: int) -> None:
    metadata = SnapshotMetadata(index, 1, CONFIGURATION)
    writer = directory.begin_snapshot(metadata)
    for chunk in snapshot(reached(index)):
        writer.write(chunk)
    directory.commit_snapshot(writer, metadata)


def picture(path: Path) -> dict[str, tuple[bytes, int]]:
    files = [each for each in path.rglob("*") if each.is_file()]
    return {str(each): (each.read_bytes(), each.stat().st_mtime_ns) for each in files} | {
        str(each): (b"", each.stat().st_mtime_ns) for each in (path, *path.rglob("*")) if each.is_dir()
    }


@pytest.fixture
def data(tmp_path: Path) -> Path:
    """Snapshots at 10 and 20, a log up to 30 in several files, committed up to 27."""
    path = tmp_path / "m1"
    directory = opened(path)
    for index in range(1, 31):
        directory.journal.append(HardState(1, 7, min(index - 1, 27)), [put(index)])
        if index in (10, 20):
            keep(directory, index)
    directory.close()
    return path


def test_a_backup_has_snapshot_and_log_and_changes_nothing(tmp_path: Path, data: Path) -> None:
    file = tmp_path / "saved"
    before = picture(data)
    saved = save_offline(data, file)
    assert picture(data) == before
    assert (saved.name, saved.uncommitted) == ("m1", 3)
    assert (saved.info.index, saved.info.term, saved.info.keys) == (30, 1, 30)
    assert saved.info.hash == state_hash(reached(30))
    assert saved.info == check_backup(file)
    restore_backup(SystemDisk(), file, tmp_path / "restored", single_member("m1"))
    directory = DataDirectory.open(SystemDisk(), tmp_path / "restored", "m1", 2000)
    assert state_hash(directory.machine) == state_hash(reached(30))
    directory.close()
    # The one before is replaced, as by `snapshot save` of a running cluster.
    assert save_offline(data, file) == saved


def test_every_kind_of_entry(tmp_path: Path) -> None:
    directory = opened(tmp_path / "m1")
    refused = Entry(2, 4, EntryKind.NORMAL, pack_entry_header(7, 4) + encode(Compact(99)))
    changed = Configuration(frozenset((7,)), context=b"others")
    entries = [
        Entry(1, 1, EntryKind.NORMAL, b""),
        put(2),
        Entry(2, 3, EntryKind.CONFIGURATION, encode_configuration(changed)),
        refused,
        put(5, 3),
    ]
    directory.journal.append(HardState(3, 7, 0), entries)
    directory.journal.append(HardState(4, 8, 5), ())
    directory.close()
    saved = save_offline(tmp_path / "m1", tmp_path / "saved")
    assert (saved.info.index, saved.info.term, saved.info.revision, saved.uncommitted) == (5, 3, 3, 0)


def test_a_torn_record_is_skipped_and_stays_on_disk(tmp_path: Path, data: Path) -> None:
    segment = max((data / "wal").iterdir())
    whole = segment.read_bytes()
    for lost in (1, 5, 20):
        segment.write_bytes(whole[:-lost])
        before = picture(data)
        saved = save_offline(data, tmp_path / "saved")
        assert picture(data) == before
        assert (saved.info.index, saved.uncommitted) == (29, 2)
    directory = opened(data)
    assert len(directory.entries) == 9
    directory.close()


def test_an_older_snapshot_is_used_if_the_newest_is_damaged(tmp_path: Path, data: Path) -> None:
    (data / "snapshots" / "x.snapshot.tmp").write_bytes(b"unfinished")
    (data / "wal" / "x.wal.tmp").write_bytes(b"unfinished")
    newest = max((data / "snapshots").glob("*.snapshot"))
    newest.write_bytes(newest.read_bytes()[:-1])
    before = picture(data)
    assert save_offline(data, tmp_path / "saved").info.hash == state_hash(reached(30))
    assert picture(data) == before


def test_a_snapshot_that_is_not_in_the_journal_yet(tmp_path: Path) -> None:
    directory = opened(tmp_path / "m1")
    directory.journal.append(HardState(1, 7, 1), [put(1), put(2)])
    keep(directory, 20)
    directory.close()
    before = picture(tmp_path / "m1")
    saved = save_offline(tmp_path / "m1", tmp_path / "saved")
    assert (saved.info.index, saved.uncommitted) == (20, 0)
    assert picture(tmp_path / "m1") == before


def test_without_a_lock_and_without_permission_to_write(tmp_path: Path, data: Path) -> None:
    (data / "lock").unlink()
    for each in (data, *data.rglob("*")):
        os.chmod(each, 0o500)
    assert save_offline(data, tmp_path / "saved").info.index == 30
    assert not (data / "lock").exists()


def test_in_use(tmp_path: Path, data: Path) -> None:
    directory = opened(data)
    with pytest.raises(DirectoryInUse, match=f"in use by process {os.getpid()}; stop that master"):
        save_offline(data, tmp_path / "saved")
    directory.close()
    assert not (tmp_path / "saved").exists()


def test_a_directory_without_a_member_is_refused(tmp_path: Path, data: Path) -> None:
    def refused(path: Path, kind: type[StorageError], said: str) -> None:
        before = picture(tmp_path)
        with pytest.raises(kind, match=said):
            save_offline(path, tmp_path / "saved")
        assert picture(tmp_path) == before

    refused(tmp_path / "nowhere", DiskFailed, "cannot be used as data directory")
    refused(data / "lock", DiskFailed, "cannot be used as data directory")
    refused(tmp_path, StorageError, "not a data directory: it has no identity.json")
    (tmp_path / "half").mkdir()
    (tmp_path / "half" / "restoring").touch()
    refused(tmp_path / "half", StorageError, "use that backup instead")
    opened(tmp_path / "new").close()
    refused(tmp_path / "new", StorageError, "the log of m1 is empty")
    shutil.copytree(data, tmp_path / "first")
    said = {"cluster_id": "ab" * 16, "member_id": "cd" * 8, "name": "m1"}
    (tmp_path / "first" / "identity.json").write_text(json.dumps(said))
    refused(tmp_path / "first", WrongIdentity, "format 1, this version reads format 2")
    (tmp_path / "first" / "identity.json").unlink()
    refused(tmp_path / "first", Damaged, "the file is missing, but there is a wal directory")


def test_damage_is_refused(tmp_path: Path, data: Path) -> None:
    segment = max((data / "wal").iterdir())
    broken = bytearray(segment.read_bytes())
    broken[len(broken) // 2] ^= 1
    segment.write_bytes(broken)
    before = picture(data)
    with pytest.raises(Damaged):
        save_offline(data, tmp_path / "saved")
    assert picture(data) == before
    shutil.rmtree(data / "wal")
    with pytest.raises(Damaged, match="the log is missing"):
        save_offline(data, tmp_path / "saved")
    assert not (data / "wal").exists()
    assert not (tmp_path / "saved").exists()


def test_a_file_in_the_data_directory_is_refused(data: Path) -> None:
    before = picture(data)
    with pytest.raises(StorageError, match="is in the data directory, which must not change"):
        save_offline(data, data / "snapshots" / "saved")
    assert picture(data) == before
