"""Backs up and restores host folders, on the leader. The functions raise ApiError.

With `orchestra up`, several nodes share a machine's folders, and each knows only its own pods.
"""

import asyncio
import contextlib
import copy
from collections.abc import AsyncGenerator, AsyncIterator
from functools import partial
from typing import TYPE_CHECKING, Final

from orchestra.api.requests.pod_streams import session_of_node
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import BadRequest, NotFound, PreconditionFailed
from orchestra.control.controllers.framework.writes import unless_gone
from orchestra.features.volume_copies.copy_streams import run_commands, stream_command
from orchestra.informers.folder_caches import change_records
from orchestra.objects.kinds import CONFIG_MAP, JOB, NODE, POD, name_of
from orchestra.objects.pods.static_pods import MIRROR
from orchestra.objects.problems.deleted_claims import why_pods_must_stay
from orchestra.objects.problems.missing_data import in_use_remedy, restore_command, start_empty_advice
from orchestra.objects.volumes import folder_records
from orchestra.objects.volumes.backups import IS_MISSING, LACKS_DATA, NEVER_MOUNTED, destination_files
from orchestra.objects.volumes.folder_records import RECORDS, FolderRecord
from orchestra.objects.volumes.host_paths import IS_HALF_RESTORED
from orchestra.objects.volumes.pauses import MAX_PAUSE, max_pause_seconds
from orchestra.objects.workloads.replacements import job_name_of, why_needs_force
from orchestra.pb import core, meta
from orchestra.pb.backups_v1_pb2 import HasVolumeResponse
from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult, HeldPods, HostFolder

if TYPE_CHECKING:
    from orchestra.control.agents.hub import AgentHub

# How long pods may take to stop, beyond their grace periods.
_STOP_SECONDS: Final = 60


class _NoData(BadRequest):
    """The path is nothing that backups may have."""


def _command(verb: CopyCommand.Verb.ValueType, folder: HostFolder, node: str) -> CopyCommand:
    command = CopyCommand(verb=verb, host_folder=folder)
    command.host_folder.is_approved &= node == folder.nodes[0]
    return command


def saving_command(verb: CopyCommand.Verb.ValueType, folder: HostFolder) -> CopyCommand:
    """Returns a command with a folder's settings, but without the folder."""
    return CopyCommand(
        verb=verb,
        excludes=[*folder.excludes, *destination_files()],
        max_pause_seconds=max_pause_seconds({MAX_PAUSE: folder.max_pause} if folder.max_pause else {}),
    )


async def look(hub: "AgentHub", folder: HostFolder, measure_seconds: float = 0) -> CopyResult:
    """Returns what a backup would find. If it would leave the folder out, that is only `why_no_data`."""
    try:
        _, answer = await _look(hub, folder, measure_seconds)
    except _NoData as error:
        return CopyResult(why_no_data=error.message)
    is_absent = (
        folder.is_optional and not answer.kept and (folder.is_of_removed_project or not answer.missing)
    )
    return CopyResult(why_no_data=IS_MISSING) if is_absent else answer


async def has_part(hub: "AgentHub", folder: HostFolder, path: str) -> bool:
    """Whether something exists at a path inside a folder. Only an administrator may ask."""
    node, _ = await _look(hub, folder)
    part = HostFolder(
        namespace=folder.namespace, path=path, nodes=[node], is_approved=True, is_read_only=True
    )
    result = await run_commands(hub, [(node, _command(CopyCommand.LOOK, part, node))])
    return result.kept or bool(result.why_no_data)


def _records_of(hub: "AgentHub", folder: HostFolder) -> list[FolderRecord]:
    """Returns the records of the data that is expected in a folder."""
    records = folder_records.read_records(hub.informers.find(CONFIG_MAP, folder.namespace, RECORDS))
    return [
        each
        for each in folder_records.records_in(records, folder.nodes, folder.path)
        # A folder inside it may be that of a mount which is long gone.
        if each.missing or (each.path == folder.path and each.uses)
    ]


async def _look(hub: "AgentHub", folder: HostFolder, measure_seconds: float = 0) -> tuple[str, CopyResult]:
    """Returns the first connected node that accepts the folder, and its answer with the origins of all."""
    found: list[tuple[str, CopyResult]] = []
    origins: list[str] = []
    for node in folder.nodes:
        if hub.session(node) is None:
            continue
        command = _command(CopyCommand.LOOK, folder, node)
        command.host_folder.records[:] = (each.encode() for each in _records_of(hub, folder))
        if measure_seconds and not found:
            command.MergeFrom(saving_command(CopyCommand.LOOK, folder))
            command.measure_seconds = measure_seconds
        result = await run_commands(hub, [(node, command)])
        if result.why_no_data:
            raise _NoData(result.why_no_data)
        origins += result.host_folder.origins
        if result.host_folder.path:
            found.append((node, result))
    if not found:
        for node in folder.nodes:
            # This raises for a node that is not connected.
            session_of_node(hub, node)
        if folder.is_optional:
            raise _NoData(NEVER_MOUNTED)
        raise BadRequest(f"no pod of the namespace has mounted {folder.path} on its node yet: start one once")
    node, result = found[0]
    result.host_folder.origins[:] = origins
    result.displaced = max(each.displaced for _, each in found)
    result.moved_to = max(each.moved_to for _, each in found)
    return node, result


async def has_data(hub: "AgentHub", folder: HostFolder) -> HasVolumeResponse:
    """Finds out whether a folder is still the one that a backup has recorded."""
    answer = await look(hub, folder)
    is_same = all(origin in folder.origins for origin in answer.host_folder.origins)
    return HasVolumeResponse(
        has_data=answer.kept and is_same and not (answer.missing or answer.displaced),
        is_empty=answer.is_empty,
        why_no_data=answer.why_no_data,
        is_remote=answer.is_remote,
        is_missing=bool(answer.missing),
        displaced=answer.displaced,
        absent_mount=answer.absent_mount,
        moved_to=answer.moved_to,
        absent_inner_mount=answer.absent_inner_mount,
    )


def _refuse_displaced(answer: CopyResult) -> None:
    if answer.displaced:
        raise BadRequest(f"{answer.displaced}: {in_use_remedy(answer.displaced)}")


async def save(
    hub: "AgentHub",
    folder: HostFolder,
    verb: CopyCommand.Verb.ValueType,
    data: AsyncIterator[bytes] | None = None,
) -> AsyncGenerator[bytes | CopyResult, None]:
    """Runs EXPORT or BACK_UP, and yields like `stream_command`."""
    node, answer = await _look(hub, folder)
    _refuse_displaced(answer)
    if IS_HALF_RESTORED in answer.missing:
        raise BadRequest(
            f"{LACKS_DATA}: {answer.missing}. Run {restore_command(folder.namespace, folder.title)}"
        )
    if answer.missing and answer.absent_mount:
        raise BadRequest(f"it lacks its data: its disk is not mounted at {answer.absent_mount}. Mount it")
    if answer.missing:
        # Such a copy would take the place of the last good one.
        restore = restore_command(folder.namespace, folder.title)
        advice = start_empty_advice(folder.namespace, folder.path)
        raise BadRequest(f"{LACKS_DATA}: {answer.missing}. Run {restore}. {advice}")
    command = saving_command(verb, folder)
    command.host_folder.CopyFrom(folder)
    command.host_folder.ClearField("excludes")
    # A restore trusts the recorded path, so it must not come from the node.
    recorded = HostFolder(
        namespace=folder.namespace,
        path=folder.path,
        nodes=dict.fromkeys([node, *folder.nodes]).keys(),
        title=folder.title,
        is_volume=folder.is_volume,
        is_read_only=folder.is_read_only,
        is_per_node=folder.is_per_node,
        excludes=folder.excludes,
        parents=answer.host_folder.parents,
        was_empty=answer.is_empty,
        origins=answer.host_folder.origins,
        mount_point=answer.host_folder.mount_point,
        directory=answer.host_folder.directory,
        inner_mounts=answer.host_folder.inner_mounts,
    )
    async with contextlib.aclosing(stream_command(hub, node, command, data)) as outputs:
        async for output in outputs:
            if isinstance(output, CopyResult):
                recorded.is_file = output.host_folder.is_file
                output.host_folder.CopyFrom(recorded)
            yield output


async def check_restore(hub: "AgentHub", objects: ObjectStore, folder: HostFolder, *, force: bool) -> None:
    """Raises what `restore` would raise before it deletes any pod."""
    for node in (await _nodes_to_hold(hub, objects, folder))[1]:
        command = _command(CopyCommand.LOOK, folder, node)
        command.checks_restore = True
        held = (await run_commands(hub, [(node, command)])).held_pods
        pods = await _held_pods(objects, node, held.SerializeToString())
        await _check_deletable(objects, pods, force=force)


async def restore(
    hub: "AgentHub",
    objects: ObjectStore,
    folder: HostFolder,
    verb: CopyCommand.Verb.ValueType,
    data: AsyncIterator[bytes],
    *,
    force: bool,
) -> AsyncGenerator[bytes | CopyResult, None]:
    """Runs IMPORT or RECOVER while no pod has the folder, and yields like `stream_command`.

    The holds end with their streams, so the pods start again whatever interrupts the restore.
    """
    node, nodes = await _nodes_to_hold(hub, objects, folder)
    async with contextlib.AsyncExitStack() as stack:
        holds = {each: stream_command(hub, each, _command(CopyCommand.HOLD, folder, each)) for each in nodes}
        pods = []
        for each, hold in holds.items():
            stack.push_async_callback(hold.aclose)
            pods += await _held_pods(objects, each, await anext(hold))
        await delete_pods(objects, pods, force=force)
        seconds = _STOP_SECONDS + max((pod.spec.terminationGracePeriodSeconds for pod in pods), default=0)
        try:
            async with asyncio.timeout(seconds):
                for hold in holds.values():
                    await anext(hold)
        except TimeoutError:
            raise BadRequest(
                f"the pods that mount {folder.path} have not stopped within {seconds} s"
            ) from None
        command = _command(verb, folder, node)
        command.excludes.extend(folder.excludes)
        command.host_folder.ClearField("excludes")
        outputs = stream_command(hub, node, command, data)
        stack.push_async_callback(outputs.aclose)
        output = await anext(outputs)
        while isinstance(output, bytes):
            yield output
            output = await anext(outputs)
        for each in nodes:
            await run_commands(hub, [(each, _command(CopyCommand.MARK_RESTORED, folder, each))])
        await change_records(objects, folder.namespace, partial(_approve_restored, nodes, folder.path))
    output.host_folder.CopyFrom(HostFolder(path=folder.path, nodes=[node]))
    yield output


def _approve_restored(nodes: list[str], path: str, records: core.ConfigMap) -> bool:
    """Ends the wait for a folder's data. Without records, nothing waits."""
    has_records = bool(records.data)
    for node in nodes:
        folder_records.approve(records, node, path, folder_records.RESTORED)
    return has_records


async def put_path(
    hub: "AgentHub", folder: HostFolder, path: bytes, data: AsyncIterator[bytes]
) -> AsyncGenerator[bytes | CopyResult, None]:
    """Returns the outputs of a PUT_PATH."""
    node, answer = await _look(hub, folder)
    _refuse_displaced(answer)
    if answer.absent_mount and (answer.missing or answer.is_empty):
        raise BadRequest(f"the disk of {folder.path} is not mounted at {answer.absent_mount}: mount it")
    if answer.absent_inner_mount:
        raise BadRequest(f"its disk is not mounted at {answer.absent_inner_mount}: mount it")
    command = _command(CopyCommand.PUT_PATH, folder, node)
    command.path = path
    return stream_command(hub, node, command, data)


async def _nodes_to_hold(hub: "AgentHub", objects: ObjectStore, folder: HostFolder) -> tuple[str, list[str]]:
    """Returns the node that restores a folder, and its nodes on that machine. A tenant may list others."""
    written = copy.deepcopy(folder)
    # A node that would only let the namespace read the folder must refuse before any pod is deleted.
    written.is_read_only = False
    node, _ = await _look(hub, written)
    boot_ids = {}
    for each in folder.nodes:
        with contextlib.suppress(NotFound):
            boot_ids[each] = (await objects.get(NODE, "", each)).status.nodeInfo.bootID
    nodes = [each for each, boot_id in boot_ids.items() if boot_id == boot_ids.get(node)]
    for each in nodes:
        # Fail before any pod is deleted: the pods of an absent agent may still run.
        session_of_node(hub, each)
    return node, nodes


async def _held_pods(objects: ObjectStore, node: str, message: bytes | CopyResult) -> list[core.Pod]:
    if not isinstance(message, bytes):
        raise BadRequest(f'node "{node}" has not listed the pods of the folder')
    pods = []
    for held in HeldPods.FromString(message).pods:
        with contextlib.suppress(NotFound):
            pod = await objects.get(POD, held.namespace, held.name)
            if pod.spec.nodeName == node and held.uid in (
                pod.metadata.uid,
                pod.metadata.annotations.get(MIRROR),
            ):
                pods.append(pod)
    return pods


async def _check_deletable(objects: ObjectStore, pods: list[core.Pod], *, force: bool) -> None:
    for pod in pods:
        if MIRROR in pod.metadata.annotations:
            raise BadRequest(f"the static pod {name_of(pod)} mounts it: move its manifest away first")
        job = None
        if name := job_name_of(pod):
            with contextlib.suppress(NotFound):
                job = await objects.get(JOB, pod.metadata.namespace, name)
        why = why_needs_force(pod, job)
        if why and not force:
            raise BadRequest(why)
    if why := await why_pods_must_stay(pods, lambda *key: unless_gone(objects.get(*key))):
        raise BadRequest(why)


async def delete_pods(objects: ObjectStore, pods: list[core.Pod], *, force: bool) -> None:
    await _check_deletable(objects, pods, force=force)
    for metadata in (pod.metadata for pod in pods):
        options = meta.DeleteOptions(preconditions=meta.Preconditions(uid=metadata.uid))
        with contextlib.suppress(NotFound, PreconditionFailed):
            await objects.delete(POD, metadata.namespace, metadata.name, options)
