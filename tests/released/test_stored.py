"""Backups and masters' data directories of released versions, read without a master that could change them."""

from functools import partial
from pathlib import Path

import pytest

from orchestra.apiserver.bundled import bundled_definitions
from orchestra.control.controllers.workloads.plans.deployment_revisions import template_hash
from orchestra.features.backups.control.backup_keys import restored_keys
from orchestra.migrations.store.runner import migrate
from orchestra.objects.generic.templates import template_of
from orchestra.objects.kinds import CONTROLLER_REVISION, KINDS, POD
from orchestra.security.access.encryption.encrypted_store import EncryptedStore
from orchestra.security.access.keyring.master_keys import MasterKeys
from orchestra.store.kv.contract import Store
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.mvcc.model import Range
from orchestra.store.mvcc.store_format import STORE_FORMAT, format_of
from orchestra.store.persistence.backup_archive import snapshot_length
from orchestra.store.persistence.disk import SystemDisk
from orchestra.store.persistence.snapshots import read_chunks
from orchestra.store.replication.backups.offline import save_offline
from orchestra.store.replication.storage.datadir import read_machine
from tests.integration.api_master import serving
from tests.memory_store import MemoryStore
from tests.released.stored import KEYS, kinds, lost, objects, printed, released_objects
from tests.unit.migrations.old_stores import (
    add_old_forms,
    choose_ranges,
    contents,
    killed_at_each_write,
    objects_of,
)


def machine_of(backup: Path) -> KvStateMachine:
    """Reads the store of a backup. Since 0.5.0, the pushed images follow it in the same file."""
    disk = SystemDisk()
    return read_machine(read_chunks(disk, backup, None, "", snapshot_length(disk, backup)), backup)[1]


def decrypting(release: Path, store: MemoryStore) -> Store:
    keys = restored_keys(store.machine, release / KEYS)
    return EncryptedStore(store, MasterKeys("m1", None, (), keys)) if keys else store


async def check(release: Path, backup: Path, *, status_differs: tuple[str, ...] = ()) -> None:
    """After the migrations, every object is there as it was printed; so are the revisions and etcd's own keys.

    Of the kinds in `status_differs`, only the spec is compared.
    """
    machine, before = machine_of(backup), released_objects(release)
    store = decrypting(release, MemoryStore(machine=machine))
    await migrate(objects_of(store), choose_ranges)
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


async def revisions(store: Store) -> dict[tuple[str, str], object]:
    """Returns all that decides whether a controller replaces pods."""
    found = {}
    for kind in KINDS:
        for obj in (await objects_of(store).list(kind)).items:
            template = template_of(obj)
            if template is not None or kind in (CONTROLLER_REVISION, POD):
                content = template_hash(template, None) if template else getattr(obj, "data", None)
                found[kind.kind, obj.metadata.uid] = (
                    obj.metadata.generation,
                    dict(obj.metadata.labels),
                    content,
                )
    return found


async def test_migrations_are_killed_at_each_write_and_change_no_revision(release: Path) -> None:
    recorded = MemoryStore(machine=machine_of(release / "backup.snapshot"))
    wrap = partial(decrypting, release)
    await add_old_forms(wrap(recorded))
    before = await revisions(wrap(recorded))
    stores = [each async for each in killed_at_each_write(recorded, wrap)]
    await migrate(objects_of(wrap(recorded)), choose_ranges)
    assert await revisions(wrap(recorded)) == before
    assert format_of(recorded.machine, "") == STORE_FORMAT
    assert len(stores) > STORE_FORMAT
    for store in stores:
        assert await contents(wrap(store)) == await contents(wrap(recorded))
