"""What a node may do to a repository, and how backups with restic fail."""

import asyncio
import hashlib
import json
import os
import subprocess
import urllib.error
import urllib.request

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control.destinations import LocalFolder, open_destination
from orchestra.features.backups.control.job import BackupJob, ResticJob, Traffic
from orchestra.features.backups.control.plan import Backup
from orchestra.features.backups.control.restic.gateway import Access, Gateway
from orchestra.features.backups.control.restic.repository import Repository
from orchestra.features.backups.control.worker import run_job
from orchestra.features.backups.restic.keys import Password
from orchestra.features.backups.restic.rest_server import serving
from orchestra.pb.restic_v1_pb2 import RestRequest, RestResponse
from tests.integration.access.secure_master import secure_master, typed
from tests.integration.features.backups.restic_clusters import DAYS, SERIES, Backups, remove_restic, site_of
from tests.integration.features.backups.test_scheduled import RARELY, told
from tests.integration.features.volume_copies.test_volume_copies import Database
from tests.needs import needs, needs_root
from tests.waiting import until


def name_of(content):
    return hashlib.sha256(content).hexdigest()


async def test_no_index_is_written_after_a_pack_has_failed(folder):
    async with open_destination(folder.location, create=True) as place:
        node = Gateway(place, "mine", Access.APPEND, Traffic(), b"key")
        await node.handle(RestRequest(method="POST", path=f"/data/{name_of(b'other')}", body=bytes(4 << 20)))
        with pytest.raises(OrchestraError, match="wrong content"):
            await node.handle(RestRequest(method="POST", path=f"/index/{name_of(b'index')}", body=b"index"))
        assert await place.sizes_below("mine") == {}


async def test_a_node_only_adds_to_its_own_repository(where):
    old, new, lock = name_of(b"old"), name_of(b"new"), name_of(b"lock")
    async with open_destination(where.location, create=True) as place:
        for name in (
            "mine/config",
            f"mine/snapshots/{old}",
            f"mine/keys/{old}",
            f"mine/locks/{old}",
            "other/config",
        ):
            await place.write(name, b"old")
        before = await place.sizes_below("mine")
        node = Gateway(place, "mine", Access.APPEND, Traffic(), key_file=b"new")
        reader = Gateway(place, "mine", Access.READ, Traffic(), key_file=b"new")

        async def ask(gateway, method, path, body=b"", **fields):
            return await gateway.handle(RestRequest(method=method, path=path, body=body, **fields))

        for gateway in (node, reader):
            for method, path in (
                ("GET", "/../other/config"),
                ("GET", "/data/../../other/config"),
                ("DELETE", f"/snapshots/{old}"),
                ("DELETE", f"/locks/{old}"),
                ("DELETE", "/snapshots/"),
                ("POST", "/config"),
                ("POST", f"/keys/{new}"),
                ("PUT", f"/data/{new}"),
            ):
                with pytest.raises(OrchestraError, match="not allowed"):
                    await ask(gateway, method, path, b"new")
            # The key file of the user's password is hidden, so a node cannot try to guess that password.
            assert [each["name"] for each in json.loads((await ask(gateway, "GET", "/keys/")).body)] == [new]
            assert (await ask(gateway, "GET", f"/keys/{old}")).status == 404
            assert (await ask(gateway, "GET", f"/snapshots/{old}", offset=1, length=1)).body == b"l"
            await ask(gateway, "POST", f"/locks/{lock}", b"lock")
            await gateway.release_locks()
        with pytest.raises(OrchestraError, match="not allowed to replace"):
            await ask(node, "POST", f"/locks/{old}", b"old")
        with pytest.raises(OrchestraError, match="too long"):
            await ask(reader, "POST", f"/locks/{name_of(bytes(1 << 20))}", bytes(1 << 20))
        await node.release_locks()
        with pytest.raises(OrchestraError, match="wrong content"):
            await ask(node, "POST", f"/snapshots/{old}", b"new")
        with pytest.raises(OrchestraError, match="not allowed"):
            await ask(reader, "POST", f"/data/{new}", b"new")
        await ask(node, "POST", f"/data/{new}", b"new")
        assert await place.sizes_below("mine") == before | {f"data/{new[:2]}/{new}": 3, "unfinished": 64}
        assert await place.folders("mine/data") == [new[:2]]


async def test_a_repository_can_be_opened_until_its_data_and_snapshots_are_deleted(tmp_path):
    deleted = []

    class RecordingFolder(LocalFolder):
        async def delete(self, name):
            deleted.append(name.removeprefix("mine/"))
            await super().delete(name)

    place = RecordingFolder(tmp_path)
    for name in ("config", "keys/a", "data/00/a", "snapshots/a", "index/a"):
        await place.write(f"mine/{name}", b"")
    await Repository(place, "mine", Password("password"), Traffic()).delete()
    assert (deleted[2:], os.listdir(tmp_path)) == (["snapshots/a", "keys/a", "config"], [])


def test_other_users_of_the_machine_are_refused():
    asked = []
    with serving(lambda request: asked.append(request) or RestResponse(status=200)) as address:
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with pytest.raises(urllib.error.HTTPError, match="401") as caught:
            direct.open(f"http://{address.partition('@')[2]}config")
        caught.value.close()
    assert not asked


async def test_without_its_password_a_master_saves_the_store_and_says_what_is_missing(folder, tmp_path):
    flags = f"--backup-to={folder.text}", f"--backup-password-file={tmp_path}/gone", RARELY
    async with secure_master(tmp_path / "m1", *flags) as master:
        (warning,) = await told(master, "BackupsNotPruned")
        assert "lacks the cluster's keys" in warning
        await told(master, "BackupNeedsKeys")
        assert "The newest backup lacks the cluster's keys" in (await master.run("doctor"))[1]
    code, _, err = await typed(f"snapshot status {folder.text}")
    assert (code, "lacks the cluster's keys" in err) == (0, True)


async def test_a_master_without_restic_says_what_to_install(folder, tmp_path, monkeypatch):
    remove_restic(monkeypatch, tmp_path)
    async with secure_master(tmp_path / "m1") as master:
        await master.good(f"snapshot save {tmp_path}/file")
    restic = ResticJob(str(Backups(folder, tmp_path).password_file), tmp_path / "cache", False, "", None)
    job = BackupJob(
        tmp_path / "file", Backup(1, SERIES), 1, folder.location, 1, tmp_path / "file.keys", restic
    )
    outcome = await run_job(job)
    assert (outcome.missing, outcome.has_keys) == (1, False)
    assert "the leading master has no restic 0.18, and cannot download it" in outcome.warning


@needs("restic")
@needs_root
async def test_backups_outlast_a_full_destination_a_stale_lock_and_lost_data(folder, tmp_path):
    backups = Backups(folder, tmp_path)
    folder.location.mkdir()
    # No full pack fits. One that did would stay, and its random size would decide what else fits.
    await asyncio.to_thread(
        subprocess.run, ["mount", "-t", "tmpfs", "-o", "size=4m", "none", folder.text], check=True
    )
    repository = folder.location / f"orchestra-{SERIES}-restic/volumes/default/data"
    try:
        async with site_of() as site:
            await Database(site.cluster, site.client).start("local", row_seconds=0.2)
            data = await site.data("default", "data")
            (data / "small").write_bytes(os.urandom(400 << 10))
            assert (await backups.take(site, DAYS[0], keep=1)).warning == ""

            (data / "large").write_bytes(os.urandom(32 << 20))
            outcome = await backups.take(site, DAYS[1], keep=1)
            assert "claim default/data: " in outcome.warning
            assert "No space left on device" in outcome.warning
            assert not list(repository.glob("locks/*"))
            restore = f"snapshot restore-volumes {backups.words} data"
            assert f"{Backup(DAYS[0], SERIES).name} data -n default" in await site.type(restore, 1)
            await site.type(f"{restore} --at 2026-03-01T12:00Z")

            # The leader dies while the node's restic runs. That restic must end, or it would block the volume.
            (data / "large").write_bytes(bytes(range(256)) * (256 << 10))
            # Otherwise the first lock would be the master's, for indexing the failed upload.
            (repository / "unfinished").unlink()
            interrupted = asyncio.create_task(backups.take(site, DAYS[1] + 1, keep=1))
            await until(lambda: list(repository.glob("locks/*")) or interrupted.done())
            interrupted.cancel()
            await asyncio.wait([interrupted])
            (data / "large").unlink()
            before = set(repository.glob("locks/*"))

            # A restic that is killed leaves its lock.
            words = f"--repo={repository}", f"--password-file={backups.password_file}", "--no-cache"
            killed = await asyncio.create_subprocess_exec(
                "restic", "backup", "--stdin", *words, stdin=subprocess.PIPE
            )
            await until(
                lambda: [path for path in set(repository.glob("locks/*")) - before if "tmp" not in path.name]
            )
            killed.kill()
            await killed.communicate()
            assert (await backups.take(site, DAYS[2], keep=1)).warning == ""
            assert len(list(repository.glob("snapshots/*"))) == 1
            assert not list(repository.glob("locks/*"))

            max(repository.glob("data/*/*"), key=os.path.getsize).unlink()
            assert "restic check" in (await backups.take(site, DAYS[3], keep=1)).warning
            assert len(list(folder.location.glob("*.snapshot"))) == 2
    finally:
        await asyncio.to_thread(subprocess.run, ["umount", "--lazy", folder.text], check=True)
