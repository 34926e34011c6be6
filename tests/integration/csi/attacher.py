"""Carries out VolumeAttachments by calling a driver's Controller service, as the external-attacher does."""

import asyncio
from pathlib import Path

from orchestra.aio.rpc.contract import CallError
from orchestra.aio.rpc.services import stub
from orchestra.base.errors import ApiError, NotFound
from orchestra.client import Client
from orchestra.objects.kinds import PERSISTENT_VOLUME, VOLUME_ATTACHMENT
from orchestra.pb import csi_v1_pb2 as csi
from orchestra_agent.plugins.sockets import PluginConnection
from tests.waiting import DEADLINE_SECONDS, until

_FINALIZER = "external-attacher/test"


async def run_attacher(client: Client, endpoint: Path) -> None:
    """Runs until it is cancelled. A node's id is its name, and each volume is ReadWriteOnce.

    Different attachments are handled in parallel, so only the masters keep a volume from having two nodes.
    """
    locks: dict[str, asyncio.Lock] = {}

    async def handle(name: str) -> None:
        async with locks.setdefault(name, asyncio.Lock()):
            await until(
                lambda: _reconcile(client, endpoint, name),
                lambda _: True,
                retry_on=(ApiError, CallError, OSError),
            )

    async with asyncio.TaskGroup() as tasks, client.watch(VOLUME_ATTACHMENT, "") as watch:
        async for event in watch:
            tasks.create_task(handle(event.obj.metadata.name))


async def _reconcile(client: Client, endpoint: Path, name: str) -> None:
    try:
        attachment = await client.get(VOLUME_ATTACHMENT, "", name)
    except NotFound:
        return
    is_deleted = attachment.metadata.HasField("deletionTimestamp")
    if attachment.status.attached and not is_deleted:
        return
    volume = await client.get(PERSISTENT_VOLUME, "", attachment.spec.source.persistentVolumeName)
    handle = volume.spec.persistentVolumeSource.csi.volumeHandle
    node = attachment.spec.nodeName
    async with PluginConnection(endpoint) as connection:
        controller = stub(connection.channel, csi.DESCRIPTOR.services_by_name["Controller"])
        if is_deleted:
            detach = csi.ControllerUnpublishVolumeRequest(volume_id=handle, node_id=node)
            await controller.ControllerUnpublishVolume(detach, timeout=DEADLINE_SECONDS)
            del attachment.metadata.finalizers[:]
            await client.update(attachment)
            return
        if not attachment.metadata.finalizers:
            attachment.metadata.finalizers.append(_FINALIZER)
            attachment = await client.update(attachment)
        attach = csi.ControllerPublishVolumeRequest(
            volume_id=handle, node_id=node, volume_capability={"access_mode": {"mode": "SINGLE_NODE_WRITER"}}
        )
        response = await controller.ControllerPublishVolume(attach, timeout=DEADLINE_SECONDS)
    attachment.status.attached = True
    attachment.status.attachmentMetadata.update(response.publish_context)
    await client.update(attachment, subresource="status")
