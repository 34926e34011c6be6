"""`orchestra backup password` changes the password of all that a cluster has stored."""

import json
import os
import shutil

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control.backup_file import encryption
from orchestra.features.backups.control.destinations import LocalFolder
from orchestra.features.backups.control.enabling.passwords import StoredPasswords
from orchestra.features.backups.control.job import Traffic
from orchestra.features.backups.control.plan import Backup
from orchestra.features.backups.control.restic.repository import Repository
from orchestra.features.backups.restic import keys
from orchestra.features.backups.restic.keys import Password
from tests.integration.access.secure_master import secure_master, typed
from tests.integration.features.backups.restic_clusters import PASSWORD, SERIES, Backups
from tests.integration.features.backups.test_enabling import enabling, said
from tests.needs import needs


class FailingFolder(LocalFolder):
    """Lets some changes through, and fails from the next on. It corrupts the uploads of some names."""

    def __init__(self, path, changes, corrupts=lambda name: False):
        super().__init__(path)
        self._changes_left = changes
        self._corrupts = corrupts

    def _count(self):
        if not self._changes_left:
            raise OrchestraError("the bucket is gone")
        self._changes_left -= 1

    async def write(self, name, content):
        self._count()
        return await super().write(name, content)

    async def put(self, name, source):
        self._count()
        if self._corrupts(name):
            content = source.read_bytes()
            return await super().write(name, content[:100] + bytes(16) + content[116:])
        return await super().put(name, source)

    async def delete(self, name):
        self._count()
        await super().delete(name)


def opened_by(text, folder):
    """Returns the files and repositories that a password opens."""
    password = Password(text)
    files = {file for file in folder.glob("*.snapshot") if encryption.file_key(file, text)}
    repositories = (config.parent for config in folder.rglob("config"))
    return files | {
        each for each in repositories if password.open(map(type(each).read_bytes, each.glob("keys/*")))
    }


async def test_after_any_interruption_one_password_restores_each_backup(tmp_path, monkeypatch):
    monkeypatch.setattr(keys, "_COST", (2, 1, 1))
    folder = tmp_path / "backups"
    folder.mkdir()
    repositories = {folder / f"orchestra-{SERIES}-restic" / path for path in ("keys", "volumes/config/a")}
    for path in repositories:
        name = str(path.relative_to(folder))
        await Repository(LocalFolder(folder), name, Password("old"), Traffic()).create_if_missing()
    files = {folder / Backup(taken, SERIES).name for taken in (1, 2)}
    foreign = folder / Backup(1, "b" * 12).name
    content = os.urandom(1 << 20)
    for file in (*files, foreign):
        file.write_bytes(content)
        encryption.encrypt_in_place(file, "old", (), [("restic/a", b"public", "a problem")])
    size = foreign.stat().st_size

    for attempts in range(1, 8):
        stored = StoredPasswords(FailingFolder(folder, attempts), ("new", "old"), (), tmp_path / "scratch")
        try:
            failure = await stored.change([SERIES], lambda _: None)
        except OrchestraError as error:
            failure = str(error)
        old, new = opened_by("old", folder), opened_by("new", folder)
        assert all({file, *repositories} <= old or {file, *repositories} <= new for file in files)
        if not failure:
            break
    assert (attempts, old, new) == (5, {foreign}, files | repositories)
    for file in files:
        # The ledger knows a file by its size.
        assert file.stat().st_size == size
        encryption.decrypt(file, encryption.file_key(file, "new"), tmp_path / "plain")
        assert (tmp_path / "plain").read_bytes() == content


@pytest.mark.parametrize("is_spare_corrupted", [False, True])
async def test_corrupt_uploads_lose_no_backup(is_spare_corrupted, tmp_path):
    (folder := tmp_path / "backups").mkdir()
    backup = Backup(1, SERIES)
    (folder / backup.name).write_bytes(content := os.urandom(1000))
    encryption.encrypt_in_place(folder / backup.name, "old", (), [])

    async def change(destination):
        stored = StoredPasswords(destination, ("new", "old"), (), tmp_path / "scratch")
        return await stored.change([SERIES], lambda _: None)

    def assert_opens(name, password):
        encryption.decrypt(folder / name, encryption.file_key(folder / name, password), tmp_path / "plain")
        assert (tmp_path / "plain").read_bytes() == content

    # The first attempt is also cut short, after a corrupt upload.
    for changes in (2, 9):
        failure = await change(
            FailingFolder(folder, changes, lambda name: is_spare_corrupted or name == backup.name)
        )
        assert_opens(*((backup.name, "old") if is_spare_corrupted else (backup.spare_name, "new")))
    assert ("was damaged" if is_spare_corrupted else f"{backup.spare_name} is intact") in failure
    assert (await change(LocalFolder(folder)), os.listdir(folder)) == ("", [backup.name])
    assert_opens(backup.name, "new")


@needs("restic")
async def test_the_new_password_alone_restores_an_older_backup(folder, tmp_path):
    backups = Backups(folder, tmp_path)
    (tmp_path / "new").write_text("another password\n")
    change = f"backup password --password-file={tmp_path}/new"
    async with secure_master(tmp_path / "m1") as master:
        await said(master, enabling(backups))
        (older,) = folder.location.glob("*.snapshot")
        damaged = shutil.copy(older, older.with_name(Backup(1, older.name.split("-")[1]).name))
        with damaged.open("r+b") as file:
            file.seek(100)
            file.write(bytes(16))
        assert f"unfinished: {damaged.name} is damaged" in await said(master, change, 1)
        damaged.unlink()
        assert "is changed" in await said(master, change)
        assert "have this password already" in await said(master, change, 1)
        assert json.loads(await master.good("backup status -o json"))["problems"] == []
    assert not opened_by(PASSWORD, folder.location)
    backups.password_file.write_text("another password")
    (repository,) = folder.location.glob("*-restic")
    repository.with_name(f"orchestra-{SERIES}-restic").symlink_to(repository)
    assert "cluster.keys" in await backups.restic("keys", "ls", "latest")
    repository.with_name(f"orchestra-{SERIES}-restic").unlink()

    # That backup's setting has the old password, which must not come back unnoticed.
    code, _, err = await typed(
        f"snapshot restore {older} --password-file={tmp_path}/new --data-dir {tmp_path}/m2"
    )
    assert code == 0, err
    async with secure_master(tmp_path / "m2") as master:
        assert "have another password by now" in await said(master, "backup enable", 1)
        assert "stay paused" in await said(master, change)


@pytest.mark.exhaustive
@needs("restic")
async def test_a_restored_cluster_changes_its_past_but_no_other_cluster(bucket, tmp_path):
    backups = Backups(bucket, tmp_path)
    (tmp_path / "new").write_text("another password\n")
    change = f"backup password --password-file={tmp_path}/new"

    async def series(master):
        return json.loads(await master.good("backup status -o json"))["last"]["name"].split("-")[1]

    async def opens(name, file):
        return (await typed(f"snapshot status {bucket.words} --series={name} --password-file={file}"))[0] == 0

    async with secure_master(tmp_path / "past") as master:
        await said(master, enabling(backups))
        past = await series(master)
    assert (await typed(f"snapshot restore {backups.words} --data-dir {tmp_path}/own"))[0] == 0
    async with secure_master(tmp_path / "other") as master:
        await said(master, enabling(backups))
        other = await series(master)
    async with secure_master(tmp_path / "own") as master:
        await said(master, "backup enable")
        assert f"the series {other}, last saved" in await said(master, change)
        assert [await opens(name, backups.password_file) for name in (past, other)] == [False, True]
        assert await opens(past, tmp_path / "new")
        await said(master, f"{change} --series={other} --old-password-file={backups.password_file}")
        assert not await opens(other, backups.password_file)
