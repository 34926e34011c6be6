"""What a master carries from one child process to the next."""

import asyncio

import pytest

from orchestra.base.clock import SystemClock
from orchestra.base.errors import OrchestraError
from orchestra.client import Credentials
from orchestra.features.backups.control.enabling import record
from orchestra.features.backups.control.enabling.runner import EnabledBackups
from orchestra.features.backups.control.job import BackupJob, ResticJob, messages_of, run_in_child
from orchestra.features.backups.control.plan import Backup
from orchestra.features.backups.control.scheduled import ScheduledBackups
from orchestra.features.backups.control.settings import PasswordChange
from orchestra.features.backups.restic import derived_keys
from orchestra.pb import trust_v1_pb2
from orchestra.pb.ledger_v1_pb2 import BackupSetting
from orchestra.security.access.keyring.master_keys import MasterKeys
from orchestra.security.access.keyring.store_layout import BACKUP_SETTING
from orchestra.store.mvcc.model import DeleteRange, Put, Txn
from orchestra.store.replication.member import Member
from tests.unit.control.controllers.cluster import RecordedEvents
from tests.waiting import until

WORKER = "tests.integration.features.backups.deriving_worker"


@pytest.fixture(autouse=True)
def _no_keys():
    derived_keys.remembered.clear()


async def test_a_key_is_derived_once_for_all_jobs_even_if_one_fails():
    counts = []

    async def run(password):
        async for count in messages_of(WORKER, password, "it"):
            counts.append(count)

    for _ in range(2):
        await run("right")
        with pytest.raises(OrchestraError, match="the password is wrong"):
            await run("wrong")
    assert counts == [1, 1, 0, 0]


async def test_a_change_of_the_password_ends_the_keys_even_beside_another_job(tmp_path):
    assert [count async for count in messages_of(WORKER, "older", "it")] == [1]
    other_job = messages_of(WORKER, "old", "it")
    assert await anext(other_job) == 1

    job = BackupJob(
        tmp_path / "backup",
        Backup(1, "a" * 12),
        1,
        tmp_path / "backups",
        1,
        tmp_path / "keys",
        ResticJob(str(tmp_path / "no-password"), tmp_path / "cache", False, "", Credentials()),
        password_change=PasswordChange(("old",), ()),
    )
    with pytest.raises(OrchestraError, match="no-password"):
        await run_in_child(job)

    assert [count async for count in other_job] == []
    assert not derived_keys.remembered


@pytest.mark.parametrize("cause", ["backups are disabled", "the leadership ends"])
async def test_the_keys_end_with_their_setting(tmp_path, cause):
    keys = MasterKeys("m1", tmp_path / "keys", (), trust_v1_pb2.MasterKeys())
    setting = BackupSetting(destination=str(tmp_path / "backups"), password="old", schedule="@yearly", keep=1)
    async with await Member.open(tmp_path / "m1") as member:
        stored = record.sealed(setting, member.cluster_id, keys)
        await member.store.txn(Txn([], [Put(BACKUP_SETTING, stored.SerializeToString())]))
        started = asyncio.Event()

        def create(settings):
            started.set()
            return ScheduledBackups(settings, member, keys, tmp_path / "m1", SystemClock(), lambda: "")

        running = asyncio.create_task(EnabledBackups(member, keys, create).run(RecordedEvents()))
        try:
            await started.wait()
            derived_keys.derive("old", b"salt", 32, n=2, r=1, p=1)
            if cause == "backups are disabled":
                await member.store.txn(Txn([], [DeleteRange(BACKUP_SETTING)]))
            else:
                running.cancel()
            await until(lambda: not derived_keys.remembered)
        finally:
            running.cancel()
            with pytest.raises(asyncio.CancelledError):
                await running
