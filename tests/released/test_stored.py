"""Backups and masters' data directories of released versions, read without a master that could change them."""

from pathlib import Path

import pytest

from orchestra.store.kv.memory import MemoryStore
from orchestra.store.mvcc.machine import Machine
from orchestra.store.mvcc.model import Range
from orchestra.store.persistence.disk import SystemDisk
from orchestra.store.persistence.snapshots import read_chunks
from orchestra.store.replication.datadir import read_machine
from orchestra.store.replication.salvage import save_offline
from tests.integration.api_master import serving
from tests.released.stored import KINDS, lost, objects, printed, released_objects

NODE = ("Node", "", "n1")


def machine_of(backup: Path) -> Machine:
    return read_machine(read_chunks(SystemDisk(), backup, None, ""), backup)[1]


async def check(release: Path, backup: Path, *, but: tuple[str, str, str] | None = None) -> None:
    """Every object is there as it was printed, all but one; so are the revisions and etcd's own keys."""
    machine = machine_of(backup)
    async with serving(MemoryStore(machine=machine)) as master:
        now = objects(await printed(master.address, "get", KINDS, "-A", "-o", "yaml"))
        history = await printed(master.address, "rollout", "history", "-n", "shop", "deploy/front")
    before = released_objects(release)
    assert now.keys() == before.keys()
    assert not [
        (key, *lost(before[key], now[key])) for key in before if key != but and now[key] != before[key]
    ]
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
    """But for the node: its agent was stopped after the objects were printed, before the masters were."""
    save_offline(masters[name], tmp_path / "backup")
    await check(release, tmp_path / "backup", but=NODE)
