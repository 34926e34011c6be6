"""Makes a `hostPath` or `local` PersistentVolume follow its folder to a new node or path."""

from contextlib import suppress

from orchestra.base.errors import AlreadyExists, NotFound
from orchestra.client.waiting.watches import watch_object_until
from orchestra.features.backups.control.namespace_plan import without_assigned_fields
from orchestra.features.backups.control.restoring.request import Restore
from orchestra.objects import volumes
from orchestra.objects.kinds import PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM
from orchestra.objects.volumes.host_paths import path_of_volume
from orchestra.pb import core, storage
from orchestra.pb.copies_v1_pb2 import HostFolder


def _for_folder(volume: storage.PersistentVolume, folder: HostFolder) -> storage.PersistentVolume:
    new = without_assigned_fields(volume, "")
    assert isinstance(new, storage.PersistentVolume)
    source = new.spec.persistentVolumeSource
    (source.hostPath if source.HasField("hostPath") else source.local).path = folder.path
    volumes.set_node(new, folder.nodes[0])
    return new


async def create_copy(restore: Restore, old: storage.PersistentVolume, folder: HostFolder) -> str:
    """Creates the volume for the copy of a folder in another namespace, and returns its name."""
    new = _for_folder(old, folder)
    new.metadata.name = f"{old.metadata.name}.{folder.namespace}"
    new.spec.claimRef.CopyFrom(core.ObjectReference(namespace=folder.namespace, name=old.spec.claimRef.name))
    # Whatever has provisioned the original must not delete it with the copy.
    new.spec.persistentVolumeReclaimPolicy = "Retain"
    with suppress(AlreadyExists):
        await restore.client.create(new)
        restore.reporter.print_line(f"persistentvolume/{new.metadata.name} created")
    return new.metadata.name


async def follow(restore: Restore, claim_name: str, folder: HostFolder) -> bool:
    """Ties a claim's volume to the node of its folder. Returns False if no volume has that folder."""
    client = restore.client
    try:
        claim = await client.get(PERSISTENT_VOLUME_CLAIM, folder.namespace, claim_name)
        live = (
            await client.get(PERSISTENT_VOLUME, "", claim.spec.volumeName) if claim.spec.volumeName else None
        )
    except NotFound:
        return False
    if (
        live is None
        or path_of_volume(live) != folder.path
        or live.spec.claimRef.namespace != folder.namespace
    ):
        return False
    new = _for_folder(live, folder)
    if new.spec.nodeAffinity == live.spec.nodeAffinity:
        return True
    # The affinity is immutable. With Retain, no provisioner takes the deletion as the end of the data.
    name = live.metadata.name
    await client.patch(
        PERSISTENT_VOLUME, "", name, {"spec": {"persistentVolumeReclaimPolicy": "Retain"}}, "merge"
    )
    await client.delete(PERSISTENT_VOLUME, "", name, uid=live.metadata.uid)
    with suppress(NotFound):
        await client.patch(PERSISTENT_VOLUME, "", name, {"metadata": {"finalizers": None}}, "merge")
    await watch_object_until(client, PERSISTENT_VOLUME, "", name, lambda each: each is None)
    await client.create(new)
    restore.reporter.print_line(f"persistentvolume/{name} moves to node {folder.nodes[0]}")
    return True
