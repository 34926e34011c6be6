"""Puts a volume's data from a backup into a PersistentVolumeClaim, which it creates if necessary.

The data is sent to a node as a temporary snapshot of the claim's volume, and then restored like any other.
So the volume changes atomically, and its previous data is kept as another snapshot.
"""

import asyncio
import secrets
import time
from collections.abc import Mapping, Sequence
from typing import Final

from orchestra.base.errors import AlreadyExists, NotFound, OrchestraError
from orchestra.cli.session import Session
from orchestra.cli.verbs.restic_backups import open_repository
from orchestra.cli.verbs.restored_objects import restore_managers
from orchestra.cli.verbs.saved_sources import full_copy, warn_of_flaws
from orchestra.cli.verbs.stored_backups import LocalBackup
from orchestra.cli.verbs.volume_tasks import ClaimedVolume
from orchestra.client.waiting.watches import watch_object_until
from orchestra.control.controllers.storage.plans.copies.restore_placement import new_nodes
from orchestra.control.controllers.storage.plans.volumes import CLAIM_DELETED
from orchestra.master.backups import namespace_plan
from orchestra.master.backups.restic.layout import VolumeInBackup
from orchestra.master.backups.restored_state import volume_patch
from orchestra.master.backups.stored_objects import StoredObjects
from orchestra.objects import volumes
from orchestra.objects.kinds import (
    NAMESPACE,
    NODE,
    PERSISTENT_VOLUME,
    PERSISTENT_VOLUME_CLAIM,
    POD,
    STORAGE_CLASS,
)
from orchestra.objects.volumes import copies as record
from orchestra.objects.volumes import csi
from orchestra.objects.volumes.backups import SavedVolume
from orchestra.objects.volumes.copies import Copies, Copy
from orchestra.pb import core, storage
from orchestra.pb.backups_v1_pb2 import VolumeInput

# How long a claim may take to get its volume, unless --timeout is set.
_PROVISIONING_SECONDS: Final = 300


async def create_namespace(session: Session, stored: StoredObjects, old_name: str, name: str) -> bool:
    """Creates the namespace `name` like the backup's `old_name`, unless it exists. Returns whether it did."""
    try:
        existing = await session.client.get(NAMESPACE, "", name)
    except NotFound:
        saved = stored.get(NAMESPACE, "", old_name) or core.Namespace()
        namespace = namespace_plan.without_assigned_fields(saved, "")
        namespace.metadata.name = name
        await restore_managers(session, NAMESPACE, saved, await session.client.create(namespace))
        session.print_line(f"namespace/{name} created")
        return True
    if existing.metadata.HasField("deletionTimestamp"):
        raise OrchestraError(f'namespace "{name}" is being deleted: wait until it is gone')
    return False


async def nodes_for(
    session: Session, stored: StoredObjects, saved: Sequence[SavedVolume]
) -> dict[SavedVolume, str]:
    """Chooses the node for each volume, in case its claim needs a new one. It is "" if no node fits.

    A volume returns to the node of the same name. The volumes of a missing node stay together.
    """
    old = {
        each: stored.get(PERSISTENT_VOLUME, "", each.volume) or storage.PersistentVolume() for each in saved
    }
    nodes = (await session.client.list(NODE)).items
    new_by_old = new_nodes(list(old.values()), nodes, stored.of_kind(POD))
    return {each: session.options.to or new_by_old[volumes.node_of(volume)] for each, volume in old.items()}


async def create_claim(session: Session, stored: StoredObjects, claim: storage.PersistentVolumeClaim) -> bool:
    """Creates a claim that is to receive data. `claim` is the result of `without_assigned_fields`.

    No pod starts with the claim until `restore_data` has filled it. Returns False if it exists already.
    """
    claim.metadata.annotations[volumes.RESTORING] = volumes.AWAITS_DATA
    old_volume = stored.get(PERSISTENT_VOLUME, "", claim.spec.volumeName) if claim.spec.volumeName else None
    namespace_plan.unbind(claim, session.options.storage_class)
    name = volumes.storage_class_name_of(claim)
    try:
        storage_class = await session.client.get(STORAGE_CLASS, "", name) if name else storage.StorageClass()
    except NotFound:
        raise OrchestraError(f'this cluster has no storageclass "{name}": set --storage-class') from None
    if storage_class.provisioner != volumes.PROVISIONER:
        raise OrchestraError(f"set --storage-class to a class with the provisioner {volumes.PROVISIONER}")
    try:
        await session.client.create(claim)
    except AlreadyExists:
        # A StatefulSet or a user has created the claim since the command looked for it. It may have data.
        return False
    # A converted claim has kept the class with which it was created.
    if (
        old_volume is not None
        and volumes.is_mirrored(old_volume)
        and not volumes.is_mirrored_class(storage_class)
    ):
        metadata = claim.metadata
        session.warn(
            f"Warning: claim {metadata.namespace}/{metadata.name} was mirrored, but its class is not. "
            f"After the restore, run: orchestra volume convert -n {metadata.namespace} {metadata.name}"
        )
    return True


async def provision(claim: ClaimedVolume, node: str) -> storage.PersistentVolume:
    """Returns a claim's volume. A claim that has none first gets an empty one on `node`.

    No pod starts with such a new volume until `restore_data` has filled it.
    """
    client = claim.session.client
    found = await client.get(PERSISTENT_VOLUME_CLAIM, claim.namespace, claim.name)
    if found.spec.volumeName:
        return await claim.fetch()
    classes = (await client.list(STORAGE_CLASS)).items
    name = volumes.storage_class_name_of(found)
    if any(each.metadata.name == name and each.provisioner != volumes.PROVISIONER for each in classes):
        raise OrchestraError(f'its storageclass "{name}" does not have the provisioner {volumes.PROVISIONER}')
    annotations = {volumes.RESTORING: volumes.AWAITS_DATA}
    if volumes.SELECTED_NODE not in found.metadata.annotations:
        await _check_node(claim.session, node)
        # The scheduler sets this annotation when it has chosen the node of the claim's first pod.
        annotations[volumes.SELECTED_NODE] = node
    await _annotate(claim, annotations)
    try:
        async with asyncio.timeout(claim.session.options.timeout or _PROVISIONING_SECONDS):
            await watch_object_until(
                client,
                PERSISTENT_VOLUME_CLAIM,
                claim.namespace,
                claim.name,
                lambda each: each is None or bool(each.spec.volumeName),
            )
            await watch_object_until(
                client,
                PERSISTENT_VOLUME,
                "",
                (await claim.fetch()).metadata.name,
                lambda each: each is None or volumes.PROVIDED in each.metadata.annotations,
            )
    except TimeoutError:
        advice = f"orchestra describe pvc {claim.name} -n {claim.namespace}"
        raise OrchestraError(f"it has got no volume: `{advice}` says why") from None
    return await claim.fetch()


async def restore_settings(claim: ClaimedVolume, stored: StoredObjects, saved: SavedVolume) -> None:
    """Gives a new claim its field managers, and a volume that replaces the saved one its settings."""
    session = claim.session
    live = await session.client.get(PERSISTENT_VOLUME_CLAIM, claim.namespace, claim.name)
    is_new = bool(volumes.why_awaits_data(live))
    old_claim = stored.get(PERSISTENT_VOLUME_CLAIM, saved.namespace, saved.claim) if is_new else None
    if old_claim is not None:
        await restore_managers(session, PERSISTENT_VOLUME_CLAIM, old_claim, live)
    old_volume = stored.get(PERSISTENT_VOLUME, "", saved.volume)
    if old_volume is not None and live.spec.volumeName != saved.volume:
        patch = volume_patch(old_volume, await claim.fetch(), is_new=is_new)
        volume = await session.client.patch(PERSISTENT_VOLUME, "", live.spec.volumeName, patch, "merge")
        await restore_managers(session, PERSISTENT_VOLUME, old_volume, volume)


async def offer_volume(session: Session, stored: StoredObjects, claim: storage.PersistentVolumeClaim) -> None:
    """Lets a claim that is about to be created have its volume again, which Orchestra has not provisioned."""
    name = claim.spec.volumeName
    reference = core.ObjectReference(namespace=claim.metadata.namespace, name=claim.metadata.name)
    try:
        live = await session.client.get(PERSISTENT_VOLUME, "", name)
    except NotFound:
        obstacle = await _create_volume(session, stored.get(PERSISTENT_VOLUME, "", name), reference)
    else:
        obstacle = await _free_volume(session, live, reference)
    if obstacle:
        session.warn(
            f'Warning: backups have no data of claim "{reference.name}". It will wait for its '
            f'persistentvolume "{name}", which {obstacle}.'
        )


def _ends_with_claim(volume: storage.PersistentVolume) -> bool:
    has_provisioner = csi.is_csi(volume) or volumes.PROVISIONED_BY in volume.metadata.annotations
    return has_provisioner and volume.spec.persistentVolumeReclaimPolicy == "Delete"


async def _create_volume(
    session: Session, saved: storage.PersistentVolume | None, claim: core.ObjectReference
) -> str:
    # Its storage is gone, or belongs to another cluster, where this one's driver must not erase it.
    if saved is None or _ends_with_claim(saved):
        return "you must provide"
    volume = namespace_plan.without_assigned_fields(saved, "")
    assert isinstance(volume, storage.PersistentVolume)
    volume.spec.claimRef.CopyFrom(claim)
    await restore_managers(session, PERSISTENT_VOLUME, saved, await session.client.create(volume))
    session.print_line(
        f"persistentvolume/{volume.metadata.name} created, with the data that its storage has now"
    )
    return ""


async def _free_volume(
    session: Session, volume: storage.PersistentVolume, claim: core.ObjectReference
) -> str:
    holder = volume.spec.claimRef
    if holder.name and (holder.namespace, holder.name) != (claim.namespace, claim.name):
        return f"belongs to the claim {holder.namespace}/{holder.name}"
    if volume.metadata.HasField("deletionTimestamp") or (holder.uid and _ends_with_claim(volume)):
        return "is being deleted"
    if holder.uid:
        patch = {"metadata": {"annotations": {CLAIM_DELETED: None}}, "spec": {"claimRef": {"uid": None}}}
        await session.client.patch(PERSISTENT_VOLUME, "", volume.metadata.name, patch, "merge")
        session.print_line(
            f"persistentvolume/{volume.metadata.name} is bound again, with the data that it has now"
        )
    return ""


async def _annotate(claim: ClaimedVolume, annotations: Mapping[str, str | None]) -> None:
    """Sets a claim's annotations, and removes those whose value is None."""
    patch = {"metadata": {"annotations": annotations}}
    await claim.session.client.patch(PERSISTENT_VOLUME_CLAIM, claim.namespace, claim.name, patch, "merge")


async def _check_node(session: Session, node: str) -> None:
    if not node:
        raise OrchestraError("no ready node can run its pods: name one with --to")
    # Fails if there is no such node.
    await session.client.get(NODE, "", node)


async def restore_data(
    claim: ClaimedVolume,
    backup: LocalBackup,
    saved: SavedVolume,
    data: VolumeInBackup,
    node: str,
    *,
    is_new: bool,
    next_state: str | None = None,
) -> None:
    """Replaces the data of a claim's volume, on `node`, and lets the pods start that have waited for it.

    `is_new` means that this command has created the claim. If the claim has waited for its data, its
    annotation RESTORING gets the value `next_state`, or is removed if that is None.
    """
    session = claim.session
    await _check_node(session, node)
    warn_of_flaws(session, saved, data)
    name = f"from-backup-{secrets.token_hex(4)}"
    # Masters and agents before 0.6 ignore the annotation RESTORING, so a pod may have used a new volume.
    was_unused = is_new and not await _has_scheduled_pods(claim)

    def add_snapshot(copies: Copies) -> None:
        # This path is relative to the volume's own folder on the node.
        folder = record.SINGLE_USE_PREFIX + name
        copies.snapshots.append(Copy(name=name, node=node, folder=folder, time=int(time.time())))

    # The server looks up the snapshot's node and folder in the record.
    volume_name, _ = await claim.update_record(add_snapshot)
    try:
        if data.reference is None:
            await session.client.put_volume(volume_name, name, full_copy(backup, saved))
        else:
            async with open_repository(session, backup, data.reference.repository) as repository:
                target = VolumeInput(volume=volume_name, snapshot=name)
                await repository.restore_on_node(session.client, target, data.reference)
        was_unused = was_unused and not await _has_scheduled_pods(claim)
        volume_name, task = await claim.request_task(record.RESTORE, node, name)
        ended = await claim.follow(volume_name, task, quietly=True)
        if ended.failed:
            raise OrchestraError(ended.message)
    finally:
        await claim.update_record(lambda copies: copies.drop_snapshot(name))
    restored = await session.client.get(PERSISTENT_VOLUME_CLAIM, claim.namespace, claim.name)
    if volumes.why_awaits_data(restored):
        await _annotate(claim, {volumes.RESTORING: next_state})
    # The controller gives this name to the snapshot with the data that it has replaced.
    previous = f"before-restore-{task.id}"
    if was_unused:
        await claim.update_record(lambda copies: copies.drop_snapshot(previous))
    is_kept = record.read_copies(await claim.fetch()).named(previous) is not None
    kept = f"; its previous data is the snapshot {previous}" if is_kept else ""
    session.print_line(f"claim {claim.namespace}/{claim.name} is restored on node {node}{kept}")


async def _has_scheduled_pods(claim: ClaimedVolume) -> bool:
    pods = (await claim.session.client.list(POD, claim.namespace)).items
    return any(pod.spec.nodeName and claim.name in volumes.claim_names(pod) for pod in pods)
