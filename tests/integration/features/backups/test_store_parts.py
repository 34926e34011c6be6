"""Backups with a password share the parts of the store, and lose none that they need."""

import random
import shutil
from dataclasses import replace

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.client import Credentials
from orchestra.features.backups.control.destinations import LocalFolder, open_destination
from orchestra.features.backups.control.job import BackupJob, ResticJob, Traffic
from orchestra.features.backups.control.ledger.problems import find_problems
from orchestra.features.backups.control.parts.custody import Custody
from orchestra.features.backups.control.parts.store_layout import store_folder
from orchestra.features.backups.control.plan import Backup
from orchestra.features.backups.control.restoring.files import BackupSecrets, LocalBackup, decrypted
from orchestra.features.backups.control.worker import run_job
from orchestra.objects.schedules import parse_schedule
from orchestra.pb.ledger_v1_pb2 import BackUpRequest, Ledger
from orchestra.store.mvcc.model import DeleteRange, Put, Txn
from orchestra.store.replication.backups.backup import write_backup
from orchestra.store.replication.member import Member
from tests.integration.access.secure_master import typed
from tests.integration.features.backups.bad_line import bad_line
from tests.integration.features.backups.restic_clusters import DAYS, PASSWORD, SERIES


class Site:
    """A store without a cluster, and its backups."""

    def __init__(self, member, folder):
        self._member = member
        self._folder = folder
        self._random = random.Random(1)
        self.ledger = Ledger(image_key=bytes(32))
        self.plain = folder / "plain"

    async def put(self, sizes):
        for key, size in sizes.items():
            await self._member.store.txn(Txn((), [Put(key.encode(), self._random.randbytes(size))]))

    async def delete(self, key):
        await self._member.store.txn(Txn((), [DeleteRange(key.encode())]))

    async def job(self, where, day, **fields):
        await self.put({"/ledger": 100})
        await self._member.store.compact(self._member.store.revision)
        write_backup([part async for part in self._member.snapshot_chunks()], self.plain)
        scratch = self._folder / "scratch"
        shutil.rmtree(scratch, ignore_errors=True)
        scratch.mkdir()
        restic = ResticJob("", self._folder / "cache", False, "", Credentials(), PASSWORD)
        taken = DAYS[0] + day * 86400
        file = shutil.copyfile(self.plain, scratch / "backup")
        job = BackupJob(file, Backup(taken, SERIES), taken, where.location, 2, self._folder / "none", restic)
        return replace(job, ledger=self.ledger, **fields)

    async def take(self, where, day, on_activity=lambda _: None, **fields):
        outcome = await run_job(await self.job(where, day, **fields), on_activity)
        self.ledger = outcome.ledger
        return outcome


@pytest.fixture
async def site(tmp_path):
    member = await Member.open(tmp_path / "m1")
    try:
        yield Site(member, tmp_path)
    finally:
        await member.close()


async def restored(where, backup):
    """Returns the plain file, as `fleet up --restore` sends it."""
    stored = LocalBackup(where.location / backup.name, where.location, BackupSecrets(PASSWORD), False)
    async with decrypted(stored) as opened:
        chunks = opened.content.chunks(LocalFolder(where.location), 0, opened.content.size)
        return b"".join([each async for each in chunks])


async def test_a_backup_transfers_only_the_changed_parts_of_the_store(site, bucket, tmp_path):
    for group in range(6):
        await site.put({f"/{group}/large": 500_000} | {f"/{group}/{number}": 10_000 for number in range(50)})
    (tmp_path / "password").write_text(PASSWORD)
    async with bad_line(bucket) as line:
        await site.take(line.where, 0)
        assert 6e6 < line.transferred < 6.5e6
        # These shift all that follows them in the file.
        await site.put({"/0/00": 3000, "/3/7": 10})
        await site.delete("/1/large")
        line.transferred = 0
        outcome = await site.take(line.where, 1)
        assert line.transferred - outcome.traffic.scrubbed < 1.5e6
    line = f"snapshot restore {bucket.words} --password-file {tmp_path}/password --data-dir {tmp_path}/new"
    code, _, err = await typed(line)
    assert code == 0, err


async def test_parts_stay_while_they_are_needed_and_their_loss_shows(site, folder):
    parts = folder.location / store_folder(SERIES)
    await site.put({"/a": 200_000, "/b": 300_000})
    for day in range(4):
        await site.put({"/c": 400_000})
        older = site.plain.read_bytes() if day else b""
        newest = (await site.take(folder, day)).backup
    earlier = replace(newest, taken=newest.taken - 86400)
    assert (await restored(folder, earlier), await restored(folder, newest)) == (
        older,
        site.plain.read_bytes(),
    )
    by_size = sorted(parts.iterdir(), key=lambda each: -each.stat().st_size)
    assert [each.stat().st_size // 100_000 for each in by_size[:5]] == [4, 4, 3, 2, 0]

    shared = by_size[2]
    shared.write_bytes(bytes(shared.stat().st_size))
    assert f"{shared.name} is missing or damaged" in (await typed(f"snapshot status {folder.text}"))[2]
    with pytest.raises(OrchestraError, match="missing or damaged"):
        await restored(folder, newest)
    await site.take(folder, 4)
    assert await restored(folder, newest)

    await site.put({"/c": 1})
    for each in by_size[:2]:
        each.unlink(missing_ok=True)
    taken = (await site.take(folder, 5)).backup.taken
    (problem,) = find_problems(site.ledger, None, parse_schedule("@daily"), taken)
    assert "no longer restores" in problem.text


async def test_pruning_trusts_no_listing_and_yields_to_a_new_leader(site, folder):
    class Lagging(LocalFolder):
        async def sizes(self):
            return {}

    await site.put({"/a": 200_000})
    backup = (await site.take(folder, 0)).backup
    job = await site.job(folder, 1)
    deposed, leader = (Custody(job, site.ledger, Lagging(folder.location), Traffic()) for _ in range(2))
    await deposed.claim()
    await deposed.prune()
    assert await restored(folder, backup)

    await leader.claim()
    await leader.write(store_folder(SERIES), "0" * 24, b"of a running backup")
    leader.rely_on(store_folder(SERIES), ["0" * 24])
    with pytest.raises(OrchestraError, match="another master"):
        await deposed.prune()
    await leader.confirm()

    # If the deposed leader's job begins later, the other one's backup does not count.
    await deposed.claim()
    await deposed.prune()
    (folder.location / job.backup.name).touch()
    with pytest.raises(OrchestraError, match="deleted during the backup"):
        await leader.confirm()
    assert not (folder.location / job.backup.name).exists()


async def test_an_emptied_destination_gets_nothing_until_it_is_accepted(site, where):
    async def contents():
        async with open_destination(where.location) as place:
            in_folder = await place.sizes_below(store_folder(SERIES))
            return [*await place.sizes(), *(f"{store_folder(SERIES)}/{name}" for name in in_folder)]

    await site.take(where, 0)
    async with open_destination(where.location) as place:
        for name in await contents():
            await place.delete(name)
    with pytest.raises(OrchestraError, match=r"none of the earlier backups.*--accept-destination"):
        await site.take(where, 1)
    assert await contents() == []
    outcome = await site.take(where, 2, request=BackUpRequest(accepts_destination=True))
    assert [each.taken for each in site.ledger.backups] == [outcome.backup.taken]
    assert find_problems(site.ledger, None, parse_schedule("@daily"), outcome.backup.taken) == []

    # While some backups are left, it is the right place.
    newest = (await site.take(where, 3)).backup
    async with open_destination(where.location) as place:
        await place.delete(newest.name)
    assert (await site.take(where, 4)).ledger.destination.loss == "has lost 1 of 2 earlier backups"


async def test_a_folder_that_is_swapped_during_a_backup_gets_nothing(site, folder, tmp_path):
    def swap(activity):
        if activity.step.startswith("storing"):
            folder.location.rename(tmp_path / "real")
            folder.location.mkdir()

    with pytest.raises(OrchestraError, match="unmounted or emptied during the backup"):
        await site.take(folder, 0, swap)
    assert not any(folder.location.iterdir())
