"""A backup holds images and volumes, and brings them back."""

import os
import random
import shutil
import zipfile
from contextlib import closing

import pytest

from orchestra.aio.rpc.contract import CallError
from orchestra.base.errors import Forbidden
from orchestra.client.credentials import NO_CREDENTIALS
from orchestra.features.backups.api.service import BACKUPS
from orchestra.store.persistence.backup_archive import DataArchive
from orchestra.store.persistence.disk import SystemDisk
from orchestra.store.persistence.errors import StorageError
from orchestra.store.replication.backups.backup import check_backup
from tests.integration.access.secure_master import secure_master, typed
from tests.integration.clusters import PATIENT_COMMAND, cluster_of
from tests.integration.features.backups.test_scheduled import RARELY, told
from tests.integration.features.volume_copies.test_volume_copies import Database, is_of_one_moment
from tests.waiting import until


def pieces(data_dir):
    return {path.name: path.read_bytes() for path in data_dir.glob("registry/pieces/*")}


async def push(master, folder):
    folder.mkdir()
    (folder / "main.py").write_text("print('hello')")
    code, _, err = await master.run(f"push -q {folder} shop:1")
    assert code == 0, err


async def test_each_sort_of_backup_brings_pushed_images_back(tmp_path):
    old, folder = tmp_path / "old", tmp_path / "scheduled"
    async with secure_master(old) as master:
        await push(master, tmp_path / "shop")
        assert "1 of 1 pushed images" in await master.good(f"snapshot save {tmp_path}/online")
        await master.run(f"snapshot save {tmp_path}/bare --no-images")
        await master.good("create clusterrole saver --verb=get --resource=snapshots.orchestra.dev")
        await master.good("create clusterrolebinding saver --clusterrole=saver --user=saver")
        saver = master.client(await master.user("saver"))
        await until(lambda: anext(saver.backup_items(images=True, volumes=False)), retry_on=Forbidden)
        with pytest.raises(Forbidden):
            await anext(saver.backup_items(images=False, volumes=True))
    async with secure_master(old, f"--backup-to={folder}", "--backup-images", RARELY) as master:
        assert "without" not in (await told(master, "BackupSaved"))[0]
    assert (await typed(f"snapshot save {tmp_path}/offline --data-dir {old}"))[0] == 0

    for name in ("online", "offline", "scheduled", "bare"):
        new = tmp_path / f"from-{name}"
        line = f"snapshot restore {tmp_path / name} --data-dir {new} --key-file {tmp_path}/online.keys"
        code, out, err = await typed(line)
        assert code == 0, err
        assert pieces(new) == ({} if name == "bare" else pieces(old))
    assert "holds no pushed images" in out + err
    assert len(pieces(old)) >= 3

    damaged = max(old.glob("registry/pieces/*"), key=os.path.getsize)
    damaged.write_bytes(bytes(damaged.stat().st_size))
    code, _, err = await typed(f"snapshot save {tmp_path}/lacking --data-dir {old}")
    assert (code, "lacks a part of the image shop" in err) == (0, True), err


async def test_a_changed_or_shortened_data_archive_is_refused_or_reads_the_same(tmp_path):
    async with secure_master(tmp_path / "m1") as master:
        await push(master, tmp_path / "shop")
        await master.good(f"snapshot save {tmp_path}/good")

    def items(path):
        check_backup(path)
        with closing(DataArchive(SystemDisk(), path)) as data_archive:
            return [b"".join(data_archive.chunks(item.name)) for item in data_archive.items()]

    good, wanted, rng = (tmp_path / "good").read_bytes(), items(tmp_path / "good"), random.Random(7)
    with zipfile.ZipFile(tmp_path / "good") as archive:
        begin = archive.infolist()[0].header_offset
    refused = 0
    for _ in range(60):
        at = rng.randrange(begin + 1, len(good))
        rest = b"" if rng.random() < 0.2 else bytes([good[at] ^ 1 << rng.randrange(8)]) + good[at + 1 :]
        (tmp_path / "bad").write_bytes(good[:at] + rest)
        try:
            assert items(tmp_path / "bad") == wanted
        except StorageError:
            refused += 1
    assert refused > 20


async def test_a_lost_volume_comes_back_and_one_that_is_there_stays(tmp_path):
    async with cluster_of(1) as (cluster, client):

        async def snapshot(line, code=0):
            found, out, err = await typed(f"snapshot {line} --server {cluster.server} {PATIENT_COMMAND}")
            assert found == code, err
            return out + err

        db, blob = Database(cluster, client), os.urandom(3 << 20)
        await db.start("local")
        data = db.home("n1") / "data"
        (data / "middle").write_bytes(blob)
        (data / "link").symlink_to("middle")
        await snapshot(f"save {tmp_path}/bare")
        assert "holds no volumes" in await snapshot(f"restore-volumes {tmp_path}/bare", 1)
        assert "1 of 1 volumes" in await snapshot(f"save {tmp_path}/whole --volumes")
        assert "but default/data" in await snapshot(f"restore-volumes {tmp_path}/whole other", 1)

        (data / "middle").write_text("newer")
        assert "keeps the data" in await snapshot(f"restore-volumes {tmp_path}/whole")
        assert (data / "middle").read_text() == "newer"
        assert "is restored on node n1" in await snapshot(f"restore-volumes {tmp_path}/whole data")
        assert (data / "link").read_bytes() == blob
        assert [path.read_text() for path in db.home("n1").glob("snapshots/before-*/middle")] == ["newer"]

        await db.writes_on("n1")
        await db.until(lambda copies: not copies.chores)
        shutil.rmtree(db.home("n1").rename(db.home("n1").with_name("lost")), ignore_errors=True)
        await typed(f"scale deployment/db --replicas=0 --server {cluster.server}")
        assert "is restored on node n1" in await snapshot(f"restore-volumes {tmp_path}/whole")
        assert (data / "middle").read_bytes() == blob
        assert is_of_one_moment(data)


async def test_a_malformed_message_for_a_volume_is_a_bad_request(tmp_path):
    async with secure_master(tmp_path, "--insecure") as master:
        put_volume = master.channel(NO_CREDENTIALS).stream_stream(f"/{BACKUPS.full_name}/PutVolume")
        call = put_volume()
        await call.write(b"\xff")
        with pytest.raises(CallError) as caught:
            await call.read()
        assert "not a VolumeInput" in caught.value.details
