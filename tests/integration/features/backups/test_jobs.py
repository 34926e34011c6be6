"""What a master carries from one child process to the next."""

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.client import Credentials
from orchestra.features.backups.control.job import BackupJob, ResticJob, messages_of, run_in_child
from orchestra.features.backups.control.plan import Backup
from orchestra.features.backups.control.settings import PasswordChange
from orchestra.features.backups.restic import derived_keys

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
    assert [count async for count in messages_of(WORKER, "old", "it")] == [1]
    other_job = messages_of(WORKER, "old", "it")
    assert await anext(other_job) == 0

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
