"""Runs `CopyCommand`s on mounted storage. The functions raise ApiError, and yield like `stream_command`."""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from itertools import filterfalse
from typing import TYPE_CHECKING, Final

from orchestra.aio.waiting import run_to_completion
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import BadRequest, NotFound
from orchestra.features.backups.api.folder_copies import delete_pods
from orchestra.features.backups.api.mounted_storage import pods
from orchestra.features.backups.api.mounted_storage.pods import Storage
from orchestra.features.backups.model.claim_sources import is_mounted_storage
from orchestra.features.volume_copies.copy_streams import current_node, run_commands, stream_command
from orchestra.objects import volumes
from orchestra.objects.kinds import PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM
from orchestra.objects.volumes.backups import EXCLUDE, entries_of, volume_settings
from orchestra.pb import core, storage
from orchestra.pb.backups_v1_pb2 import VolumeInput
from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult, HostFolder

if TYPE_CHECKING:
    from orchestra.control.agents.hub import AgentHub

# How long pods may take to stop, beyond their grace periods.
_STOP_SECONDS: Final = 60
_Outputs = AsyncGenerator[bytes | CopyResult, None]


def storage_of(source: storage.PersistentVolume | HostFolder) -> Storage:
    if isinstance(source, HostFolder):
        return Storage(source.namespace, nfs=core.NFSVolumeSource(server=source.nfs_server, path=source.path))
    spec = source.spec
    if not is_mounted_storage(source) or not spec.claimRef.name:
        raise BadRequest(
            f'persistentvolume "{source.metadata.name}" is not a bound NFS, CSI or device volume'
        )
    is_shareable = any(mode.endswith("Many") for mode in spec.accessModes)
    return Storage(spec.claimRef.namespace, spec.claimRef.name, is_shareable=is_shareable)


async def _addressed(
    hub: "AgentHub", objects: ObjectStore, target: Storage, pod: core.Pod, command: CopyCommand
) -> CopyCommand:
    """Makes a command refer to a pod's mount."""
    node = await current_node(hub, objects, pod.spec.nodeName)
    volume = target.volume_in(pod)
    assert volume is not None
    command.mount.pod_uid = pod.metadata.uid
    command.mount.volume = volume.name
    command.mount.identity = target.identity
    users = await pods.users_of(objects, target)
    writers = (each for each in users if each.spec.nodeName == node and target.is_written_by(each))
    command.mount.writers.extend(each.metadata.uid for each in writers)
    return command


def _best_pod(hub: "AgentHub", target: Storage, users: Sequence[core.Pod]) -> core.Pod | None:
    """Prefers a writer, which its node can pause, and then the oldest pod, whose node has restic's cache."""
    return min(
        (each for each in users if pods.has_mounts(each) and not pods.is_mount_pod(each)),
        key=lambda each: (
            hub.session(each.spec.nodeName) is None,
            not target.is_written_by(each),
            each.metadata.creationTimestamp.seconds,
        ),
        default=None,
    )


async def look(hub: "AgentHub", objects: ObjectStore, target: Storage, command: CopyCommand) -> CopyResult:
    """Runs a LOOK. It mounts nothing."""
    pod = _best_pod(hub, target, await pods.users_of(objects, target))
    if pod is None:
        raise BadRequest("no pod has it mounted")
    return await run_commands(
        hub, [(pod.spec.nodeName, await _addressed(hub, objects, target, pod, command))]
    )


async def save(
    hub: "AgentHub",
    objects: ObjectStore,
    target: Storage,
    command: CopyCommand,
    data: AsyncIterator[bytes] | None,
) -> _Outputs:
    """Runs an EXPORT, a BACK_UP or a PUT_PATH, while the pods keep running."""
    if target.claim:
        claim = await objects.get(PERSISTENT_VOLUME_CLAIM, target.namespace, target.claim)
        if volumes.why_awaits_data(claim):
            raise BadRequest("it is being restored")
    users = await pods.users_of(objects, target)
    await pods.delete_abandoned(objects, users)
    async with contextlib.AsyncExitStack() as stack:
        pod = _best_pod(hub, target, users)
        if pod is None:
            if not target.is_shareable and not all(map(pods.is_mount_pod, users)):
                raise BadRequest("its pod has not mounted it yet")
            pod = await stack.enter_async_context(pods.mounted(objects, target, yields=True))
        command = await _addressed(hub, objects, target, pod, command)
        outputs = stream_command(hub, pod.spec.nodeName, command, data)
        stack.push_async_callback(outputs.aclose)
        output = await anext(outputs)
        while isinstance(output, bytes):
            yield output
            output = await anext(outputs)
    if target.nfs:
        folder = output.host_folder
        folder.CopyFrom(HostFolder(namespace=target.namespace, title=target.identity, path=target.nfs.path))
        folder.nfs_server = target.nfs.server
        folder.excludes.extend(command.excludes)
    else:
        output.ClearField("host_folder")
    yield output


async def restore(
    hub: "AgentHub",
    objects: ObjectStore,
    request: VolumeInput,
    command: CopyCommand,
    data: AsyncIterator[bytes],
) -> _Outputs:
    """Runs an IMPORT or a RECOVER, while no other pod of the namespace has the storage."""
    namespace, _, name = request.claim.partition("/")
    target = Storage(namespace, name) if request.claim else storage_of(request.host_folder)
    command.excludes.extend(request.host_folder.excludes)
    async with contextlib.AsyncExitStack() as stack:
        if target.claim:
            await stack.enter_async_context(_held(objects, target))
            await _stop_pods(objects, target, force=request.force)
            command.excludes.extend(await _excludes_of_claim(objects, target))
        elif user := next(filterfalse(pods.is_mount_pod, await pods.users_of(objects, target)), None):
            # Without a claim, nothing would keep its replacement from starting.
            raise BadRequest(f"pod {user.metadata.name} mounts it: stop its application first")
        pod = await stack.enter_async_context(pods.mounted(objects, target, yields=False))
        if request.spares_files:
            looking = await _addressed(hub, objects, target, pod, CopyCommand(verb=CopyCommand.LOOK))
            if not (await run_commands(hub, [(pod.spec.nodeName, looking)])).is_empty:
                raise BadRequest("its storage has files, which another cluster may use: restore it by name")
        outputs = stream_command(
            hub, pod.spec.nodeName, await _addressed(hub, objects, target, pod, command), data
        )
        stack.push_async_callback(outputs.aclose)
        output = await anext(outputs)
        while isinstance(output, bytes):
            yield output
            output = await anext(outputs)
    yield output


async def _excludes_of_claim(objects: ObjectStore, target: Storage) -> list[str]:
    claim = await objects.get(PERSISTENT_VOLUME_CLAIM, target.namespace, target.claim)
    if not claim.spec.volumeName:
        return []
    volume = await objects.get(PERSISTENT_VOLUME, "", claim.spec.volumeName)
    return entries_of(volume_settings(volume, claim), EXCLUDE)


@contextlib.asynccontextmanager
async def _held(objects: ObjectStore, target: Storage) -> AsyncIterator[None]:
    """Lets no pod start with a claim. A hold that a caller has set is left to that caller."""
    is_own = False

    def hold(claim: storage.PersistentVolumeClaim) -> bool:
        nonlocal is_own
        is_own = volumes.RESTORING not in claim.metadata.annotations
        if is_own:
            claim.metadata.annotations[volumes.RESTORING] = volumes.AWAITS_DATA
        return is_own

    def release(claim: storage.PersistentVolumeClaim) -> None:
        claim.metadata.annotations.pop(volumes.RESTORING, None)

    await objects.mutate(PERSISTENT_VOLUME_CLAIM, target.namespace, target.claim, hold)
    try:
        yield
    finally:
        if is_own:
            with contextlib.suppress(NotFound):
                await run_to_completion(
                    objects.mutate(PERSISTENT_VOLUME_CLAIM, target.namespace, target.claim, release)
                )


async def _stop_pods(objects: ObjectStore, target: Storage, *, force: bool) -> None:
    """Deletes the pods that a node has, and waits until they are gone. The scheduler holds the others."""
    placed = [each for each in await pods.users_of(objects, target) if each.spec.nodeName]
    await delete_pods(objects, [each for each in placed if not pods.is_mount_pod(each)], force=force)
    for each in filter(pods.is_mount_pod, placed):
        await pods.delete_pod(objects, each)
    seconds = _STOP_SECONDS + max((each.spec.terminationGracePeriodSeconds for each in placed), default=0)
    uids = {each.metadata.uid for each in placed}
    for _ in range(int(seconds / pods.POLL_SECONDS)):
        if uids.isdisjoint(each.metadata.uid for each in await pods.users_of(objects, target)):
            return
        await asyncio.sleep(pods.POLL_SECONDS)
    raise BadRequest(f"the pods that mount it have not stopped within {seconds} s")
