"""Gives a PersistentVolumeClaim a volume, and fills it with data from outside the cluster.

The data is sent to a node as a temporary snapshot of the claim's volume, and then restored like any other.
So the volume changes atomically, and its previous data is kept as another snapshot.
"""

import asyncio
import secrets
import time
from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.client.waiting.watches import watch_object_until
from orchestra.features.volume_copies.tasks.volume_tasks import ClaimedVolume
from orchestra.objects import volumes
from orchestra.objects.kinds import NODE, PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, POD, STORAGE_CLASS
from orchestra.objects.volumes import copies as record
from orchestra.objects.volumes.copies import Copies, Copy
from orchestra.pb import storage

# How long a claim may take to get its volume, unless --timeout is set.
_PROVISIONING_SECONDS: Final = 300


async def provision(claim: ClaimedVolume, node: str) -> storage.PersistentVolume:
    """Returns a claim's volume. A claim that has none first gets an empty one on `node`.

    No pod starts with such a new volume until `fill` has filled it.
    """
    client = claim.client
    found = await client.get(PERSISTENT_VOLUME_CLAIM, claim.namespace, claim.name)
    if found.spec.volumeName:
        return await claim.fetch()
    classes = (await client.list(STORAGE_CLASS)).items
    name = volumes.storage_class_name_of(found)
    if any(each.metadata.name == name and each.provisioner != volumes.PROVISIONER for each in classes):
        raise OrchestraError(f'its storageclass "{name}" does not have the provisioner {volumes.PROVISIONER}')
    annotations = {volumes.RESTORING: volumes.AWAITS_DATA}
    if volumes.SELECTED_NODE not in found.metadata.annotations:
        await _check_node(claim, node)
        # The scheduler sets this annotation when it has chosen the node of the claim's first pod.
        annotations[volumes.SELECTED_NODE] = node
    await annotate(claim, annotations)
    try:
        async with asyncio.timeout(claim.timeout_seconds or _PROVISIONING_SECONDS):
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


async def fill(
    claim: ClaimedVolume,
    node: str,
    send: Callable[[str, str], Awaitable[None]],
    *,
    is_new: bool,
    next_state: str | None = None,
) -> str:
    """Replaces the data of a claim's volume, on `node`, and lets the pods start that have waited for it.

    Returns the name of the snapshot with the previous data, or "" if none is kept. `send` uploads the data,
    given the names of the volume and of an empty snapshot. `is_new` means that this command has created the
    claim. If the claim has waited for its data, its annotation RESTORING gets the value `next_state`, or is
    removed if that is None.
    """
    await _check_node(claim, node)
    name = f"from-backup-{secrets.token_hex(4)}"
    # A user can remove the annotation RESTORING at any time, so a pod may have used a new volume.
    was_unused = is_new and not await _has_scheduled_pods(claim)

    def add_snapshot(copies: Copies) -> None:
        # This path is relative to the volume's own folder on the node.
        folder = record.SINGLE_USE_PREFIX + name
        copies.snapshots.append(Copy(name=name, node=node, folder=folder, time=int(time.time())))

    # The server looks up the snapshot's node and folder in the record.
    volume_name, _ = await claim.update_record(add_snapshot)
    try:
        await send(volume_name, name)
        was_unused = was_unused and not await _has_scheduled_pods(claim)
        volume_name, task = await claim.request_task(record.RESTORE, node, name)
        ended = await claim.follow(volume_name, task, quietly=True)
        if ended.failed:
            raise OrchestraError(ended.message)
    finally:
        await claim.update_record(lambda copies: copies.drop_snapshot(name))
    await claim.update_record(_drop_abandoned_snapshots)
    restored = await claim.client.get(PERSISTENT_VOLUME_CLAIM, claim.namespace, claim.name)
    if volumes.why_awaits_data(restored):
        await annotate(claim, {volumes.RESTORING: next_state, volumes.FIRST_COPY: None})
    # The controller gives this name to the snapshot with the data that it has replaced.
    previous = f"before-restore-{task.id}"
    if was_unused:
        await claim.update_record(lambda copies: copies.drop_snapshot(previous))
    is_kept = record.read_copies(await claim.fetch()).named(previous) is not None
    return previous if is_kept else ""


def _drop_abandoned_snapshots(copies: Copies) -> None:
    """Removes the temporary snapshots of earlier commands that were killed."""
    for snapshot in list(copies.snapshots):
        if snapshot.folder.startswith(record.SINGLE_USE_PREFIX) and copies.task is None:
            copies.drop_snapshot(snapshot.name)


async def annotate(claim: ClaimedVolume, annotations: Mapping[str, str | None]) -> None:
    """Sets a claim's annotations, and removes those whose value is None."""
    patch = {"metadata": {"annotations": annotations}}
    await claim.client.patch(PERSISTENT_VOLUME_CLAIM, claim.namespace, claim.name, patch, "merge")


async def _check_node(claim: ClaimedVolume, node: str) -> None:
    if not node:
        raise OrchestraError("no ready node can run its pods: name one with --to")
    # Fails if there is no such node.
    await claim.client.get(NODE, "", node)


async def _has_scheduled_pods(claim: ClaimedVolume) -> bool:
    pods = (await claim.client.list(POD, claim.namespace)).items
    return any(pod.spec.nodeName and claim.name in volumes.claim_names(pod) for pod in pods)
