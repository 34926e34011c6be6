"""Backups and masters' data directories of released versions, read without a master that could change them."""

from pathlib import Path

import pytest

from orchestra.security.access.backup_keys import restored_keys
from orchestra.security.access.encryption.encrypted_store import EncryptedStore
from orchestra.security.access.keyring.master_keys import MasterKeys
from orchestra.store.kv.memory import MemoryStore
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.mvcc.model import Range
from orchestra.store.objects.bundled import bundled_definitions
from orchestra.store.persistence.backup_archive import snapshot_length
from orchestra.store.persistence.disk import SystemDisk
from orchestra.store.persistence.snapshots import read_chunks
from orchestra.store.replication.backups.offline import save_offline
from orchestra.store.replication.storage.datadir import read_machine
from tests.integration.api_master import serving
from tests.released.stored import KEYS, kinds, lost, objects, printed, released_objects


def machine_of(backup: Path) -> KvStateMachine:
    """Reads the store of a backup. Since 0.5.0, the pushed images follow it in the same file."""
    disk = SystemDisk()
    return read_machine(read_chunks(disk, backup, None, "", snapshot_length(disk, backup)), backup)[1]


async def check(release: Path, backup: Path, *, status_differs: tuple[str, ...] = ()) -> None:
    """Every object is there as it was printed; so are the revisions and etcd's own keys.

    Of the kinds in `status_differs`, only the spec is compared.
    """
    machine, before = machine_of(backup), released_objects(release)
    store = MemoryStore(machine=machine)
    if keys := restored_keys(machine, release / KEYS):
        store = EncryptedStore(store, MasterKeys("m1", None, (), keys))
    async with serving(store, bundled_definitions=bundled_definitions()) as master:
        now = objects(await printed(master.address, "get", kinds(before), "-A", "-o", "yaml"))
        history = await printed(master.address, "rollout", "history", "-n", "shop", "deploy/front")
    assert now.keys() == before.keys()
    for key, each in before.items():
        if key[0] in status_differs:
            assert not list(lost(each.get("spec", {}), now[key].get("spec", {}))), key
        else:
            assert now[key] == each, (key, *lost(each, now[key]))
    assert history == (release / "history.txt").read_text()
    greeting, leased = (machine.range(Range(key)).kvs[0] for key in (b"greeting", b"leased"))
    assert (greeting.value, greeting.version) == (b"hello again", 2)
    first = machine.range(Range(b"greeting", revision=greeting.create_revision)).kvs[0]
    assert (first.value, first.version) == (b"hello", 1)
    assert leased.value == b"yes"
    assert machine.lease_keys(leased.lease) == [b"leased"]


async def test_a_backup_holds_what_was_printed(release: Path) -> None:
    await check(release, release / "backup.snapshot")


@pytest.mark.parametrize("name", ["m1", "m2", "m3"])
async def test_a_data_directory_holds_what_was_printed(
    release: Path, masters: dict[str, Path], tmp_path: Path, name: str
) -> None:
    """The node, and what runs on it, differ: the agent was stopped after the objects were printed."""
    save_offline(masters[name], tmp_path / "backup")
    await check(
        release, tmp_path / "backup", status_differs=("Node", "DaemonSet", "Ingress", "Gateway", "Service")
    )
