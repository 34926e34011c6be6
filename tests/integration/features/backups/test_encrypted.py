"""With a password, the destination shows no content, and the password or the keys open it."""

import json
import tempfile
from contextlib import closing

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control.backup_file.stored_file import read_back, store_file
from orchestra.features.backups.control.destinations import LocalFolder
from orchestra.features.backups.control.job import BackupJob, ResticJob, Traffic
from orchestra.features.backups.control.parts.custody import Custody
from orchestra.features.backups.control.plan import Backup
from orchestra.features.backups.control.worker import run_job
from orchestra.pb.ledger_v1_pb2 import Ledger
from orchestra.store.persistence.backup_archive import DataArchiveWriter
from tests.integration.access.secure_master import files_with, secure_master, typed
from tests.integration.features.backups.restic_clusters import SERIES, Backups
from tests.needs import needs


def job_of(backups, key_file):
    folder = backups.folder
    restic = ResticJob(str(backups.password_file), folder / "cache", False, "", None)
    return BackupJob(folder / "file", Backup(1, SERIES), 1, backups.where.location, 1, key_file, restic)


@needs("restic")
async def test_a_changed_password_and_rotated_keys_open_an_older_backup(folder, tmp_path, monkeypatch):
    backups = Backups(folder, tmp_path)
    (tmp_path / "tmp").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "tmp"))
    async with secure_master(tmp_path / "m1") as master:
        await master.good(f"snapshot keys {tmp_path}/older.keys")
        await master.owner.rotate_secret_key()
        await master.good("create configmap settings --from-literal=k=swordfish")
        await master.good(f"snapshot save {tmp_path}/file")
        with closing(DataArchiveWriter(tmp_path / "file")) as archive:
            archive.write("other", b"swordfish")
        await run_job(job_of(backups, tmp_path / "file.keys"))
        assert not files_with(folder.location, b"swordfish", b"settings", b"/registry/")
        await master.owner.rotate_secret_key()
        (file,) = folder.location.glob("*.snapshot")
        keys = f"--key-file={tmp_path}/m1/master.keys"
        await master.good(f"snapshot restore-namespace {file} default --to-namespace copy {keys}")
        assert (await master.owner.get("configmap", "copy", "settings")).data["k"] == "swordfish"

    locked = json.loads((await typed(f"snapshot status {file} -o json"))[1])
    opened = json.loads((await typed(f"snapshot status {backups.words} -o json"))[1])
    assert locked == opened | {"locked": True, "totalSize": file.stat().st_size}
    restore = f"snapshot restore {folder.text} --data-dir {tmp_path}/new"
    (tmp_path / "changed").write_text("another")
    for flag, refusal in (
        ("--no-keys", "the backup is encrypted: set --password-file"),
        (f"--key-file={tmp_path}/older.keys", "has older keys"),
        (f"--key-file={tmp_path}/gone", "does not exist"),
        (f"--password-file={tmp_path}/changed", "use the newest one"),
    ):
        assert refusal in (await typed(f"{restore} {flag}"))[2]
    await backups.restic("keys", "key", "passwd", f"--new-password-file={tmp_path}/changed")
    code, _, err = await typed(f"{restore} --password-file={tmp_path}/changed")
    assert code == 0, err
    assert not files_with(tmp_path / "tmp", b"swordfish")

    file.write_bytes(file.read_bytes()[:-1])
    for flag in ("", keys):
        assert f"{file}: damaged" in (await typed(f"snapshot status {file} {flag}"))[2]


async def test_a_master_without_keys_stores_nothing_until_it_has_the_password(folder, tmp_path):
    backups = Backups(folder, tmp_path)
    async with secure_master(tmp_path / "m1") as master:
        await master.good(f"snapshot save {tmp_path}/file")
    job = job_of(backups, tmp_path / "no.keys")
    with closing(DataArchiveWriter(job.file)) as archive:
        archive.write(
            "restic/a/dump_pod.b/dump_pod.b", b"", "its command exited with code 1: bad row: swordfish"
        )
    plain = job.file.read_bytes()
    folder.location.mkdir()
    place = LocalFolder(folder.location)
    custody = Custody(job, Ledger(image_key=bytes(32)), place, Traffic())
    await custody.claim()
    backups.password_file.write_text("")
    with pytest.raises(OrchestraError, match="needs the backups' password"):
        await store_file(place, job, custody)
    assert not await place.sizes()
    backups.password_file.write_text("now")
    await store_file(place, job, custody)
    assert files_with(folder.location, b"exited with code 1")
    assert not files_with(folder.location, b"swordfish")
    await read_back(place, job.backup.name, job)
    assert job.file.read_bytes() == plain
