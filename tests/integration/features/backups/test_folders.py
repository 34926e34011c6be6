"""The bind mounts and the dumps of Compose projects, through backups and back."""

import contextlib
import os
import shutil
import subprocess
from pathlib import Path

import pytest
import pytest_asyncio

from orchestra.base.errors import BadRequest
from orchestra.features.compose.project_files import origin_of, store_files
from orchestra.objects.kinds import POD, SECRET
from orchestra.pb.backups_v1_pb2 import VolumeInput
from orchestra.pb.copies_v1_pb2 import SmallFile
from tests.integration.features.backups import restic_clusters
from tests.integration.features.compose.site import open_site
from tests.needs import needs, needs_root
from tests.waiting import until

pytestmark = [pytest.mark.asyncio(loop_scope="module"), needs_root, needs("nft", "busybox", "restic")]

VAULT = """
services:
  app:
    image: busybox
    restart: always
    stop_grace_period: 1s
    command: [sh, -c, 'cat /data/rows >/data/seen; exec sleep 999']
    volumes: ["./data:/data", "./state.json:/state.json"]
    labels:
      orchestra.dev/backup-exclude: "*.tmp"
      orchestra.dev/backup-command: cat /data/dump | cat
  worker:
    image: busybox
    stop_grace_period: 1s
    command: [sleep, "999"]
    volumes: ["./data/inner:/inner", "./data/cache:/cache"]
    labels: {orchestra.dev/backup-skip-paths: /cache}
"""
FILES = {
    ".env": "A=old",
    "data/rows": "saved",
    "data/inner/a": "inner",
    "data/b.tmp": "junk",
    "data/dump": "rows",
    "state.json": "{}",
}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def site(tmp_path_factory):
    async with open_site(tmp_path_factory.mktemp("site"), nodes=2) as opened:
        yield opened


@pytest_asyncio.fixture(loop_scope="module")
async def vault(site):
    project = site.project(f"vault{len(os.listdir(site.root))}", VAULT, FILES)
    await project.type("compose up -d")
    yield project
    # After a mere `compose down`, the backups of later tests would still save its folders.
    await project.type(f"delete namespace {project.path.name}")


async def running_pods(site, namespace):
    async def uids():
        pods = (await site.client.list(POD, namespace)).items
        alive = [each for each in pods if not each.metadata.HasField("deletionTimestamp")]
        return {each.metadata.uid for each in alive if each.status.phase == "Running"}

    return await until(uids, lambda found: len(found) == 2)


async def test_a_full_copy_restores_folders_and_files_and_keeps_what_was_there(site, vault, tmp_path):
    name, data, file = vault.path.name, vault.path / "data", tmp_path / "backup"
    said = await vault.type(f"snapshot save {file} --volumes")
    assert "3 of 3 volumes" in said.out
    assert f"It leaves out the path ./data/cache in namespace {name}" in said.err
    assert (await vault.type(f"snapshot dump {file} app -n {name}")).out == "rows"

    vault.write("data/rows", "newer")
    vault.write("state.json", "newer")
    vault.write("data/cache/only", "copy")
    assert (await vault.type(f"snapshot restore-volumes {file}")).out.count("keeps the data") == 2
    before = await running_pods(site, name)
    await vault.type(f"snapshot restore-volumes {file} ./data ./state.json -n {name}")
    assert before.isdisjoint(await running_pods(site, name))
    assert (await vault.type("compose exec -T app cat /data/rows /state.json")).out == "saved{}"
    assert (await vault.type("compose exec -T worker cat /inner/a")).out == "inner"
    assert (data / "b.tmp").read_text() == "junk"
    assert (await vault.type("compose exec -T worker cat /cache/only")).out == "copy"
    assert [each.read_text() for each in vault.path.glob("data.before-restore-*/rows")] == ["newer"]
    assert not list(vault.path.glob("*restoring"))

    # A stopped service is saved too. After the loss of the disk, its owner lets it start and write new files.
    await vault.type("compose stop")
    assert "2 of 2 volumes" in (await vault.type(f"snapshot save {file} --volumes")).out
    shutil.rmtree(data)
    (vault.path / "state.json").unlink()
    # As under Docker, the old container could not mount a directory where it has had the file.
    await vault.type(f"delete pods -n {name} -l orchestra.dev/compose-service=app")
    for path in ("./data", "./state.json"):
        await vault.type(f"volume start-empty {path} -n {name}")
    await vault.type("compose start worker")
    await vault.type("compose start app")
    await until((data / "seen").exists)
    said = await vault.type(f"snapshot restore-volumes {file}", code=1)
    assert (said.out.count("is restored"), (data / "seen").exists()) == (1, True)
    await vault.type(said.err.splitlines()[-1].strip().removeprefix("orchestra "))
    assert ((data / "rows").read_text(), (vault.path / "state.json").read_text()) == ("saved", "{}")
    assert (await vault.type(f"snapshot restore-volumes {file}")).out.count("keeps the data") == 2

    # In a new checkout, the services wait for their data, which no backup saves, until a restore brings it.
    await running_pods(site, name)
    await vault.type("compose down")
    assert "2 of 2 volumes" in (await vault.type(f"snapshot save {file} --volumes")).out
    shutil.rmtree(data)
    assert "1 of 1 volumes" in (await vault.type(f"snapshot save {file}2 --volumes")).out
    vault.write("data/.gitkeep", "")
    said = await vault.type("compose up -d app", code=1)
    assert said.err.index(f"backup restore ./data -n {name}") < said.err.index("volume start-empty ./data")
    await until(site.client.summary, lambda summary: "lacks its data" in str(summary.problems))
    assert f"backup restore ./data -n {name}" in (await vault.type("status", code=1)).out
    assert "it lacks its data" in (await vault.type(f"snapshot save {file}2 --volumes", code=1)).err
    assert os.listdir(data) == [".gitkeep"]
    # The project's files come back too, unless they exist.
    (vault.path / "compose.yaml").unlink()
    vault.write(".env", "A=newer")
    await vault.type(f"snapshot restore-volumes {file}")
    await vault.type(f"compose -p {name} files {tmp_path}/files")
    assert [(each / ".env").read_text() for each in (vault.path, tmp_path / "files")] == ["A=newer", "A=old"]
    await vault.type("compose up -d")
    assert (await vault.type("compose exec -T app cat /data/rows")).out == "saved"


async def test_listings_name_folders_and_dumps_as_a_restore_takes_them(site, vault):
    name = vault.path.name
    rows = (await vault.type(f"backup status -n {name} --no-headers")).out.splitlines()
    assert sorted(row.split()[1] for row in rows) == ["./data", "./data/cache", "./state.json", "service/app"]
    assert f"./data in {name}" in (await site.client.backups.report()).notes[0]


async def test_a_restore_that_cannot_fit_stops_no_pod(site, vault):
    async def chunks():
        yield b""

    name = vault.path.name
    before = await running_pods(site, name)
    node = (await site.client.get(POD, name, "app-0")).spec.nodeName
    folder = {"namespace": name, "path": str(vault.path / "data"), "nodes": [node], "size": 1 << 60}
    with pytest.raises(BadRequest, match="its disk can spare"):
        await site.client.put_folder(VolumeInput(host_folder=folder), chunks())
    assert await running_pods(site, name) == before


async def test_restic_saves_folders_and_exact_dumps_and_a_failed_dump_leads_to_the_last_good_one(
    site, vault, folder, tmp_path
):
    name = vault.path.name
    backups = restic_clusters.Backups(folder, tmp_path)
    cluster = restic_clusters.Site(site.cluster, site.client)
    content = bytes(range(256)) * 20_000
    (vault.path / "data/dump").write_bytes(content)
    await backups.take(cluster, restic_clusters.DAYS[0])

    vault.write("data/rows", "newer")
    await vault.type(f"snapshot restore-namespace {backups.words} {name} --to-namespace copy")
    await running_pods(site, "copy")
    assert (await vault.type("exec -n copy app-0 -- cat /data/rows /state.json")).out == "saved{}"
    assert (vault.path / "data/rows").read_text() == "newer"
    assert not (vault.path / "data.copy/b.tmp").exists()
    await vault.type("delete namespace copy")

    await vault.type(
        f"annotate -n {name} pod app-0 --overwrite 'orchestra.dev/backup-command=cat /data/dump /gone | cat'"
    )
    await vault.type(
        f"annotate -n {name} pods --all --overwrite "
        "orchestra.dev/backup-skip-paths=/data,/inner,/cache,/state.json"
    )
    await backups.take(cluster, restic_clusters.DAYS[1])
    assert sum("dump_service.app/snapshots/" in each for each in await backups.files()) == 1
    said = await vault.type(f"snapshot dump {backups.words} app -n {name}", code=1)
    assert "exited with code 1: cat: can't open '/gone'" in said.err
    async with vault.start(said.err.splitlines()[-1].strip().removeprefix("orchestra ")) as process:
        assert (await process.communicate())[0] == content


async def test_a_slow_dump_and_a_path_that_no_pod_may_mount_are_failed_sources(site, vault, tmp_path):
    settings = "'orchestra.dev/backup-command=echo begun; sleep 999' orchestra.dev/backup-timeout=1s"
    await vault.type(f"annotate -n {vault.path.name} pod app-0 --overwrite {settings}")
    tenant = site.project("tenant", VAULT, FILES | {"data/rows": "not the tenant's"})
    await tenant.type("create namespace tenant")
    await tenant.type("label namespace tenant pod-security.kubernetes.io/enforce=baseline")
    await tenant.type("apply -f compose.yaml")
    said = await tenant.type(f"snapshot save {tmp_path}/backup --volumes", code=1)
    await tenant.type("delete namespace tenant")
    assert "its command took more than 1 s" in said.err
    assert "lacks the path ./data in namespace tenant: no pod of the namespace has mounted" in said.err
    assert b"not the tenant's" not in (tmp_path / "backup").read_bytes()


NOTES = """
services:
  app:
    image: busybox
    stop_grace_period: 1s
    command: [sleep, "999"]
    volumes: ["./disk/docs:/docs", "./cache:/cache"]
    labels: {orchestra.dev/backup-skip-paths: /cache}
"""


@contextlib.contextmanager
def mounted(disk: Path, point: Path):
    subprocess.run(["mount", "--bind", disk, point], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", point], check=True)


async def test_a_folder_that_is_unmounted_hidden_or_moved_is_neither_saved_nor_restored(site, tmp_path):
    notes = site.project("notes", NOTES, {"cache/a": ""})
    disk, point, file = tmp_path / "disk", notes.path / "disk", tmp_path / "backup"
    (disk / "docs").mkdir(parents=True)
    (disk / "docs/a").write_text("saved")
    point.mkdir()
    restore = f"snapshot restore-volumes {file} -n notes"

    async def refused(why: str) -> None:
        assert why in (await notes.type(f"snapshot save {file}2 --volumes", code=1)).err
        assert why in (await notes.type(restore, code=1)).err

    with mounted(disk, point):
        await notes.type("compose up -d")
        await notes.type(f"snapshot save {file} --volumes")
        (point / "docs").rename(point / "docs.old")
        await until(
            site.client.summary, lambda summary: f"moved to {point}/docs.old" in str(summary.problems)
        )
        await refused(f"has moved to {point}/docs.old")
        (point / "docs.old").rename(point / "docs")
        await until(site.client.summary, lambda summary: "docs.old" not in str(summary.problems))
        (point / "docs").rename(point / "docs.old")
        await until(site.client.summary, lambda summary: "docs.old" in str(summary.problems))
        await notes.type("compose stop")
        await refused(f"was moved while its pod ran, to {point}/docs.old")
        (point / "docs.old").rename(point / "docs")

    await refused(f"its disk is not mounted at {point}")
    said = await notes.type(f"{restore} ./disk/docs", code=1)
    assert not os.listdir(point)
    await notes.type(said.err.splitlines()[-1].strip().removeprefix("orchestra "))
    await notes.type("compose up -d")
    with mounted(disk, point):
        await until(site.client.summary, lambda summary: "hidden beneath" in str(summary.problems))
        await refused("hidden beneath")

    # The project moves after its last backup, and only its node remembers that.
    await notes.type(f"snapshot save {file} --volumes")
    await notes.type("compose down")
    moved = site.project("moved", NOTES)
    for name in ("disk", "cache"):
        (notes.path / name).rename(moved.path / name)
    await moved.type("compose -p notes up -d")
    await moved.type("delete namespace notes")
    said = await moved.type(f"snapshot restore-namespace {file} notes", code=1)
    assert (f"it has moved to {moved.path}/disk/docs" in said.err, point.exists()) == (True, False)
    await moved.type(said.err.splitlines()[-2].strip().removeprefix("orchestra "))
    said = await moved.type(f"snapshot restore-namespace {file} notes")
    assert f"volume start-empty {notes.path}/cache" in said.err
    await moved.type("delete namespace notes")


async def test_compose_files_return_only_to_a_confirmed_folder_on_its_disk(site, tmp_path):
    disk, point, file = tmp_path / "disk", site.root / "usb", tmp_path / "backup"
    disk.mkdir()
    point.mkdir()
    text = NOTES.replace('"./disk/docs:/docs", "./cache:/cache"', '"db:/db"') + "volumes: {db: {}}"
    restore = f"snapshot restore-volumes {file} -n shop"
    with mounted(disk, point):
        shop = site.project("usb/shop", text, {})
        await shop.type("compose up -d")
        await shop.type(f"snapshot save {file} --volumes")
    elsewhere = site.project("elsewhere", "", {})
    assert f"not mounted at {point}" in (await elsewhere.type(restore, code=1)).err
    assert not os.listdir(point)
    with mounted(disk, point):
        shutil.rmtree(shop.path)
        await elsewhere.type(restore)
        assert (shop.path / "compose.yaml").read_text() == text.lstrip()

    # A master of 0.7.0 has stored this for any user.
    secret = await site.client.get(SECRET, "shop", "shop-compose-files")
    planted = origin_of(secret)._replace(folder=str(elsewhere.path))
    store_files(secret, [SmallFile(path="compose.override.yaml")], planted)
    await site.client.update(secret)
    assert "files FOLDER" in (await elsewhere.type(restore)).err
    assert os.listdir(elsewhere.path) == ["compose.yaml"]
    await elsewhere.type("delete namespace shop")


@pytest.mark.exhaustive
async def test_a_full_copy_restores_a_disk_inside_its_folder(site, tmp_path):
    media = site.project("media", NOTES, {"disk/docs/a": "saved", "disk/docs/ext/.keep": "", "cache/a": ""})
    disk, docs, file = tmp_path / "disk", media.path / "disk/docs", tmp_path / "backup"
    disk.mkdir()
    (disk / "b").write_text("saved")
    with mounted(disk, docs / "ext"):
        await media.type("compose up -d")
        await media.type(f"snapshot save {file} --volumes")
        for each in (docs / "a", disk / "b"):
            each.write_text("newer")
        await media.type(f"snapshot restore-namespace {file} media --overwrite")
        assert [each.read_text() for each in (docs / "a", disk / "b")] == ["saved"] * 2
        assert [each.read_text() for each in docs.rglob(".before-restore-*/*")] == ["newer"] * 2
        assert not list(docs.rglob(".orchestra-*"))
        await media.type("delete namespace media")
