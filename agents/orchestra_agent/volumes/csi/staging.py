"""Stages a CSI volume for its first pod on the node, and unstages it after its last.

Callers hold the volume's lock. The functions raise VolumeFailure and OSError.
"""

import asyncio
from collections.abc import Mapping
from typing import Final, NamedTuple

from orchestra.aio.rpc.contract import Code
from orchestra.pb import core
from orchestra.pb import csi_v1_pb2 as csi
from orchestra_agent.volumes.csi import folders
from orchestra_agent.volumes.csi.context import CsiContext, timed
from orchestra_agent.volumes.csi.credentials import read_secret
from orchestra_agent.volumes.csi.driver import CALL_SECONDS, Driver, DriverError, node_service
from orchestra_agent.volumes.csi.specs import Capability, VolumeSpec, volume_capability
from orchestra_agent.volumes.csi.state import NodeVolume, Presence


class Attachment(NamedTuple):
    """The parts of a VolumeAttachment that a mount depends on."""

    uid: str
    # What the driver returned when it attached the volume.
    publish_context: Mapping[str, str]


NO_ATTACHMENT: Final = Attachment("", {})


def is_reattached(volume: NodeVolume, attachment: Attachment) -> bool:
    """Whether the staged volume was detached while the node was unreachable, and then attached again."""
    return volume.staging.may_exist and volume.attachment_uid not in ("", attachment.uid)


async def stage(
    context: CsiContext,
    volume: NodeVolume,
    driver: Driver,
    spec: VolumeSpec,
    pod: core.Pod,
    attachment: Attachment,
) -> None:
    """Stages a volume, unless it is staged, is inline, or has a driver that does not stage."""
    needs_staging = Capability.STAGE_UNSTAGE_VOLUME in driver.capabilities and not spec.target.is_inline
    if not needs_staging:
        return
    if is_reattached(volume, attachment):
        # The staged mount has lost its device. A driver would find it mounted, and report success.
        if not any(each.mount.may_exist for each in volume.publications.values()):
            await unstage(context, volume)
        else:
            volume.staging.presence = Presence.UNCERTAIN
    if volume.staging.presence is Presence.PRESENT:
        return
    volume.attachment_uid = attachment.uid
    secrets = await read_secret(context.agent, spec.stage_secret)
    # Two PersistentVolumes may name one block volume. It is staged at the path of the first.
    volume.staging_path = volume.staging_path or spec.staging_path
    await context.save(volume)
    await asyncio.to_thread(folders.make_staging_folder, context.agent.root, spec, volume.staging_path)
    request = csi.NodeStageVolumeRequest(
        volume_id=volume.handle,
        publish_context=attachment.publish_context,
        staging_target_path=volume.staging_path,
        volume_capability=volume_capability(spec, driver.capabilities, pod),
        secrets=secrets,
        volume_context=spec.attributes,
    )
    with volume.staging.creating():
        async with node_service(driver.endpoint) as node:
            await node.NodeStageVolume(request, timeout=CALL_SECONDS)


async def unstage(context: CsiContext, volume: NodeVolume) -> None:
    """Unstages a volume if it may be staged, and removes the staging folder."""
    if not volume.staging_path:
        return
    if volume.staging.may_exist:
        driver = context.driver(volume.driver)
        request = csi.NodeUnstageVolumeRequest(
            volume_id=volume.handle, staging_target_path=volume.staging_path
        )
        with timed("unmount_device", volume), volume.staging.removing():
            try:
                async with node_service(driver.endpoint) as node:
                    await node.NodeUnstageVolume(request, timeout=CALL_SECONDS)
            except DriverError as error:
                # The volume was deleted in the storage system. The next step fails if it is still mounted.
                if error.code is not Code.NOT_FOUND:
                    raise
            await asyncio.to_thread(folders.remove_staging_folder, context.agent.root, volume.staging_path)
    else:
        await asyncio.to_thread(folders.remove_staging_folder, context.agent.root, volume.staging_path)
    volume.staging_path = ""
    volume.size = 0
