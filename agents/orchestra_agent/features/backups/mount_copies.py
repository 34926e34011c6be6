"""Serves the `CopyCommand`s that back up and restore the storage which a pod has mounted."""

import asyncio
import contextlib
import os
from pathlib import Path

from orchestra.aio.waiting import first_of, in_daemon_thread
from orchestra.base.errors import OrchestraError
from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult
from orchestra_agent.features.volume_copies.copier.live.measuring import measure
from orchestra_agent.features.volume_copies.copier_process import Pause, run_copier
from orchestra_agent.node.pressure import disk_thresholds
from orchestra_agent.node.tree_removal import remove_tree
from orchestra_agent.pod_model.lifecycle.states import Stage
from orchestra_agent.pods.worker import PodWorker
from orchestra_agent.server.streams.call import StreamCall
from orchestra_agent.volumes.persistent_volumes.folder_names import WORK_SUFFIX
from orchestra_agent.volumes.persistent_volumes.host_folders import FolderRecords, is_empty


async def run_command(call: StreamCall, command: CopyCommand, worker: PodWorker) -> None:
    """Runs a command with a `mount`, and sends its result. Raises: OrchestraError."""
    if worker.state.stage is not Stage.RUNNING:
        raise OrchestraError("the pod that mounts it is starting or stopping")
    try:
        result = await _run(call, command, worker)
    except OSError as error:
        raise OrchestraError(f"its mount cannot be used: {error.strerror}") from error
    await call.send(result=result.SerializeToString())


async def _run(call: StreamCall, command: CopyCommand, worker: PodWorker) -> CopyResult:
    context = worker.context
    path = await asyncio.to_thread(worker.directory.link(command.mount.volume).readlink)
    # NFS exports and devices are mounted only in the spawner's mount namespace.
    namespace = context.mount_namespace if path.parent == worker.directory.mounts(worker.pod) else ""
    if not namespace:
        # Any access to the storage may hang with its server.
        path = Path(await in_daemon_thread(lambda: os.path.realpath(path, strict=True)))
    own_path = f"{context.runtime.spawner_root}{path}" if namespace else str(path)
    if command.verb == CopyCommand.LOOK and not command.measure_seconds:
        return CopyResult(is_empty=await in_daemon_thread(lambda: is_empty(own_path)))
    if command.verb == CopyCommand.LOOK:
        return await in_daemon_thread(lambda: measure(own_path, command))
    command.source = str(path)
    records = FolderRecords(context.settings.data_dir, worker.pod.metadata.namespace)
    home = await asyncio.to_thread(records.cache_home, command.mount.identity)
    is_restore = command.verb not in (CopyCommand.EXPORT, CopyCommand.BACK_UP)
    # Full storage evicts no pod.
    thresholds = (
        () if is_restore else await asyncio.to_thread(disk_thresholds, home, context.settings.eviction)
    )
    encoded = None

    async def writers() -> tuple[set[str], list[int]]:
        uids = set(command.mount.writers)
        return uids, await context.runtime.pids(uids)

    async def copy() -> None:
        nonlocal encoded
        with contextlib.closing(Pause(context, writers)) as pause:
            encoded = await run_copier(call, home, command, thresholds, pause, mount_namespace=namespace)

    # The copier's open files would keep a driver from unmounting the volume for the pod's successor.
    claims = context.volumes.used_by(worker.uid)
    is_released = context.volumes.wait_for(lambda: context.volumes.used_by(worker.uid) != claims)
    try:
        await first_of(copy(), is_released)
    finally:
        if is_restore:
            await in_daemon_thread(lambda: remove_tree(Path(own_path, WORK_SUFFIX)))
    if encoded is None:
        raise OrchestraError("the pod that mounts it has ended meanwhile")
    return CopyResult.FromString(encoded)
