"""The snapshots that a master keeps without any set-up."""

import shutil

from orchestra.features.backups import setup
from orchestra.features.backups.control.local_snapshots import LocalSnapshots
from orchestra.store.mvcc.model import Put, Txn
from orchestra.store.replication.member import Member
from tests.integration.access.secure_master import files_with, secure_master, typed
from tests.manual_clock import ManualClock
from tests.waiting import until


async def test_a_deleted_secret_and_a_lost_store_come_back(tmp_path, monkeypatch):
    data_dir = tmp_path / "m1"
    folder = data_dir / "local-snapshots"
    source = f"{folder} --key-file {data_dir}/master.keys"
    async with secure_master(data_dir) as master:
        await master.good("create namespace shop")
        await master.good("create secret generic db -n shop --from-literal=password=correct-horse")
    monkeypatch.setattr(setup, "_LOCAL_SNAPSHOTS_DELAY_SECONDS", 0)
    async with secure_master(data_dir) as master:
        (file,) = await until(lambda: list(folder.glob("*.snapshot")))
        assert (file.stat().st_mode & 0o777, files_with(folder, b"correct-horse")) == (0o600, [])
        await master.good("delete secret db -n shop")
        code, _, errors = await master.run(f"snapshot restore-namespace {source} shop")
        assert code == 0, errors
        await master.good("get secret db -n shop")
    shutil.rmtree(data_dir / "wal")
    code, _, errors = await typed(f"snapshot restore {source} --data-dir {tmp_path}/m2")
    assert code == 0, errors
    async with secure_master(tmp_path / "m2") as master:
        await master.good("get secret db -n shop")


async def test_only_a_changed_store_is_saved(tmp_path):
    clock = ManualClock()
    member = await Member.open(tmp_path / "m1", "m1")
    snapshots = LocalSnapshots(tmp_path / "local", member, clock)
    counts = []
    try:
        for seconds, is_changed in ((0, True), (7200, False), (0, True), (60, True), (3600, False)):
            clock.advance(seconds)
            if is_changed:
                await member.store.txn(Txn((), [Put(b"key", b"value")]))
            await snapshots.save_if_due()
            counts.append(len(list((tmp_path / "local").iterdir())))
    finally:
        await member.close()
    assert counts == [1, 1, 2, 2, 3]
