"""Pushed images are saved once, pruned, and fetched only by a restore that needs them."""

import os
import shutil
from dataclasses import replace

import pytest

from orchestra.client import Credentials
from orchestra.features.backups.control.job import BackupJob, ResticJob
from orchestra.features.backups.control.parts.image_layout import images_folder
from orchestra.features.backups.control.plan import Backup
from orchestra.features.backups.control.worker import run_job
from orchestra.images.records import PREFIX
from orchestra.objects.volumes.backups import destination_files
from orchestra.pb.ledger_v1_pb2 import Ledger
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import DeleteRange, Txn
from tests.integration.access.secure_master import files_with, secure_master, typed
from tests.integration.features.backups.bad_line import bad_line
from tests.integration.features.backups.restic_clusters import DAYS, SERIES, Backups
from tests.integration.features.backups.test_contents import pieces
from tests.needs import needs

pytestmark = needs("restic")
MIB = 1 << 20


async def push(type_line, folder, tag, size):
    """Pushes an image with a layer of this size."""
    folder.mkdir(exist_ok=True)
    (folder / "main.py").write_text("print('hello')")
    (folder / "model").write_bytes(os.urandom(size))
    await type_line(f"push -q {folder} {tag}")


class Series:
    """Runs a master's backups for chosen times. With `is_embedded`, they are as 0.7.0 has stored them."""

    def __init__(self, master, backups, *, is_embedded=False):
        self._master = master
        self._backups = backups
        self._is_embedded = is_embedded
        self._ledger = Ledger(image_key=os.urandom(32))

    async def take(self, taken, keep=7):
        folder = self._backups.folder
        shutil.rmtree(folder / "scratch", ignore_errors=True)
        (folder / "scratch").mkdir()
        file = folder / "scratch/backup"
        await self._master.run(f"snapshot save {file} {'' if self._is_embedded else '--no-images'}")
        password_file = str(self._backups.password_file)
        restic = ResticJob(password_file, folder / "cache", False, self._master.address, Credentials())
        job = BackupJob(
            file, Backup(taken, SERIES), taken, self._backups.where.location, keep, folder / "m1/master.keys"
        )
        restic = replace(restic, images=not self._is_embedded)
        outcome = await run_job(replace(job, restic=restic, ledger=self._ledger))
        self._ledger = outcome.ledger
        return outcome


async def test_each_piece_is_stored_once_and_stays_while_a_backup_needs_it(folder, tmp_path):
    backups = Backups(folder, tmp_path)
    images = folder.location / images_folder(SERIES)

    def stored_mebibytes():
        return sum(path.stat().st_size for path in images.iterdir()) // MIB

    async def restore(name, flags=""):
        return await typed(f"snapshot restore {backups.words} --data-dir {tmp_path / name} {flags}")

    async with secure_master(tmp_path / "m1") as master:
        series = Series(master, backups)
        await push(master.run, tmp_path / "shop", "shop:1", 5 * MIB)
        await series.take(DAYS[0])
        first = pieces(tmp_path / "m1")
        assert not files_with(
            folder.location, *(each[:40] for each in first.values()), *map(str.encode, first)
        )
        # A backup of a host path leaves these out.
        assert all(any(map(path.match, destination_files())) for path in folder.location.iterdir())
        largest = max(images.iterdir(), key=os.path.getsize)
        largest.write_bytes(bytes(largest.stat().st_size))
        code, _, err = await restore("damaged")
        assert (code, "the images shop are missing or damaged" in err) == (1, True), err
        assert (await restore("damaged", "--allow-missing-images"))[0] == 0
        assert len(pieces(tmp_path / "damaged")) == len(first) - 1

        # A month's checks find the damage, and only that part is uploaded again.
        healing = await series.take(DAYS[0] + 30 * 86400)
        assert healing.traffic.to_destination // MIB == 4
        await master.backend.store.txn(Txn((), [DeleteRange(PREFIX, prefix_end(PREFIX))]))
        await push(master.run, tmp_path / "shop", "shop:2", 2 * MIB)
        assert (await series.take(DAYS[0] + 31 * 86400, keep=2)).warning == ""
        assert stored_mebibytes() == 7
        assert "1 of 1 pushed images" in (await restore("older", "--at=2026-03-31T12:00Z"))[1]
        assert pieces(tmp_path / "older") == first
        assert (await series.take(DAYS[0] + 32 * 86400, keep=2)).warning == ""
        assert stored_mebibytes() == 2


@pytest.mark.parametrize("is_embedded", [False, pytest.param(True, marks=pytest.mark.exhaustive)])
async def test_only_a_whole_restore_fetches_images_and_it_continues(is_embedded, bucket, tmp_path):
    async with bad_line(bucket) as line, secure_master(tmp_path / "m1") as master:
        backups = Backups(line.where, tmp_path)
        await push(master.run, tmp_path / "shop", "shop:1", 30 * MIB)
        await Series(master, backups, is_embedded=is_embedded).take(DAYS[0])
        assert line.transferred < 32 * MIB

        line.transferred = 0
        assert (await master.run(f"snapshot restore-namespace {backups.words} default --to-namespace c"))[
            0
        ] == 0
        assert line.transferred < 3 * MIB

        line.transferred = 0
        restore = f"snapshot restore {backups.words} --data-dir {tmp_path}/new"
        line.fault_for = lambda _: "denied" if line.transferred > 15 * MIB else None
        assert "AccessDenied" in (await typed(restore))[2]
        line.fault_for = lambda _: None
        code, _, err = await typed(restore)
        assert code == 0, err
        assert line.transferred < 36 * MIB
        assert pieces(tmp_path / "new") == pieces(tmp_path / "m1")
        assert "1 of 1 pushed images" in (await typed(f"snapshot status {backups.words}"))[1]
