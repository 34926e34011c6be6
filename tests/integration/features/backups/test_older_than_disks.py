"""A store that is restored from an old backup believes what the nodes hold."""

import shutil

from orchestra.objects import volumes
from orchestra.objects.kinds import PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, POD
from orchestra.objects.volumes.versions import FAILURE, FOUND
from tests.conformance.claims import claim, user
from tests.integration.access.secure_master import typed
from tests.integration.clusters import PATIENT_COMMAND, cluster_of, until_objects
from tests.integration.features.volume_copies.test_volume_copies import Database


async def test_a_backup_older_than_a_move_a_snapshot_a_creation_and_a_deletion(tmp_path):
    async with cluster_of(2, keep=False) as (cluster, client):

        async def run(line):
            _, out, err = await typed(f"{line} --server {cluster.server} {PATIENT_COMMAND}")
            return out + err

        async def use(name, script, pod):
            await db.create(claim(name))
            await db.create(user(pod, script, name))
            await until_objects(client, POD, "default", lambda all_: phase(all_, pod) == "Succeeded")

        async def noted(name, annotation):
            def holds(found):
                ours = (each for each in found.values() if each.spec.claimRef.name == name)
                return any(annotation in each.metadata.annotations for each in ours)

            await until_objects(client, PERSISTENT_VOLUME, "", holds)

        db = Database(cluster, client)
        here, there = await db.start("local")
        await use("doomed", "true", "first")
        assert "saved" in await run(f"snapshot save {tmp_path}/backup")

        await db.type(f"move data --to {there}")
        await db.type("snapshot data later")
        (db.home(there) / "data/paid").touch()
        await client.delete(POD, "default", "first")
        await client.delete(PERSISTENT_VOLUME_CLAIM, "default", "doomed")
        await until_objects(client, PERSISTENT_VOLUME, "", lambda found: len(found) == 1)
        await use("young", "touch written", "second")

        cluster.kill(cluster.master)
        await cluster.master.watcher
        shutil.rmtree(store := cluster.data_dir / cluster.master.name)
        code, _, err = await typed(
            f"snapshot restore {tmp_path}/backup --data-dir {store} --name {store.name}"
        )
        assert code == 0, err
        await cluster.restart(cluster.master)

        for name, annotation in (("data", FOUND), ("young", FOUND), ("doomed", FAILURE)):
            await noted(name, annotation)
        await use("young", "test -e written", "third")
        await until_objects(
            client,
            POD,
            "default",
            lambda found: (
                {(pod.spec.nodeName, pod.status.phase) for key, pod in found.items() if "/db-" in key}
                == {(there, "Running")}
            ),
        )
        await db.writes_on(there)
        assert volumes.node_of(await client.get(PERSISTENT_VOLUME, "", db.volume.metadata.name)) == there
        assert (db.home(there) / "data/paid").exists()
        assert (db.home(there) / "data/runs").read_text().split() == ["start", "end"] * 2 + ["start"]
        assert "later" in await db.type("ls data")
        said = await run("doctor")
        assert f"the volume's data is on node {there}, not on {here}" in said
        assert "erased because its claim was deleted" in said


def phase(pods, name):
    return f"default/{name}" in pods and pods[f"default/{name}"].status.phase
