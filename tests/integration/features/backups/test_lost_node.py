"""Workloads whose node is lost for good, and whose owner has only a backup."""

import os
import shutil
import stat

import pytest
import pytest_asyncio

from orchestra.base.errors import BadRequest
from orchestra.objects.kinds import NODE, POD
from orchestra.objects.pods.readiness import is_ready
from orchestra.pb.backups_v1_pb2 import VolumeInput
from tests.integration.features.compose.site import open_site
from tests.needs import needs, needs_root
from tests.waiting import until

pytestmark = [pytest.mark.asyncio, needs_root, needs("nft", "busybox")]

PROJECT = """
services:
  db:
    image: busybox
    restart: always
    stop_grace_period: 1s
    command: [sleep, "999"]
    volumes: [{}]
volumes: {{rows: {{}}}}
"""
PLAIN = """
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: default}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - {name: db, image: busybox, command: [sleep, "999"], volumeMounts: [{name: rows, mountPath: /data}]}
  volumeClaimTemplates:
    - metadata: {name: rows}
      spec: {storageClassName: local, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
"""
OWNER = 1234


@pytest_asyncio.fixture
async def site(tmp_path):
    """Only n1 exists at first. The agents of n2 and n3 register again in `lose_n1`."""
    async with open_site(tmp_path, nodes=3) as opened:
        for name in ("n2", "n3"):
            await remove(opened, name)
        yield opened


def agent(site, name):
    return next(each for each in site.cluster.members() if each.name == name)


async def remove(site, name):
    site.cluster.kill_machine(agent(site, name))
    await site.client.delete(NODE, "", name)


async def lose_n1(site):
    site.cluster.kill_machine(agent(site, "n1"))
    for name in ("n2", "n3"):
        await site.cluster.restart(agent(site, name))
    await until(
        lambda: site.client.list(NODE),
        lambda nodes: {each.metadata.name for each in nodes.items if is_ready(each)} == {"n2", "n3"},
    )
    await site.client.delete(NODE, "", "n1")


async def wait_for_db(site, namespace, nodes):
    def is_running(pods):
        return any(is_ready(each) and each.spec.nodeName in nodes for each in pods.items)

    await until(lambda: site.client.list(POD, namespace), is_running)


async def run_in_db(site, folder, namespace, script, nodes=("n2", "n3")):
    await wait_for_db(site, namespace, nodes)
    return (await folder.type(f"exec -n {namespace} db-0 -- sh -c '{script}'")).out


async def printed(folder, line):
    async with folder.start(line) as process:
        return (await process.communicate())[0].decode()


async def deploy(site, name, mounts):
    project = site.project(name, PROJECT.format(mounts), {"conf": "+conf"})
    await project.type("compose up -d")
    await run_in_db(site, project, name, f"printf {name} >/data/rows", nodes=["n1"])
    return project


async def test_one_command_brings_back_projects_and_a_stateful_set(site, tmp_path):
    notes = await deploy(site, "notes", "rows:/data, ./conf:/conf:ro")
    wiki = await deploy(site, "wiki", "./data:/data, ./conf:/conf:ro")
    admin = site.project("admin", "", {"plain.yaml": PLAIN})
    await admin.type("apply -f plain.yaml")
    await run_in_db(site, admin, "default", "printf plain >/data/rows", nodes=["n1"])
    for path, mode in ((notes.path, 0o750), (notes.path / "conf", 0o640)):
        os.chown(path, OWNER, OWNER)
        path.chmod(mode)
    assert "5 of 5 volumes" in (await admin.type(f"snapshot save {tmp_path}/backup --volumes")).out

    async def chunks():
        yield b""

    # The namespace has mounted this file, but may not write to it.
    folder = {"namespace": "notes", "path": str(notes.path / "conf"), "nodes": ["n1"], "is_read_only": True}
    with pytest.raises(BadRequest, match="no pod of the namespace has mounted"):
        await site.client.put_folder(VolumeInput(host_folder=folder), chunks())

    await lose_n1(site)
    assert "backup restore volume/rows" in (await notes.type("compose up -d", code=1)).err
    shutil.rmtree(notes.path)
    # The new node has a fresh clone of this project.
    (wiki.path / "data/rows").rename(wiki.path / "data/.gitkeep")
    await until(lambda: printed(admin, "status"), lambda text: "notes/rows lacks its data" in text)
    await until(lambda: printed(admin, "why statefulset/db -n notes"), lambda text: "backup restore" in text)
    await admin.type("delete pod db-0 --force")
    await until(lambda: site.client.list(POD, "default"), lambda pods: "Unschedulable" in str(pods.items))
    why = await printed(admin, "why pod/db-0")
    assert "which no longer exists" in why
    assert "backup restore" in why

    said = await admin.type(f"snapshot restore-volumes {tmp_path}/backup")
    assert "Warning" not in said.err
    for name in ("notes", "wiki"):
        assert await run_in_db(site, admin, name, "cat /data/rows /conf") == f"{name}+conf"
    assert await run_in_db(site, admin, "default", "cat /data/rows") == "plain"
    found = [each.stat() for each in (notes.path, notes.path / "conf")]
    assert [(each.st_uid, stat.S_IMODE(each.st_mode)) for each in found] == [(OWNER, 0o750), (OWNER, 0o640)]
    assert (await admin.type(f"snapshot restore-volumes {tmp_path}/backup")).out.count("keeps the data") == 5
    assert "5 of 5 volumes" in (await admin.type(f"snapshot save {tmp_path}/next --volumes")).out


async def test_a_path_that_no_backup_has_keeps_only_its_workload_waiting(site, tmp_path):
    (tmp_path / "media").mkdir()
    (tmp_path / "media/film").write_text(" film")
    films = await deploy(site, "films", f"rows:/data, {tmp_path}/media:/media:ro")
    music = await deploy(site, "music", f"./data:/data, {tmp_path}/media:/media:ro")
    await films.type(f"snapshot save {tmp_path}/backup --volumes")
    await lose_n1(site)
    shutil.rmtree(music.path / "data")

    said = await films.type(f"snapshot restore-volumes {tmp_path}/backup")
    assert said.out.count("is restored") == 2
    assert said.err.count(f"the backup lacks {tmp_path}/media. Put that on node n2") == 2
    await films.type("compose up -d")
    assert await run_in_db(site, films, "films", "cat /data/rows /media/film") == "films film"
    await films.type(f"snapshot restore-volumes {tmp_path}/backup --allow-empty")
    assert await run_in_db(site, films, "music", "cat /data/rows /media/film") == "music film"
    await music.type("compose up -d")


@pytest.mark.exhaustive
async def test_a_namespace_is_restored_on_nodes_with_other_names(site, tmp_path):
    notes = await deploy(site, "notes", "rows:/data, ./conf:/conf:ro")
    await notes.type(f"snapshot save {tmp_path}/backup --volumes")
    await notes.type("delete namespace notes")
    await lose_n1(site)
    (notes.path / "conf").unlink()
    await notes.type(f"snapshot restore-namespace {tmp_path}/backup notes")
    assert await run_in_db(site, notes, "notes", "cat /data/rows /conf") == "notes+conf"
