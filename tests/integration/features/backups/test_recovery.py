"""`orchestra backup list` and `backup restore`, with the cluster's own setting."""

import json
import os
import shutil

import pytest
import pytest_asyncio

from orchestra.features.backups.control.recovery.catalog import locked
from orchestra.features.backups.control.restoring.history import SourceName
from orchestra.objects.kinds import NAMESPACE, POD
from orchestra_agent.volumes.persistent_volumes.folder_names import HALF_RESTORED
from tests.integration.features.backups.restic_clusters import PASSWORD
from tests.integration.features.backups.test_folders import mounted
from tests.integration.features.compose.site import open_site
from tests.needs import needs, needs_root
from tests.waiting import until

pytestmark = [pytest.mark.asyncio(loop_scope="module"), needs_root, needs("nft", "busybox", "restic")]

PHOTOS = """
services:
  web_ui:
    image: busybox
    restart: always
    stop_grace_period: 1s
    command: [sleep, "999"]
    volumes: ["./uploads:/srv/uploads"]
  db:
    image: busybox
    restart: always
    stop_grace_period: 1s
    command: [sh, -c, 'exec sleep 999 3>>/data/log']
    volumes: ["db_data:/data"]
    labels: {orchestra.dev/backup-command: echo dumped}
volumes: {db_data: {}}
"""


async def enable(project, root):
    (root / "password").write_text(PASSWORD)
    flags = f"--password-file {root}/password '--schedule=@every 480000h'"
    await project.type(f"backup enable {root}/backups {flags}")


async def shell(project, service, script):
    return (await project.type(f"compose exec -T {service} sh -c '{script}'")).out


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def site(tmp_path_factory):
    async with open_site(tmp_path_factory.mktemp("site"), nodes=1) as opened:
        yield opened


@pytest_asyncio.fixture(autouse=True, loop_scope="module")
async def clean_up(site):
    """Keeps later tests from saving this test's projects, and the master from retrying their sources."""

    async def namespaces():
        return {each.metadata.name for each in (await site.client.list(NAMESPACE)).items}

    before = await namespaces()
    yield
    await site.client.backups.disable()
    for name in await namespaces() - before:
        await site.client.delete(NAMESPACE, "", name)
    await until(namespaces, before.issuperset)


async def test_files_volumes_and_a_deleted_project_come_back(site, tmp_path):
    photos = site.project("photos", PHOTOS, {"uploads/albums/a.jpg": "first", "uploads/albums/b.jpg": "b"})
    albums = photos.path / "uploads/albums"
    await photos.type("compose up -d")
    await shell(photos, "db", "mkdir /data/tables; echo precious rows >/data/tables/rows")
    assert "backups are off" in (await photos.type("backup list", code=1)).err
    odd = photos.path / "uploads" / os.fsdecode(b"caf\xe9.txt")
    odd.write_text("odd")
    photos.write("uploads/2025/big", "only copy")
    assert "does not exist" in (await photos.type("backup exclude ./uploads/2052", code=1)).err
    await photos.type("backup exclude ./uploads/2025")
    await photos.type("annotate pvc db-data -n photos orchestra.dev/backup-exclude=*.tmp")
    await enable(photos, tmp_path)
    status = (await photos.type("backup status")).out
    assert ("Saved: without /2025" in status, "Saved: without *.tmp" in status) == (True, True)
    (albums / "a.jpg").write_text("second")
    (albums / "b.jpg").unlink()
    await photos.type("backup now")
    items = json.loads((await photos.type("backup list photos -o json")).out)["items"]
    assert sorted(each["title"] for each in items) == ["./uploads", "db_data", "service/db"]
    first = items[0]["backups"][0]["taken"]

    # Single files, while the pods run.
    pods = {each.metadata.uid for each in (await site.client.list(POD, "photos")).items}
    assert (await photos.type("backup list photos albums/a.jpg")).out.count("albums/a.jpg") == 2
    await photos.type(f"backup restore web_ui /srv/uploads/albums --at {first} --output {tmp_path}")
    assert sorted(os.listdir(tmp_path / "albums")) == ["a.jpg", "b.jpg"]
    assert (await photos.type("backup restore db dump --output -")).out == "dumped\n"
    assert first in (await photos.type("backup restore photos albums/b.jpg")).err
    await photos.type(f"backup restore photos albums/a.jpg --at {first}")
    assert [each.read_text() for each in sorted(albums.iterdir())] == ["first", "second", "b"]
    await shell(photos, "db", "rm -r /data/tables")
    await photos.type("backup restore db_data tables/rows")
    assert await shell(photos, "db", "cat /data/tables/rows; ls -A /data") == "precious rows\nlog\ntables\n"
    assert "log is in use by sleep" in (await photos.type("backup restore db log", code=1)).err
    odd.unlink()
    assert "caf\\xe9.txt is restored" in (await photos.type(f"backup restore photos {odd.name}")).out
    await photos.type(f"backup restore photos {odd.name} --output {tmp_path}")
    assert odd.read_text() == (tmp_path / odd.name).read_text() == "odd"
    assert "caf\\xe9.txt" in (await photos.type(f"backup list photos {odd.name}")).out
    assert "caf\\xe9.txt2" in (await photos.type(f"backup restore photos {odd.name}2", code=1)).err
    assert {each.metadata.uid for each in (await site.client.list(POD, "photos")).items} == pods

    # What backups leave out stays in place, even if they no longer do.
    await shell(photos, "db", "echo kept >/data/tables/a.tmp")
    await photos.type("backup include ./uploads/2025")
    await photos.type("backup restore photos")
    await photos.type("compose up -d")
    assert await shell(photos, "web_ui", "cat /srv/uploads/2025/big") == "only copy"
    assert await shell(photos, "db", "cat /data/tables/a.tmp") == "kept\n"

    # The volume starts afresh, and a backup saves it empty.
    await photos.type("compose down -v")
    await photos.type("compose up -d")
    await photos.type("backup now")
    for command in (
        "backup restore",
        f"snapshot restore-volumes {tmp_path}/backups --password-file {tmp_path}/password",
    ):
        assert "claim photos/db-data: it was created again" in (await photos.type(command, code=1)).err
    await photos.type("backup restore db")
    await photos.type("compose up -d")
    assert await shell(photos, "db", "cat /data/tables/rows") == "precious rows\n"

    await photos.type("compose down -v")
    await photos.type("backup now")
    await photos.type("backup restore photos")
    await photos.type("compose up -d")
    assert await shell(photos, "db", "cat /data/tables/rows") == "precious rows\n"

    # Once a lost folder is restored, nothing advises another restore. A retry would come after 30 s.
    await photos.type("compose stop web_ui")
    shutil.rmtree(photos.path / "uploads")
    await photos.type("backup now", code=1)
    assert "backup restore ./uploads" in str((await site.client.backups.report()).problems)
    await photos.type("backup restore ./uploads")
    await until(site.client.backups.report, lambda report: "backup restore" not in str(report), seconds=15)


WIKI = """
services:
  db:
    image: busybox
    restart: always
    stop_grace_period: 1s
    command: [sh, -c, 'seq 9999 >/data/system; touch /data/rows; exec sleep 999']
    volumes: ["pg:/data"]
    labels: {orchestra.dev/backup-command: "echo schema of the wiki; cat /data/rows"}
volumes: {pg: {}}
"""


async def test_a_restore_does_not_guess_between_a_fresh_database_and_the_old_one(site, tmp_path):
    wiki = site.project("wiki", WIKI, {})
    await wiki.type("compose up -d")
    await shell(wiki, "db", "echo old >/data/rows")
    await enable(wiki, tmp_path)
    await wiki.type("compose down -v")
    await wiki.type("compose up -d")
    await wiki.type("backup now")

    async def offers(command):
        lines = (await wiki.type(command, code=1)).err.splitlines()
        return [each.removeprefix("  orchestra ") for each in lines if each.startswith("  orchestra ")]

    old, new, _ = await offers("backup restore wiki dump --output -")
    assert (await wiki.type(old.replace("=.", "=-"))).out.endswith("old\n")
    assert (await wiki.type(new.replace("=.", "=-"))).out.endswith("wiki\n")
    await wiki.type((await offers("backup restore wiki"))[0])
    await wiki.type("compose up -d")
    await shell(wiki, "db", "echo more >>/data/rows")
    await wiki.type("backup now")

    # The restored volume is in no doubt, even after it is gone.
    await wiki.type("compose down -v")
    said = await wiki.type("backup restore wiki rows --output -")
    assert (said.out, "afresh" in said.err) == ("old\nmore\n", False)

    await wiki.type("compose up -d")
    await wiki.type("backup now")
    await wiki.type((await offers("backup restore wiki rows"))[2])
    assert (await wiki.type("backup restore wiki rows --output -")).out == ""


async def test_a_folder_with_a_second_disk_is_restored_with_all_of_its_application_or_not_at_all(
    site, tmp_path
):
    text = WIKI.replace('"pg:/data"', '"./data:/data", "./files:/files"').replace(
        "backup-command", "backup-exclude"
    )
    media = site.project("media", text, {"data/a": "saved", "files/a": "saved"})
    disk, point = tmp_path / "disk", media.path / "files/ext"
    disk.mkdir()
    point.mkdir()
    files = [media.path / "data/a", media.path / "files/a", disk / "a"]
    with mounted(disk, point):
        media.write("files/ext/a", "saved")
        await media.type("compose up -d")
        await enable(media, tmp_path)
    for each in files:
        each.write_text("newer")
    for path in ("", "ext/a"):
        assert f"not mounted at {point}" in (await media.type(f"backup restore media {path}", code=1)).err
    assert ([each.read_text() for each in files], os.listdir(point)) == (["newer"] * 3, [])

    with mounted(disk, point):
        await media.type("backup restore media ext/a")
        assert [each.read_text() for each in files] == ["newer", "newer", "saved"]
        (disk / "a").write_text("newer")
        # A restore was killed.
        (media.path / "files" / HALF_RESTORED).mkdir()
        await media.type("delete pod db-0 -n media")
        await until(site.client.summary, lambda summary: "HalfRestored" in str(summary.problems))
        assert "repeat that restore" in (await media.type("why statefulset/db -n media", code=3)).out
        assert "mix of old and new" in (await media.type("backup restore media ext/a", code=1)).err
        (lock,) = site.cluster.data_dir.glob("*/restore-downloads.lock")
        sources = [
            it
            for it in (await site.client.backups.report(with_sources=True)).sources
            if it.title == "./files"
        ]
        with locked(lock, {SourceName("media", each.name): "" for each in sources}):
            assert "is running: wait" in (await media.type("backup restore media", code=1)).err
        await media.type("backup restore media")
        assert [each.read_text() for each in files] == ["saved"] * 3
        await media.type("compose up -d")
        await media.type("backup disable")
        await media.type("delete namespace media")


async def test_a_backup_names_each_source_that_it_counts_as_missing(site, tmp_path):
    pipes = site.project("pipes", WIKI.replace('"pg:/data"', '"./data:/data", "./pipe:/pipe"'), {})
    os.mkfifo(pipes.path / "pipe")
    await pipes.type("compose up -d")
    said = await pipes.type(f"snapshot save {tmp_path}/backup --volumes")
    assert "It lacks the path ./pipe in namespace pipes" in said.err


SHARED = """
services:
  db:
    image: busybox
    restart: always
    stop_grace_period: 0s
    command: [sleep, "999"]
    volumes: ["store:/data"]
volumes: {store: {name: pad_data}}
"""


async def test_a_volume_is_restored_under_each_project_that_uses_it(site, tmp_path):
    old, new = site.project("pad", SHARED), site.project("pad3", SHARED)

    async def restore():
        await shell(new, "db", "echo spoiled >/data/rows")
        await new.type("backup restore pad3")
        await new.type("compose up -d")
        return await shell(new, "db", "cat /data/rows")

    await old.type("compose up -d")
    await shell(old, "db", "echo first >/data/rows")
    await enable(old, tmp_path)
    await new.type("compose up -d")
    assert "shared by pad/pad-data" in (await new.type("volume ls -n pad3")).out
    assert "pad_data" in (await new.type("backup list pad3")).out
    assert await restore() == "first\n"
    await old.type("compose up -d")
    assert await shell(old, "db", "cat /data/rows") == "first\n"

    await old.type("delete namespace pad")
    await new.type("wait pvc/pad-data -n pad3 --for=jsonpath={.spec.storageClassName}=local")
    assert "Bound" in (await new.type("volume ls -n pad3")).out
    assert await restore() == "first\n"
    fresh = site.project("fresh", SHARED.replace("pad", "fresh"))
    await fresh.type("compose up -d")
    assert "no backup has" in (await fresh.type("backup restore fresh", code=1)).err
