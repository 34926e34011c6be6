"""Puts a volume's data from a backup into a PersistentVolumeClaim, which it creates if necessary."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from orchestra.base.errors import AlreadyExists, NotFound, OrchestraError, PreconditionFailed
from orchestra.client.waiting.missing_data import release_claim
from orchestra.client.waiting.watches import watch_object_until
from orchestra.control.controllers.storage.plans.volumes import CLAIM_DELETED
from orchestra.features.backups.control import namespace_plan
from orchestra.features.backups.control.restored_state import volume_patch
from orchestra.features.backups.control.restoring.files import open_repository
from orchestra.features.backups.control.restoring.objects import restore_managers
from orchestra.features.backups.control.restoring.request import Restore
from orchestra.features.backups.control.restoring.sources import SavedSources, full_copy, warn_of_flaws
from orchestra.features.backups.control.stored_objects import StoredObjects
from orchestra.features.volume_copies.tasks.claim_filling import annotate, fill, provision
from orchestra.features.volume_copies.tasks.volume_tasks import ClaimedVolume
from orchestra.objects import volumes
from orchestra.objects.kinds import (
    JOB,
    NAMESPACE,
    PERSISTENT_VOLUME,
    PERSISTENT_VOLUME_CLAIM,
    POD,
    STORAGE_CLASS,
)
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.problems import missing_data
from orchestra.objects.problems.deleted_claims import ends_with_claim, held_claims
from orchestra.objects.volumes import links
from orchestra.objects.volumes.backups import SavedVolume, describe
from orchestra.objects.workloads.replacements import job_name_of, why_needs_force
from orchestra.pb import core, storage
from orchestra.pb.backups_v1_pb2 import VolumeInput

# How long a deleted claim may take to go, beyond the grace periods of its pods.
_DELETION_SECONDS: Final = 60


async def create_namespace(restore: Restore, stored: StoredObjects, old_name: str, name: str) -> bool:
    """Creates the namespace `name` like the backup's `old_name`, unless it exists. Returns whether it did."""
    try:
        existing = await restore.client.get(NAMESPACE, "", name)
    except NotFound:
        saved = stored.get(NAMESPACE, "", old_name) or core.Namespace()
        namespace = namespace_plan.without_assigned_fields(saved, "")
        namespace.metadata.name = name
        await restore_managers(restore.client, NAMESPACE, saved, await restore.client.create(namespace))
        restore.reporter.print_line(f"namespace/{name} created")
        return True
    if existing.metadata.HasField("deletionTimestamp"):
        raise OrchestraError(f'namespace "{name}" is being deleted: wait until it is gone')
    return False


async def create_claim(restore: Restore, stored: StoredObjects, claim: storage.PersistentVolumeClaim) -> bool:
    """Creates a claim that is to receive data. `claim` is the result of `without_assigned_fields`.

    No pod starts with the claim until `restore_data` has filled it. Returns False if it exists already.
    """
    claim.metadata.annotations[volumes.RESTORING] = volumes.AWAITS_DATA
    old_volume = stored.get(PERSISTENT_VOLUME, "", claim.spec.volumeName) if claim.spec.volumeName else None
    source = stored.get(PERSISTENT_VOLUME, "", volumes.link_source(old_volume)) if old_volume else None
    if source is not None:
        claim.spec.storageClassName = source.spec.storageClassName
        claim.metadata.annotations[volumes.INHERITED] = source.metadata.name
        restore.reporter.warn(
            f"Warning: claim {claim.metadata.namespace}/{claim.metadata.name} gets a volume of its own. It "
            f"had shared that of {source.spec.claimRef.namespace}/{source.spec.claimRef.name}"
        )
    namespace_plan.unbind(claim, restore.request.storage_class)
    name = volumes.storage_class_name_of(claim)
    try:
        storage_class = await restore.client.get(STORAGE_CLASS, "", name) if name else storage.StorageClass()
    except NotFound:
        raise OrchestraError(f'this cluster has no storageclass "{name}": set --storage-class') from None
    if storage_class.provisioner != volumes.PROVISIONER:
        raise OrchestraError(f"set --storage-class to a class with the provisioner {volumes.PROVISIONER}")
    try:
        await restore.client.create(claim)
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
        restore.reporter.warn(
            f"Warning: claim {metadata.namespace}/{metadata.name} was mirrored, but its class is not. "
            f"After the restore, run: orchestra volume convert -n {metadata.namespace} {metadata.name}"
        )
    return True


async def find_claim(claim: ClaimedVolume) -> storage.PersistentVolumeClaim | None:
    try:
        return await claim.client.get(PERSISTENT_VOLUME_CLAIM, claim.namespace, claim.name)
    except NotFound:
        return None


async def pods_with(claim: ClaimedVolume) -> list[core.Pod]:
    """Returns the pods that use a claim, or wait for it."""
    pods = (await claim.client.list(POD, claim.namespace)).items
    return [
        pod for pod in pods if claim.name in volumes.claim_names(pod) and pod.status.phase not in FINISHED
    ]


async def _started_pods(claim: ClaimedVolume) -> list[core.Pod]:
    """Returns the pods that may run with a claim. Raises: OrchestraError if one must not be deleted."""
    live = await find_claim(claim)
    is_held = live is not None and bool(volumes.why_awaits_data(live))
    scheduled = (pod for pod in await pods_with(claim) if pod.spec.nodeName)
    pods = [pod for pod in scheduled if not (is_held and pod.status.phase == "Pending")]
    if claim.force:
        return pods
    for pod in pods:
        job = None
        if name := job_name_of(pod):
            with suppress(NotFound):
                job = await claim.client.get(JOB, claim.namespace, name)
        if why := why_needs_force(pod, job):
            raise OrchestraError(why)
    return pods


async def check_replaceable(restore: Restore, claim: ClaimedVolume) -> None:
    """Raises OrchestraError if a claim's pods may not be stopped, or its node is out of reach."""
    await _started_pods(claim)
    live = await find_claim(claim)
    if live is not None and live.spec.volumeName and not restore.request.to_node:
        with suppress(NotFound):
            if volumes.node_of(await claim.client.get(PERSISTENT_VOLUME, "", live.spec.volumeName)):
                await claim.client.has_volume(live.spec.volumeName)


async def _retain_if_deleted(claim: ClaimedVolume) -> None:
    live = await find_claim(claim)
    if live is not None and live.metadata.HasField("deletionTimestamp") and live.spec.volumeName:
        name = live.spec.volumeName
        patch = {"spec": {"persistentVolumeReclaimPolicy": "Retain"}}
        await claim.client.patch(PERSISTENT_VOLUME, "", name, patch, "merge")
        claim.report(
            f"claim {claim.namespace}/{claim.name} was deleted: persistentvolume {name} keeps its data"
        )


async def _delete_pods(claim: ClaimedVolume, pods: Sequence[core.Pod]) -> None:
    # These pods may also be all that keeps other deleted claims from being erased.
    for name in sorted({name for pod in pods for name in held_claims(pod)} - {claim.name}):
        await _retain_if_deleted(replace(claim, name=name))
    for metadata in (pod.metadata for pod in pods):
        with suppress(NotFound, PreconditionFailed):
            await claim.client.delete(POD, metadata.namespace, metadata.name, uid=metadata.uid)


def is_recreated(volume: storage.PersistentVolume, saved: SavedVolume) -> bool:
    """Whether a claim's volume began empty, after the one that was saved."""
    return (
        links.source_name(volume) != saved.volume and volumes.RESTORED_FROM not in volume.metadata.annotations
    )


async def finish_deletion(claim: ClaimedVolume, live: storage.PersistentVolumeClaim) -> None:
    """Stops the pods that keep a deleted claim in place, and waits until it is gone. Its volume stays."""
    pods = await _started_pods(claim)
    await _retain_if_deleted(claim)
    await _delete_pods(claim, pods)
    seconds = _DELETION_SECONDS + max((pod.spec.terminationGracePeriodSeconds for pod in pods), default=0)
    try:
        async with asyncio.timeout(seconds):
            await watch_object_until(
                claim.client,
                PERSISTENT_VOLUME_CLAIM,
                claim.namespace,
                claim.name,
                lambda each: each is None or each.metadata.uid != live.metadata.uid,
            )
    except TimeoutError:
        raise OrchestraError("it is being deleted, and something holds that up: see its finalizers") from None


async def prepare_volume(claim: ClaimedVolume, stored: StoredObjects, saved: SavedVolume, node: str) -> None:
    """Gives a claim a volume, and stops the pods on a recreated one until `restore_data` has filled it."""
    live = await claim.client.get(PERSISTENT_VOLUME_CLAIM, claim.namespace, claim.name)
    was_in_use = bool(live.spec.volumeName) and not volumes.why_awaits_data(live)
    volume = await provision(claim, node)
    if is_recreated(volume, saved):
        pods = await _started_pods(claim)
        await annotate(claim, {volumes.RESTORING: volumes.AWAITS_DATA})
        await _delete_pods(claim, [*pods, *await _started_pods(claim)])
    await _restore_settings(claim, stored, saved, is_new=not was_in_use)


async def _restore_settings(
    claim: ClaimedVolume, stored: StoredObjects, saved: SavedVolume, *, is_new: bool
) -> None:
    """Gives a new claim its field managers, and a volume that replaces the saved one its settings."""
    live = await claim.client.get(PERSISTENT_VOLUME_CLAIM, claim.namespace, claim.name)
    old_claim = stored.get(PERSISTENT_VOLUME_CLAIM, saved.namespace, saved.claim) if is_new else None
    if old_claim is not None:
        await restore_managers(claim.client, PERSISTENT_VOLUME_CLAIM, old_claim, live)
    old_volume = stored.get(PERSISTENT_VOLUME, "", saved.volume)
    if old_volume is not None and (await claim.fetch()).metadata.name != saved.volume:
        patch = volume_patch(old_volume, await claim.fetch(), is_new=is_new)
        volume = await claim.client.patch(PERSISTENT_VOLUME, "", live.spec.volumeName, patch, "merge")
        await restore_managers(claim.client, PERSISTENT_VOLUME, old_volume, volume)


async def offer_volume(restore: Restore, stored: StoredObjects, claim: storage.PersistentVolumeClaim) -> None:
    """Lets a claim that is about to be created have its volume again, which Orchestra has not provisioned."""
    name = claim.spec.volumeName
    reference = core.ObjectReference(namespace=claim.metadata.namespace, name=claim.metadata.name)
    try:
        live = await restore.client.get(PERSISTENT_VOLUME, "", name)
    except NotFound:
        obstacle = await _create_volume(restore, stored.get(PERSISTENT_VOLUME, "", name), reference)
    else:
        obstacle = await _free_volume(restore, live, reference)
    if obstacle:
        restore.reporter.warn(
            f'Warning: claim "{reference.name}" will wait for its persistentvolume "{name}", '
            f"which {obstacle}."
        )


async def _create_volume(
    restore: Restore, saved: storage.PersistentVolume | None, claim: core.ObjectReference
) -> str:
    # Its storage is gone, or belongs to another cluster, where this one's driver must not erase it.
    if saved is None or ends_with_claim(saved):
        return "you must provide"
    volume = namespace_plan.without_assigned_fields(saved, "")
    assert isinstance(volume, storage.PersistentVolume)
    volume.spec.claimRef.CopyFrom(claim)
    await restore_managers(restore.client, PERSISTENT_VOLUME, saved, await restore.client.create(volume))
    restore.reporter.print_line(
        f"persistentvolume/{volume.metadata.name} created, with the data that its storage has now"
    )
    return ""


async def _free_volume(
    restore: Restore, volume: storage.PersistentVolume, claim: core.ObjectReference
) -> str:
    holder = volume.spec.claimRef
    if holder.name and (holder.namespace, holder.name) != (claim.namespace, claim.name):
        return f"belongs to the claim {holder.namespace}/{holder.name}"
    if volume.metadata.HasField("deletionTimestamp") or (holder.uid and ends_with_claim(volume)):
        return "is being deleted"
    if holder.uid:
        patch = {"metadata": {"annotations": {CLAIM_DELETED: None}}, "spec": {"claimRef": {"uid": None}}}
        await restore.client.patch(PERSISTENT_VOLUME, "", volume.metadata.name, patch, "merge")
        restore.reporter.print_line(
            f"persistentvolume/{volume.metadata.name} is bound again, with the data that it has now"
        )
    return ""


async def restore_data(
    restore: Restore,
    claim: ClaimedVolume,
    sources: SavedSources,
    saved: SavedVolume,
    node: str,
    *,
    is_new: bool,
    next_state: str | None = None,
) -> None:
    """Fills a claim's volume with its data from a backup. `fill` describes the other arguments."""
    backup = sources.backup_of(saved)
    data = sources.all[saved]

    async def send(volume: str, snapshot: str) -> None:
        warn_of_flaws(restore, saved, data)
        restore.progress.begin(f"restoring {describe(saved)}", data.size if data.reference else 0)
        if data.reference is None:
            await restore.client.put_volume(volume, snapshot, full_copy(backup, saved))
        else:
            async with open_repository(backup, data.reference.repository) as repository:
                repository.traffic = restore.progress.traffic
                target = VolumeInput(volume=volume, snapshot=snapshot)
                result = await repository.restore_on_node(restore.client, target, data.reference)
            if result.unreadable:
                restore.reporter.warn(f"Warning: claim {claim.namespace}/{claim.name}: {result.unreadable}")
        restore.progress.begin(f"putting {describe(saved)} in place")

    previous = await fill(claim, node, send, is_new=is_new, next_state=next_state)
    live = await claim.client.get(PERSISTENT_VOLUME_CLAIM, claim.namespace, claim.name)
    if missing_data.waits_for_kept_volume(live):
        await release_claim(claim.client, live)
    kept = f"; its previous data is the snapshot {previous}" if previous else ""
    restore.reporter.print_line(f"claim {claim.namespace}/{claim.name} is restored on node {node}{kept}")
