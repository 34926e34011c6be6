"""`orchestra volume` and replicated volumes, on clusters of real processes."""

import asyncio
import io
import os
import re
import shlex
import shutil
from functools import partial

import pytest

from orchestra.base.errors import ApiError
from orchestra.cli.main import run
from orchestra.objects import volumes
from orchestra.objects.kinds import (
    DEPLOYMENT,
    EVENT,
    PERSISTENT_VOLUME,
    PERSISTENT_VOLUME_CLAIM,
    POD,
    STORAGE_CLASS,
)
from orchestra.objects.volumes.copies import read_copies
from orchestra.objects.volumes.pauses import MAX_PAUSE
from tests.conformance.claims import storage_class, user
from tests.conformance.place import message, workload_manifest
from tests.integration.clusters import PATIENT_COMMAND, cluster_of, until_objects
from tests.integration.test_cluster import ready
from tests.needs import needs_root
from tests.waiting import until

WAIT_SECONDS = 240
# Each row goes to `a`, then to `z`. A copy that is not of one moment has more rows in `z`, which it reads later.
WRITER = """
cd /data; touch a z; echo start >> runs
trap 'while [ -e linger ]; do sleep 0.05; done; echo end >> runs; exit' TERM
while :; do echo row >> a; echo row >> z; sleep PAUSE; done
"""
# Each pause starts a process. The short default pause makes `is_of_one_moment` more sensitive.
SLOW_ROW_SECONDS = 0.05


class Database:
    """A workload whose pod keeps writing to the claim `data`."""

    def __init__(self, cluster, client):
        self.cluster, self.client = cluster, client

    async def create(self, manifest):
        obj = message(manifest)
        obj.metadata.namespace = "" if manifest["kind"] == "StorageClass" else "default"
        await self.client.create(obj)

    async def start(self, storage_class, kind="Deployment", *, row_seconds=0.01):
        """Returns the node with the data, and the other one. row_seconds: the pause between two rows."""
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}}
        await self.create(claim | {"spec": spec | {"storageClassName": storage_class}})
        mounts = [{"name": "data", "mountPath": "/data"}]
        command = ["sh", "-c", WRITER.replace("PAUSE", str(row_seconds))]
        workload = workload_manifest(
            kind, "db", 1, {"name": "db", "command": command, "volumeMounts": mounts}
        )
        workload["spec"]["template"]["spec"].update(
            volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
            terminationGracePeriodSeconds=WAIT_SECONDS,
        )
        await self.create(workload)
        await ready(self.client, "db", 1)
        (self.volume,) = (await self.client.list(PERSISTENT_VOLUME, "")).items
        node = volumes.node_of(self.volume)
        await self.writes_on(node)
        return node, {"n1": "n2", "n2": "n1"}[node]

    def home(self, node):
        return self.cluster.data_dir / node / volumes.home_of(self.volume)

    async def writes_on(self, node):
        path = self.home(node) / "data/z"
        before = await until(lambda: path.stat().st_size, retry_on=FileNotFoundError)
        await until(lambda: path.stat().st_size, lambda found: found != before, retry_on=FileNotFoundError)

    async def type(self, line, code=0):
        out = io.StringIO()
        words = ["volume", *shlex.split(line), "--server", self.cluster.server, PATIENT_COMMAND]
        assert await asyncio.wait_for(run(words, out=out, err=out), WAIT_SECONDS) == code, out.getvalue()
        return out.getvalue()

    async def until(self, holds):
        def enough(found):
            (self.volume,) = found.values()
            return bool(holds(read_copies(self.volume)))

        await until_objects(self.client, PERSISTENT_VOLUME, "", enough)
        return read_copies(self.volume)

    async def event(self, reason):
        await until_objects(
            self.client, EVENT, "default", lambda all_: any(e.reason == reason for e in all_.values())
        )


def is_of_one_moment(folder):
    return (folder / "a").stat().st_size - (folder / "z").stat().st_size in (0, len("row\n"))


def waits_for_data(events, pod):
    return any(each.involvedObject.name == pod and "waiting for data" in each.message for each in events)


async def replace_folder_under_the_pod(db, node):
    """The pod keeps the former folder, which is a problem even after it has restarted with the new one."""

    async def status():
        out = io.StringIO()
        await run(["status", "--server", db.cluster.server, PATIENT_COMMAND], out=out, err=out)
        return out.getvalue()

    data, aside = db.home(node) / "data", db.home(node) / "aside"
    data.rename(aside)
    shutil.copytree(aside, data)
    await until(status, lambda said: f"has moved to {aside}" in said and "move that back" in said)
    assert "is not the folder that its running pod uses" in await db.type("snapshot data stale", 1)
    (pod,) = (await db.client.list(POD, "default")).items
    await db.create(user("second", "true"))
    await until(lambda: db.client.list(EVENT, "default"), lambda found: waits_for_data(found.items, "second"))
    await db.client.delete(POD, "default", "second")
    await db.client.delete(POD, "default", pod.metadata.name)
    await db.writes_on(node)
    said = await until(status, lambda said: "cannot provide" not in said)
    assert "newest data may be elsewhere" in said
    assert f"has moved to {aside}" in said
    words = shlex.split(re.search(r"`orchestra (annotate [^`]*)`", said)[1])
    assert await run([*words, "--server", db.cluster.server, PATIENT_COMMAND], out=io.StringIO()) == 0
    await until(status, lambda said: "elsewhere" not in said)
    shutil.rmtree(aside)
    (data / "runs").write_text("start\n")


async def test_a_volume_is_snapshotted_moved_and_restored(tmp_path):
    async with cluster_of(2) as (cluster, client):
        db, blob = Database(cluster, client), os.urandom(20 << 20)
        here, there = await db.start("local")
        (db.home(here) / "data/middle").write_bytes(blob)
        assert f"has snapshot one on node {here}" in await db.type("snapshot data one")
        assert is_of_one_moment(*(db.home(here) / "snapshots").iterdir())
        limit = partial(client.patch, PERSISTENT_VOLUME_CLAIM, "default", "data")
        for field in ("annotations", "labels"):
            with pytest.raises(ApiError, match="must be a duration"):
                await limit({"metadata": {field: {MAX_PAUSE: "10"}}}, "merge")
        await limit({"metadata": {"annotations": {MAX_PAUSE: "0s"}}}, "merge")
        assert MAX_PAUSE in await db.type("snapshot data unpaused", 1)
        await limit({"metadata": {"annotations": {MAX_PAUSE: None}}}, "merge")
        assert "is taken" in await db.type("snapshot data one", 1)
        await replace_folder_under_the_pod(db, here)
        assert 'no node "n9"' in await db.type("move data --to n9", 1)
        assert "not found" in await db.type("move nothing --to n1", 1)

        assert f"has moved from node {here} to {there}" in await db.type(f"move pvc/data --to {there}")
        await db.writes_on(there)
        data = db.home(there) / "data"
        assert (data / "runs").read_text().split() == ["start", "end", "start"]
        assert (data / "middle").read_bytes() == blob
        await db.event("CopyDeleted")
        await db.until(lambda copies: not copies.chores)
        assert not (db.home(here) / "data").exists()
        assert (await db.type("ls --no-headers")).split()[:6] == [
            "data",
            there,
            "1Gi",
            "local",
            "<none>",
            "1",
        ]

        (data / "middle").write_text("spoilt")
        await db.type("restore data one")
        await db.writes_on(there)
        assert (data / "middle").read_bytes() == blob
        assert "before-restore-" in await db.type("ls data")
        assert [path.read_text() for path in db.home(there).glob("snapshots/*/middle")] == ["spoilt"]

        (db.home(here) / "snapshots").rename(tmp_path / "unplugged")
        await until(lambda: db.type("ls"), lambda out: "1 of 2 snapshots missing" in out)
        (tmp_path / "unplugged").rename(db.home(here) / "snapshots")

        await db.type("rm data one")
        await db.until(lambda copies: not copies.chores)
        assert not db.home(here).exists()

        (data / "linger").touch()
        assert "the move to" in await db.type(f"move data --to {here} --timeout 0.1s", 1)
        await db.until(lambda copies: copies.task.stage == "stopping")
        assert "cancelled" in await db.type("cancel data")
        (data / "linger").unlink()
        await db.until(lambda copies: not copies.chores)
        assert not db.home(here).exists()
        await db.writes_on(there)

        await db.create(storage_class("ssd", parameters={"folder": str(tmp_path / "ssd")}))
        assert "has no folder" in await db.type("move data --class ssd", 1)
        (tmp_path / "ssd").mkdir()
        former = db.home(there)
        assert "has moved to class ssd" in await db.type("move data --class ssd")
        (spoilt,) = (await db.until(lambda copies: not copies.chores and not former.exists())).snapshots
        await db.writes_on(there)
        assert (tmp_path / "ssd" / former.name / "data/middle").read_bytes() == blob
        await db.type(f"restore data {spoilt.name}")
        assert (db.home(there) / "data/middle").read_text() == "spoilt"
        assert (await client.get(PERSISTENT_VOLUME_CLAIM, "default", "data")).spec.storageClassName == "ssd"
        await db.type("move data --class local")
        await db.until(lambda copies: not copies.chores and not any((tmp_path / "ssd").iterdir()))

        await db.type(f"snapshot data --to {here}")
        await client.delete(DEPLOYMENT, "default", "db")
        await client.delete(PERSISTENT_VOLUME_CLAIM, "default", "data")
        await until_objects(client, PERSISTENT_VOLUME, "", lambda found: not found)
        assert not any(db.home(node).exists() for node in (here, there))


async def test_a_move_survives_the_death_of_the_master_and_of_both_agents():
    async with cluster_of(2, keep=False) as (cluster, client):
        db, blob = Database(cluster, client), os.urandom(50 << 20)
        here, there = await db.start("local", row_seconds=SLOW_ROW_SECONDS)
        (db.home(here) / "data/middle").write_bytes(blob)
        # The pod does not end, so that the move cannot.
        (linger := db.home(here) / "data/linger").touch()
        await db.type(f"move data --to {there} --wait=false")
        assert "is busy with the move" in await db.type("snapshot data", 1)
        await until((db.home(there) / "draft/middle").exists)
        for process in (cluster.agents[there], cluster.agents[here], cluster.master):
            await db.until(
                lambda copies, first=process.name == there: first or copies.task.stage == "stopping"
            )
            cluster.kill(process)
            await cluster.restart(process)
        linger.unlink()
        await db.writes_on(there)
        assert (db.home(there) / "data/runs").read_text().split() == ["start", "end", "start"]
        assert (db.home(there) / "data/middle").read_bytes() == blob


@pytest.mark.parametrize("kind", [pytest.param("Deployment", marks=pytest.mark.exhaustive), "StatefulSet"])
@needs_root
async def test_the_pod_of_a_dead_machine_goes_on_from_the_replica_and_newer_data_is_kept(kind):
    flags = ("--node-lease=10s", "--node-eviction-grace=12s")
    async with cluster_of(2, master_flags=flags, keep=False) as (cluster, client):
        db = Database(cluster, client)
        await until_objects(
            client,
            STORAGE_CLASS,
            "",
            lambda found: any(each.metadata.name == "replicated" for each in found.values()),
        )
        often = await client.get(STORAGE_CLASS, "", "replicated")
        often.ClearField("metadata")
        often.metadata.name = "often"
        often.parameters.update(copySeconds="1", failoverSeconds="1")
        await client.create(often)
        here, there = await db.start("often", kind, row_seconds=SLOW_ROW_SECONDS)
        first = (await db.until(lambda copies: copies.replica and copies.replica.size)).replica
        last = (await db.until(lambda copies: copies.replica.size > first.size + 100)).replica
        assert f"{there} (" in await db.type("ls")

        cluster.kill_machine(cluster.agents[here])
        await db.writes_on(there)
        (db.home(here) / "data/late").write_text("never copied")
        data = db.home(there) / "data"
        assert (data / "runs").read_text().count("start") >= 2
        assert sum(path.stat().st_size for path in data.iterdir()) > last.size
        await db.event("VolumeFailover")

        await cluster.restart(cluster.agents[here])
        copies = await db.until(lambda copies: copies.snapshots and copies.replica)
        assert copies.replica.node == here
        out = io.StringIO()
        await run(["status", "--server", cluster.server, PATIENT_COMMAND], out=out, err=out)
        assert f"the snapshot {copies.snapshots[0].name} has its data" in out.getvalue()
        await db.type("ls data")
        await db.type(f"restore data {copies.snapshots[0].name}")
        assert (data / "late").read_text() == "never copied"

        await db.writes_on(there)
        out = io.StringIO()
        assert await run(["drain", there, "--server", cluster.server, PATIENT_COMMAND], out=out, err=out) == 0
        await db.writes_on(here)
        await db.until(lambda copies: copies.replica and copies.replica.node == there)
        assert (db.home(here) / "data/late").read_text() == "never copied"
