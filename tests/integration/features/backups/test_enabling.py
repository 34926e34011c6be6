"""`orchestra backup enable` gives all masters one setting, which a restore pauses."""

import json

import pytest

from orchestra.base.errors import Forbidden
from orchestra.features.backups.control.backup_file import encryption
from orchestra.features.backups.control.enabling.record import read_record
from orchestra.features.backups.control.progress import load_progress
from orchestra.features.compose.project_files import FilesOrigin, origin_of, store_files
from orchestra.pb import core
from orchestra.pb.ledger_v1_pb2 import BackupSetting, ChooseRequest
from tests.integration.access.secure_master import NO_CREDENTIALS, files_with, secure_master, typed
from tests.integration.features.backups.restic_clusters import PASSWORD, Backups, remove_restic, site_of
from tests.integration.features.backups.test_last_good import filled_claims
from tests.integration.features.backups.test_scheduled import RARELY, listed
from tests.needs import needs
from tests.waiting import until

pytestmark = needs("restic")

SECRETS = PASSWORD.encode(), b"the/secret+key"


def enabling(backups):
    return f"backup enable {backups.words} '--schedule=@every 480000h'"


async def said(master, line, code=0):
    found, out, err = await master.run(line)
    assert found == code, out + err
    return out + err


async def test_a_later_master_backs_up_when_it_leads(bucket, tmp_path):
    backups = Backups(bucket, tmp_path)
    masters = tmp_path / "masters"
    async with secure_master(masters / "m1", "--name=m1") as first:
        assert f"Saved {bucket.text}/orchestra-" in await said(first, enabling(backups))
        async with secure_master(masters / "m2", "--name=m2", f"--join={first.address}") as second:
            # A follower forwards the call, and the leader asks it in turn.
            await said(second, f"{enabling(backups)} --keep=5")
            assert len(await listed(bucket)) == 2

            async def has_moved():
                await first.backend.transfer_leadership()
                return [each.name for each in second.backend.members.list_members().members if each.leader]

            await until(has_moved, lambda leaders: leaders == ["m2"])
            await said(second, "backup now")
            assert 'a volume "photos"' in await said(first, "backup restore photos", 1)
            assert len(await listed(bucket)) == 3
            assert PASSWORD not in await said(second, "backup status -o json")
    assert files_with(masters, *SECRETS) == []


async def test_a_setting_that_cannot_work_changes_nothing(bucket, tmp_path):
    backups = Backups(bucket, tmp_path)
    (tmp_path / "wrong").write_text("AWS_ACCESS_KEY_ID=tester\nAWS_SECRET_ACCESS_KEY=hunter2\n")
    (tmp_path / "other").write_text("hunter2\n")
    line = enabling(backups)
    async with secure_master(tmp_path / "m1") as master:
        assert "none is stored" in await said(master, "backup enable", 1)
        await said(master, line)
        before = await read_record(master.backend.store)
        for mistake, reason in (
            (f"{line} --s3-credentials-file={tmp_path}/wrong", "check the secret key"),
            (line.replace("s3://backups", "s3://missing"), "create the bucket"),
            (f"{line} --s3-ca-file=", "certificate"),
            (f"{line} --password-file={tmp_path}/other", "have another password"),
            (line.replace("@every 480000h", "daily"), "--schedule: expected 5 fields"),
            (f"backup enable {tmp_path}/m1 --password-file={tmp_path}/other", "holds the master's keys"),
        ):
            output = await said(master, mistake, 1)
            assert reason in output
            assert "hunter2" not in output
        assert "keep a copy outside the cluster" in await said(master, f"backup enable {bucket.words}", 2)
        assert await read_record(master.backend.store) == before
        assert len(await listed(bucket)) == 1


async def test_only_an_administrator_changes_the_setting(folder, tmp_path):
    setting = BackupSetting(destination=folder.text, password=PASSWORD, schedule="@daily")
    async with secure_master(tmp_path / "m1") as master:
        await master.good("create clusterrolebinding ada --clusterrole admin --user ada")
        calls = master.client(await master.user("ada")).backups
        with pytest.raises(Forbidden):
            await calls.enable(setting)
        with pytest.raises(Forbidden):
            await calls.disable()
        for call in (calls.list, calls.start_restore, lambda: anext(calls.read("photos"))):
            with pytest.raises(Forbidden):
                await call()
        assert await read_record(master.backend.store) is None
        with pytest.raises(Forbidden):
            await calls.choose(ChooseRequest(names=["default"]))


async def test_only_an_administrator_says_where_a_restore_writes_a_projects_files(tmp_path):
    async with secure_master(tmp_path / "m1") as master:
        secret = core.Secret(metadata={"name": "files", "namespace": "default"})
        store_files(secret, [], FilesOrigin("/srv/shop", "n1", is_node=True))
        stored = await master.client(NO_CREDENTIALS).create(secret)
        assert origin_of(stored)
        stored.data["more"] = b""
        assert origin_of(await master.client(await master.user("eve", "edit")).update(stored)) is None


async def test_a_cluster_with_earlier_backups_awaits_a_choice_for_its_host_paths(folder, tmp_path):
    def application(name):
        container = {"name": "a", "image": "a", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}
        volumes = [{"name": "v", "volumeSource": {"hostPath": {"path": f"/srv/{name}"}}}]
        spec = {"containers": [container], "volumes": volumes, "nodeName": "n1"}
        return core.Pod(metadata={"name": name, "namespace": "default"}, spec=spec)

    async with secure_master(tmp_path / "m1") as master:
        await master.client(NO_CREDENTIALS).create(application("films"))
        # All that 0.7.0 has stored of its backups.
        await load_progress(master.backend.store, master.backend.cluster_id(), ())
    flags = f"--backup-to={folder.text}", "--backup-volumes", RARELY
    async with secure_master(tmp_path / "m1", *flags) as master:
        assert "which is incomplete" in await said(master, "backup now", 1)
        await master.client(NO_CREDENTIALS).create(application("later"))
        output = await until(lambda: said(master, "backup status", 1), lambda found: "/srv/later" in found)
        assert "Problem: Backups lack the path /srv/films in namespace default. Earlier" in output
        await until(lambda: master.run("status"), lambda found: "backup include /srv/films" in found[1])
        await said(master, "backup exclude films")
        assert "Problem" not in await said(master, "backup status")


async def test_masters_with_flags_or_without_restic_are_named(folder, tmp_path, monkeypatch):
    line = enabling(Backups(folder, tmp_path))
    flags = f"--backup-to={tmp_path}/elsewhere", RARELY
    remove_restic(monkeypatch, tmp_path)
    async with (
        secure_master(tmp_path / "m1", "--name=m1") as first,
        secure_master(tmp_path / "m2", "--name=m2", f"--join={first.address}", *flags),
    ):
        output = await until(lambda: said(first, line, 1), lambda found: "m2" in found)
    assert "master m1 has no restic 0.18, and cannot download it" in output
    assert "master m2 takes backups by its own flags: remove --backup-to" in output


async def test_disabling_leaves_the_backups(folder, tmp_path):
    line = enabling(Backups(folder, tmp_path))
    async with secure_master(tmp_path / "m1") as master:
        await said(master, line)
        assert f"Those in {folder.text} stay" in await said(master, "backup disable")
        assert "Backups: off" in await said(master, "backup status")
        assert "run `orchestra backup enable`" in await said(master, "backup now", 1)
        assert len(await listed(folder)) == 1
        await said(master, line)
        assert len(await listed(folder)) == 2


async def test_a_restored_cluster_pauses_its_backups_until_they_are_resumed(folder, tmp_path):
    backups = Backups(folder, tmp_path)
    async with secure_master(tmp_path / "old") as master:
        await master.good("cluster rotate-secret-key")
        await said(master, enabling(backups))
    assert (await typed(f"snapshot restore {backups.words} --data-dir {tmp_path}/new"))[0] == 0
    async with secure_master(tmp_path / "new") as master:
        for command in ("backup status", "status", "doctor", "backup now"):
            output = "".join((await master.run(command))[1:])
            assert "are paused, because this cluster was restored" in output, command
            flags = f" --server={master.address}" if command in ("status", "doctor") else ""
            assert f"`orchestra backup enable{flags}` resumes them" in output, command
        assert len(await listed(folder)) == 1
        assert "No backups of such data" in await said(master, "backup list")
        await said(master, "backup enable")
        report = json.loads(await master.good("backup status -o json"))
        assert (report["paused"], report["problems"]) == (False, [])
    assert len(await listed(folder)) == 2


async def test_an_older_series_is_used_although_its_last_backup_is_damaged(tmp_path):
    (tmp_path / "password").write_text("correct horse battery staple")
    line = f"backup enable {tmp_path}/backups --password-file {tmp_path}/password"
    async with secure_master(tmp_path / "old") as master:
        await master.good("create namespace shop")
        await master.good("create deployment web -n shop --image=none --replicas=0")
        await said(master, line)
        await said(master, "backup now")
    newest = max((tmp_path / "backups").glob("*.snapshot"))
    newest.write_bytes(newest.read_bytes()[:1000])
    async with secure_master(tmp_path / "new") as master:
        await said(master, line)
        assert "see `orchestra backup list`" in await said(master, "backup restore", 1)
        assert "deployment.apps/web created" in await said(master, "backup restore shop")


async def test_volumes_are_saved_unless_they_are_turned_off(folder, tmp_path):
    line = enabling(Backups(folder, tmp_path))
    async with site_of() as site:
        await filled_claims(site, tmp_path, "a")
        assert "not backed up, because backups have --volumes=false" in await site.type(
            f"{line} --volumes=false"
        )
        await site.type(line)
        (item,) = json.loads(await site.type("backup status -o json"))["items"]
        assert item["state"] == "Saved"


async def test_an_open_cluster_encrypts_its_backups_and_later_the_setting(folder, tmp_path):
    async with secure_master(tmp_path / "m1", "--insecure") as master:
        assert "warning: this cluster is open" in await said(master, enabling(Backups(folder, tmp_path)))
        (name,) = await listed(folder)
        assert encryption.is_encrypted(folder.location / name)
        assert files_with(folder.location, *SECRETS) == []
        await said(master, "cluster secure")

        async def files_in_clear():
            return files_with(tmp_path / "m1", *SECRETS)

        await until(files_in_clear, lambda found: not found, retry_on=FileNotFoundError)
        await said(master, "backup now")


@pytest.mark.exhaustive
async def test_a_rebuilt_cluster_restores_from_the_old_series_and_not_from_a_neighbour(bucket, tmp_path):
    line = enabling(Backups(bucket, tmp_path))
    async with site_of() as old:
        data, _ = await filled_claims(old, tmp_path, "a", "b")
        content = (data / "rows").read_bytes()
        await old.type("create namespace shop")
        await old.type("create secret generic login -n shop --from-literal=password=old")
        await old.type("create deployment web -n shop --image=none --replicas=0")
        await old.type(line)
    async with site_of() as site, site_of() as neighbour:
        data, other = await filled_claims(site, tmp_path, "a", "b")
        (data / "rows").write_bytes(bytes(len(content)))
        (other / "rows").write_text("fresh")
        await filled_claims(neighbour, tmp_path, "a")
        await neighbour.type(line)
        await site.type(line)
        assert "`orchestra backup restore volume/a -n default`" in await site.type("backup status", 1)
        await site.type("backup now --accept b")
        assert "volume/b" not in await site.type("backup status", 1)
        await site.type("backup restore b")
        assert (other / "rows").read_text() == "fresh"
        assert "claim default/a: it was created again" in await site.type("backup restore", 1)
        await site.type("backup restore a")
        assert (data / "rows").read_bytes() == content
        await site.type("backup status")
        assert "--series chooses the backups of another cluster" in await site.type("backup list")
        await site.type("backup restore shop")
        assert (await site.client.get("secret", "shop", "login")).data["password"] == b"old"
