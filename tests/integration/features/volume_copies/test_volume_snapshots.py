"""VolumeSnapshots and clones of Orchestra's own volumes, on a cluster of real processes."""

from orchestra.base.errors import NotFound
from orchestra.objects import volumes
from orchestra.objects.kinds import EVENT, PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, POD
from orchestra.objects.volumes.snapshots import GROUP
from tests.conformance.place import message
from tests.integration.clusters import cluster_of, until_objects
from tests.integration.features.volume_copies.test_volume_copies import Database, is_of_one_moment
from tests.waiting import until

SNAPSHOTS = f"volumesnapshots.{GROUP}"
CONTENTS = f"volumesnapshotcontents.{GROUP}"


def manifest(kind, name, **fields):
    metadata = {"name": name, "namespace": "default"} if kind == "VolumeSnapshot" else {"name": name}
    return {"apiVersion": f"{GROUP}/v1", "kind": kind, "metadata": metadata, **fields}


async def snapshot_is_ready(client, name):
    async def status():
        return (await client.get(SNAPSHOTS, "default", name)).get("status", {})

    return await until(status, lambda found: found.get("readyToUse"))


async def is_gone(client, kind, namespace, name):
    try:
        await client.get(kind, namespace, name)
    except NotFound:
        return True
    return False


async def ask_for_copy(db, name, source, node, size="1Gi"):
    """Creates a claim with a data source, and a pod on `node` that uses it."""
    await create_claim_and_pod(db, name, node, size, dataSource=source)


async def create_claim_and_pod(db, name, node, size="1Gi", **fields):
    """Creates a claim with these fields, and a pod on `node` that succeeds if the claim has data."""
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}, **fields}
    await db.create(
        {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec}
    )
    pod = message(
        {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": name, "namespace": "default"},
            "spec": {
                "nodeSelector": {"kubernetes.io/hostname": node},
                "restartPolicy": "Never",
                "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}],
                "containers": [
                    {
                        "name": "check",
                        "command": ["sh", "-c", 'test -s "$VOLUME_DATA/z"'],
                        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
                    }
                ],
            },
        }
    )
    await db.client.create(pod)


async def copied_folder(db, name, node):
    """Waits until the pod of `ask_for_copy` has found data, and returns the folder of its claim."""
    await until(lambda: db.client.get(POD, "default", name), lambda pod: pod.status.phase == "Succeeded")
    claim = await db.client.get(PERSISTENT_VOLUME_CLAIM, "default", name)
    volume = await db.client.get(PERSISTENT_VOLUME, "", claim.spec.volumeName)
    return db.cluster.data_dir / node / volumes.data_path(volume)


async def test_a_snapshot_outlives_its_claim_and_its_objects_as_backup_tools_expect():
    async with cluster_of(2) as (cluster, client):
        db = Database(cluster, client)
        storage_class = {
            "apiVersion": "storage.k8s.io/v1",
            "kind": "StorageClass",
            "metadata": {"name": "csi"},
        }
        await db.create(
            storage_class | {"provisioner": volumes.PROVISIONER, "parameters": {"volumeSource": "csi"}}
        )
        here, there = await db.start("csi")
        assert db.volume.spec.persistentVolumeSource.csi.driver == "local.orchestra.dev"
        source = {"source": {"persistentVolumeClaimName": "data"}}
        await client.create(manifest("VolumeSnapshot", "first", spec=source))
        status = await snapshot_is_ready(client, "first")
        assert status["restoreSize"] == "1Gi"
        content = await client.get(CONTENTS, "", status["boundVolumeSnapshotContentName"])
        handle = content["status"]["snapshotHandle"]
        snapshot_folder = cluster.data_dir / here / volumes.VOLUMES_FOLDER / handle / volumes.DATA_FOLDER
        assert is_of_one_moment(snapshot_folder)
        rows = (snapshot_folder / "z").read_text()

        await ask_for_copy(db, "clone", {"kind": "PersistentVolumeClaim", "name": "data"}, here)
        assert is_of_one_moment(await copied_folder(db, "clone", here))

        # Velero keeps only the handle, and then loses the application.
        name = content["metadata"]["name"]
        await client.patch(CONTENTS, "", name, {"spec": {"deletionPolicy": "Retain"}}, "merge")
        await client.delete(SNAPSHOTS, "default", "first")
        await client.delete(CONTENTS, "", name)
        await client.delete("deployments", "default", "db")
        await client.delete(PERSISTENT_VOLUME_CLAIM, "default", "data")
        await until(lambda: is_gone(client, CONTENTS, "", name))
        await until(lambda: not db.home(here).exists())

        spec = {
            "driver": volumes.PROVISIONER,
            "deletionPolicy": "Delete",
            "source": {"snapshotHandle": handle},
            "volumeSnapshotRef": {"namespace": "default", "name": "again"},
        }
        await client.create(manifest("VolumeSnapshotContent", "imported", spec=spec))
        source = {"source": {"volumeSnapshotContentName": "imported"}}
        await client.create(manifest("VolumeSnapshot", "again", spec=source))
        again = {"apiGroup": GROUP, "kind": "VolumeSnapshot", "name": "again"}
        await ask_for_copy(db, "small", again, there, size="1Mi")
        await ask_for_copy(db, "restored", again, there)
        assert (await copied_folder(db, "restored", there) / "z").read_text() == rows
        refusal = 'volumesnapshot "again" needs a claim of at least 1Gi'
        await until_objects(
            client, EVENT, "default", lambda found: any(e.message == refusal for e in found.values())
        )

        await client.delete(SNAPSHOTS, "default", "again")
        await db.event("SnapshotDeletePending")
        await client.delete(PERSISTENT_VOLUME_CLAIM, "default", "small")
        await until(lambda: is_gone(client, PERSISTENT_VOLUME, "", handle))
        assert not snapshot_folder.parent.exists()


async def test_a_populated_volume_is_replicated_and_erased_like_any_other():
    async with cluster_of(2) as (cluster, client):
        db = Database(cluster, client)
        here, there = await db.start("local")
        source = {"apiGroup": "backup.example.com", "kind": "Restore", "name": "nightly"}
        await create_claim_and_pod(db, "target", there, storageClassName="replicated", dataSourceRef=source)
        target = await until(
            lambda: client.get(PERSISTENT_VOLUME_CLAIM, "default", "target"),
            lambda claim: claim.metadata.annotations.get(volumes.SELECTED_NODE) == there,
        )
        clone = {"kind": "PersistentVolumeClaim", "name": "data"}
        await create_claim_and_pod(db, "prime", there, storageClassName="replicated", dataSource=clone)
        folder = await copied_folder(db, "prime", there)
        name = folder.parent.name
        # This is the patch that Go's encoder makes of a populator's mostly empty PersistentVolume.
        patch = {
            "metadata": {
                "name": name,
                "creationTimestamp": None,
                "annotations": {"populated-from": "nightly"},
            },
            "spec": {"claimRef": {"namespace": "default", "name": "target", "uid": target.metadata.uid}},
            "status": {},
        }
        await client.patch(PERSISTENT_VOLUME, "", name, patch, "strategic")
        await until(
            lambda: client.get(PERSISTENT_VOLUME_CLAIM, "default", "prime"),
            lambda claim: claim.status.phase == "Lost",
        )
        await client.delete(POD, "default", "prime")
        await client.delete(PERSISTENT_VOLUME_CLAIM, "default", "prime")
        assert await copied_folder(db, "target", there) == folder
        assert f"has snapshot one on node {there}" in await db.type("snapshot target one")
        await until(
            lambda: client.get(PERSISTENT_VOLUME, "", name),
            lambda volume: volumes.holders(volume) == sorted([here, there]),
        )
        await client.delete(POD, "default", "target")
        await client.delete(PERSISTENT_VOLUME_CLAIM, "default", "target")
        await until(lambda: is_gone(client, PERSISTENT_VOLUME, "", name))
        assert not folder.parent.exists()


async def test_veleros_data_mover_binds_a_volume_of_its_own_to_a_waiting_claim():
    async with cluster_of(2) as (cluster, client):
        db = Database(cluster, client)
        _, there = await db.start("local")
        labels = {"velero.io/dynamic-pv-restore": "target"}
        await create_claim_and_pod(db, "target", there, selector={"matchLabels": labels})
        await until(
            lambda: client.get(PERSISTENT_VOLUME_CLAIM, "default", "target"),
            lambda claim: claim.metadata.annotations.get(volumes.SELECTED_NODE) == there,
        )
        await ask_for_copy(db, "mover", {"kind": "PersistentVolumeClaim", "name": "data"}, there)
        folder = await copied_folder(db, "mover", there)
        name = folder.parent.name

        async def patch_volume(**fields):
            await client.patch(PERSISTENT_VOLUME, "", name, fields, "merge")

        await patch_volume(spec={"persistentVolumeReclaimPolicy": "Retain"})
        await client.delete(POD, "default", "mover")
        await client.delete(PERSISTENT_VOLUME_CLAIM, "default", "mover")
        await until(lambda: is_gone(client, PERSISTENT_VOLUME_CLAIM, "default", "mover"))
        await client.patch(
            PERSISTENT_VOLUME_CLAIM, "default", "target", {"spec": {"volumeName": name}}, "merge"
        )
        reference = {"name": "target", "uid": None, "apiVersion": None, "kind": None}
        await patch_volume(metadata={"labels": labels}, spec={"claimRef": reference})
        await until(
            lambda: client.get(PERSISTENT_VOLUME, "", name), lambda found: found.status.phase == "Bound"
        )
        await patch_volume(spec={"persistentVolumeReclaimPolicy": "Delete"})
        assert await copied_folder(db, "target", there) == folder
