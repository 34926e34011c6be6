"""Each source's last good backup on real clusters: `orchestra backup`, retries, lost places and damage."""

import asyncio
import json
import os
import subprocess

import pytest

from orchestra.features.backups.control.ledger import entries
from orchestra.features.backups.control.progress import LEDGER_KEY
from orchestra.objects.kinds import PERSISTENT_VOLUME
from orchestra.objects.volumes.backups import backup_entry_for
from orchestra.pb.ledger_v1_pb2 import Ledger
from orchestra.store.mvcc.model import DeleteRange, Txn
from tests.integration.access.secure_master import secure_master
from tests.integration.clusters import PATIENT, until_objects
from tests.integration.features.backups.restic_clusters import DAYS, SERIES, Backups, site_of
from tests.integration.features.backups.test_scheduled import RARELY, listed, told
from tests.needs import needs, needs_root
from tests.waiting import until

CLAIM = """---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: NAME, annotations: {volume.kubernetes.io/selected-node: n1}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
"""


async def filled_claims(site, tmp_path, *names):
    """Creates claims that each have the file `rows`, and returns their folders."""
    (tmp_path / "claims.yaml").write_text("".join(CLAIM.replace("NAME", name) for name in names))
    await site.type(f"create -f {tmp_path}/claims.yaml")
    await until_objects(
        site.client,
        PERSISTENT_VOLUME,
        "",
        lambda found: sum(bool(backup_entry_for(each)) for each in found.values()) == len(names),
    )
    await site.type("wait pvc --all --for=jsonpath={.status.phase}=Bound")
    folders = [await site.data("default", name) for name in names]
    for folder in folders:
        (folder / "rows").write_bytes(os.urandom(200_000))
    return folders


async def rows_of(site, code=0):
    return {
        each["name"]: each for each in json.loads(await site.type("backup status -o json", code))["items"]
    }


async def test_data_without_backups_is_a_note(tmp_path):
    async with site_of() as site:
        assert "Note:" not in await site.type("status")
        await filled_claims(site, tmp_path, "a")
        assert "Note: The data of default/a is not backed up" in await site.type("status")
        assert "LeftOut: backups are off" in await site.type("backup status")
        assert "run `orchestra backup enable`" in await site.type("backup now", 1)


@needs("restic")
@needs_root
@pytest.mark.parametrize("has_password", [False, pytest.param(True, marks=pytest.mark.exhaustive)])
async def test_a_failed_volume_is_retried_alone_and_an_emptied_one_keeps_its_backup(
    has_password, folder, tmp_path
):
    backups = Backups(folder, tmp_path)
    flags = [PATIENT, f"--backup-to={folder.text}", "--backup-volumes", "--backup-keep=1", RARELY]
    if has_password:
        flags.append(f"--backup-password-file={backups.password_file}")
    async with site_of(master_flags=flags) as site:
        await until(site.client.backups.report, lambda report: report.last_name, seconds=300)
        a, b = await filled_claims(site, tmp_path, "a", "b")
        content = (a / "rows").read_bytes()
        b.rename(tmp_path / "away")
        assert "which is incomplete" in await site.type("backup now", 1)
        assert "lacks the volume of claim default/b (no good backup)" in await site.type("status", 1)
        before = await rows_of(site, 1)
        (tmp_path / "away").rename(b)
        (a / "rows").unlink()
        await until(site.client.backups.report, lambda report: not report.problems, seconds=300)
        after = await rows_of(site)
        assert (after["a"], before["b"]["state"], after["b"]["state"]) == (before["a"], "Failed", "Saved")

        assert "--accept default/a" in await site.type("backup now")
        emptied = (await rows_of(site))["a"]
        assert (emptied["state"], emptied["lastGood"]) == ("Emptied", before["a"]["lastGood"])
        assert "does not list" in await site.type("backup now --accept b", 1)
        assert "Warning" not in await site.type("backup now --accept a")
        assert len(await listed(folder)) == 4
        # The retry's file has the other volume too.
        await site.type(f"snapshot restore-volumes {backups.words} a --at {after['b']['lastGood']['taken']}")
        assert (a / "rows").read_bytes() == content


@needs_root
async def test_an_unmounted_disk_gets_no_backup_and_lost_backups_are_reported(folder, tmp_path):
    flags = f"--backup-to={folder.text}", RARELY
    folder.location.mkdir()
    await asyncio.to_thread(subprocess.run, ["mount", "-t", "tmpfs", "none", folder.text], check=True)
    try:
        async with secure_master(tmp_path / "m1", *flags) as master:
            await told(master, "BackupSaved")
            # An older release leaves no ledger.
            await master.backend.store.txn(Txn((), [DeleteRange(LEDGER_KEY)]))
        names = await listed(folder)
        async with secure_master(tmp_path / "m1", *flags) as master:
            report = await until(master.owner.backups.report, lambda report: report.last_name)
            assert [report.last_name] == names == await listed(folder)
    finally:
        await asyncio.to_thread(subprocess.run, ["umount", "--lazy", folder.text], check=True)
    async with secure_master(tmp_path / "m1", *flags) as master:
        code, _, err = await master.run("backup now")
        assert (code, "is not mounted on master" in err, os.listdir(folder.text)) == (1, True, [])
        code, _, err = await master.run("backup now --accept-destination")
        assert (code, "Warning" in err) == (0, False), err
        next(folder.location.iterdir()).unlink()
        # A swap of the folder shows in no table of mounts.
        code, _, err = await master.run("backup now")
        assert (code, "afresh with `orchestra backup now --accept-destination`" in err) == (1, True), err
        assert "none of the earlier backups" in (await master.run("status"))[1]
        assert not os.listdir(folder.text)


@needs("restic")
@needs_root
@pytest.mark.exhaustive
async def test_an_interrupted_upload_is_continued(folder, tmp_path):
    async def run(*words):
        await asyncio.to_thread(subprocess.run, [*words, folder.text], check=True)

    backups = Backups(folder, tmp_path)
    folder.location.mkdir()
    await run("mount", "-t", "tmpfs", "-o", "size=28m", "none")
    try:
        async with site_of() as site:
            (data,) = await filled_claims(site, tmp_path, "a")
            # Files of this size are not split, so each pack has 4.3 MiB, and room for the store is left.
            for number in range(100):
                (data / str(number)).write_bytes(os.urandom(400 << 10))
            first = await backups.take(site, DAYS[0])
            assert "No space left" in first.warning
            await run("mount", "-o", "remount,size=100m")
            retried = frozenset(map(entries.saved_as, first.ledger.sources))
            second = await backups.take(site, DAYS[0] + 30, retried=retried)
        assert (second.volumes, second.traffic.to_destination < 25 << 20) == (1, True)
        await backups.restic("volumes/default/a", "check", "--read-data")
    finally:
        await run("umount", "--lazy")


@needs("restic")
@needs_root
@pytest.mark.exhaustive
async def test_a_volume_that_only_retries_save_is_pruned(folder, tmp_path):
    backups = Backups(folder, tmp_path)
    async with site_of() as site:
        (data,) = await filled_claims(site, tmp_path, "a")
        await backups.take(site, DAYS[0], keep=1)
        data.rename(tmp_path / "away")
        assert (await backups.take(site, DAYS[1], keep=1)).missing == 1
        (tmp_path / "away").rename(data)
        retried = frozenset(map(entries.saved_as, backups.ledger.sources))
        await backups.take(site, DAYS[1] + 30, keep=1, retried=retried)
    (snapshot,) = (name for name in await backups.files() if name.startswith("volumes/default/a/snapshots/"))
    good = entries.last_good(backups.ledger.sources[0])
    assert (good.taken, good.snapshot in snapshot) == (DAYS[1] + 30, True)


@needs("restic")
@needs_root
@pytest.mark.exhaustive
async def test_damaged_old_data_is_found_and_healed(folder, tmp_path):
    backups = Backups(folder, tmp_path)
    repository = folder.location / f"orchestra-{SERIES}-restic/volumes/default/a"

    def flip_a_bit_in(*patterns):
        for path in (path for pattern in patterns for path in repository.glob(pattern)):
            content = bytearray(path.read_bytes())
            content[40] ^= 1
            path.write_bytes(content)

    async def source_after(day, keep):
        outcome = await backups.take(site, DAYS[day], keep)
        assert outcome.warning == ""
        return outcome.ledger.sources[0]

    async with site_of() as site:
        (data,) = await filled_claims(site, tmp_path, "a")
        await source_after(0, keep=7)
        backups.ledger = Ledger()
        flip_a_bit_in("index/*", f"data/*/{max(repository.glob('data/*/*'), key=os.path.getsize).name}")
        source = await source_after(1, keep=7)
        assert (source.repaired, [copy.flaw for copy in source.copies]) == (DAYS[1], ["", ""])
        await backups.restic("volumes/default/a", "check", "--read-data")

        # The node no longer has the damaged data, so the finding lasts as long as the older backups do.
        flip_a_bit_in("data/*/*")
        (data / "rows").write_bytes(os.urandom(200_000))
        source = await source_after(2, keep=1)
        assert ("wrong content in data/" in source.damage.text, entries.last_good(source).taken) == (
            True,
            DAYS[2],
        )
        await backups.restic("volumes/default/a", "check", "--read-data")
        assert not (await source_after(3, keep=1)).HasField("damage")
