"""What a backup deletes, and what goes wrong in a place."""

import base64
import hashlib
import random
import shutil
import ssl
import subprocess
from contextlib import closing

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from orchestra.base.errors import OrchestraError
from orchestra.client import Credentials
from orchestra.features.backups.control.destinations import open_destination
from orchestra.features.backups.control.job import BackupJob, BackupOutcome, ResticJob
from orchestra.features.backups.control.ledger.problems import find_problems
from orchestra.features.backups.control.plan import Backup
from orchestra.features.backups.control.restic.layout import volumes_folder
from orchestra.features.backups.control.restic.saving import ResticBackup
from orchestra.features.backups.control.s3.bucket import PART_BYTES
from orchestra.features.backups.control.settings import BucketAddress
from orchestra.features.backups.control.worker import run_job
from orchestra.objects.schedules import parse_schedule
from orchestra.pb.ledger_v1_pb2 import Ledger
from orchestra.store.mvcc.model import Put, Range, Txn
from orchestra.store.persistence.backup_archive import DataArchiveWriter
from orchestra.store.replication.backups.backup import write_backup
from orchestra.store.replication.member import Member
from tests.integration.access.secure_master import secure_master, typed
from tests.needs import needs

SERIES = "a" * 12


async def test_old_backups_go_only_after_a_good_new_one(where, tmp_path):
    async with secure_master(tmp_path / "m1") as master:
        await master.good("create secret generic s --from-literal=k=v")
        await master.good(f"snapshot save {tmp_path}/good")
        (secret,) = (await master.backend.store.range(Range(b"/registry/secrets/default/s"))).kvs
    member = await Member.open(tmp_path / "m1")
    try:
        await member.store.txn(Txn((), [Put(secret.key, secret.value[:-1])]))
        write_backup([part async for part in member.snapshot_chunks()], tmp_path / "closed")
    finally:
        await member.close()
    (tmp_path / "cut").write_bytes((tmp_path / "good").read_bytes()[:-9])
    others = {"mine.snapshot", Backup(1, "b" * 12).name}

    async def attempt(taken, source, keys="good.keys"):
        (scratch := tmp_path / str(taken)).mkdir()
        file = shutil.copyfile(tmp_path / source, scratch / "backup")
        return await run_job(
            BackupJob(file, Backup(taken, SERIES), taken, where.location, 1, tmp_path / keys)
        )

    def names(*times):
        return others | {Backup(taken, SERIES).name for taken in times}

    async with open_destination(where.location, create=True) as place:
        for name in names(1):
            await place.put(name, tmp_path / "good")
        with pytest.raises(OrchestraError, match="damaged when it was read back"):
            await attempt(2, "cut")
        with pytest.raises(OrchestraError, match="Secrets are encrypted"):
            await attempt(3, "good", "lost.keys")
        assert (await attempt(4, "closed")).warning == "objects do not decrypt (1): secrets/default/s"
        assert set(await place.sizes()) == names(1, 3, 4)
        assert await attempt(5, "good") == BackupOutcome(Backup(5, SERIES))
        assert set(await place.sizes()) == names(5)


async def test_an_unreadable_backup_stays_and_stops_no_other(folder, tmp_path):
    async with secure_master(tmp_path / "m1") as master:
        await master.good(f"snapshot save {tmp_path}/good")
    folder.location.mkdir()
    old = folder.location / Backup(1, SERIES).name
    with closing(DataArchiveWriter(shutil.copyfile(tmp_path / "good", old))) as archive:
        archive.write("restic/shop/a/pv-a", b"no reference")
    file = shutil.copyfile(tmp_path / "good", tmp_path / "backup")
    outcome = await run_job(BackupJob(file, Backup(2, SERIES), 0, folder.location, 1, tmp_path / "good.keys"))
    assert (outcome.backup.taken, old.exists()) == (2, True)
    (problem,) = find_problems(outcome.ledger, None, parse_schedule("@daily"), 2)
    assert (problem.is_warning, old.name in problem.text) == (True, True)


@needs("restic")
async def test_only_an_abandoned_first_upload_is_deleted(folder, tmp_path):
    (tmp_path / "password").write_text("correct horse battery staple")
    settings = ResticJob(str(tmp_path / "password"), tmp_path / "cache", True, "", Credentials())
    job = BackupJob(tmp_path / "backup", Backup(10**9, SERIES), 0, folder.location, 0, tmp_path / "keys")
    ledger = Ledger(destination={"loss_time": job.backup.taken})
    ledger.sources.add(namespace="shop", claim="deleted", gone_since=1)
    ledger.sources.add(namespace="shop", claim="uploading")
    top = f"{volumes_folder(SERIES)}/shop"
    claims = ["deleted", "forgotten", "saved", "uploading"]
    async with open_destination(folder.location, create=True) as place:
        for claim in claims:
            await place.write(f"{top}/{claim}/config", b"x")
            await place.write(f"{top}/{claim}/data/00/00", b"x")
        await place.write(f"{top}/saved/snapshots/00", b"x")
        restic = ResticBackup(job, settings, place, ledger)
        await restic.delete_abandoned()
        assert await place.folders(top) == claims
        ledger.ClearField("destination")
        await restic.delete_abandoned()
        assert await place.folders(top) == ["saved", "uploading"]


async def test_a_list_has_all_pages(bucket, tmp_path):
    (file := tmp_path / "file").write_text("x")
    async with open_destination(bucket.location) as place:
        for number in range(1001):
            await place.put(str(number), file)
        assert len(await place.sizes()) == 1001


async def test_refusals_of_a_store_name_their_remedy(bucket, tmp_path):
    (tmp_path / "wrong").write_text("AWS_ACCESS_KEY_ID=tester\nAWS_SECRET_ACCESS_KEY=a-wrong-one")
    for words, said in (
        (f"s3://backups --s3-credentials-file={tmp_path}/wrong", "check the secret key"),
        (f"s3://backups --s3-credentials-file={tmp_path}/s3.crt", "needs the lines"),
        ("s3://backups --s3-ca-file=", "check the address and --s3-ca-file"),
        ("s3://missing", "create the bucket"),
        ("s3://backups/none.snapshot", "NoSuchKey"),
        ("s3://backups", "without scheduled backups"),
    ):
        code, _, err = await typed(f"snapshot status {' '.join(bucket.flags)} {words}")
        assert (code, said in err) == (1, True), err


async def test_a_large_backup_goes_in_parts(bucket, tmp_path):
    (file := tmp_path / "file").write_bytes(data := random.Random(1).randbytes(PART_BYTES + 1))
    async with open_destination(bucket.location) as place:
        await place.put("large", file)
        await place.get("large", tmp_path / "back")
    assert (tmp_path / "back").read_bytes() == data


@needs("openssl")
async def test_a_locked_bucket_behind_a_plain_authority_takes_a_backup(tmp_path, monkeypatch):
    script = """
        openssl ecparam -name prime256v1 -genkey -out key
        openssl req -x509 -key key -subj /CN=home -out ca.crt
        echo subjectAltName=IP:127.0.0.1 >names
        openssl req -new -key key -subj /CN=store |
            openssl x509 -req -CA ca.crt -CAkey key -CAcreateserial -extfile names -out store.crt"""
    subprocess.run(["sh", "-ec", script], cwd=tmp_path, check=True, capture_output=True)  # noqa: ASYNC221
    (tmp_path / "s3").write_text("AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b\n")
    serving = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    serving.load_cert_chain(tmp_path / "store.crt", tmp_path / "key")

    def as_in_python_3_13(make=ssl.create_default_context, **options):
        context = make(**options)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    async def locked(request):
        md5 = base64.b64encode(hashlib.md5(await request.read()).digest()).decode()
        return web.Response(status=200 if request.headers.get("Content-MD5") == md5 else 400)

    monkeypatch.setattr(ssl, "create_default_context", as_in_python_3_13)
    server = RawTestServer(locked)
    await server.start_server(ssl=serving)
    files = str(tmp_path / "s3"), str(tmp_path / "ca.crt")
    async with (
        server,
        open_destination(BucketAddress(str(server.make_url("")), "b", "", "r", *files)) as place,
    ):
        await place.put("backup", tmp_path / "names")
