"""Serves the master's `CopyCommand`s, which move, replicate and back up local PersistentVolumes.

`run_command` waits until the command is safe according to the agent's `VolumeCatalog`, and then runs it in a
child process, the copier. The agent relays the copy's data between the copier and the master.

A volume is *on hold* while an annotation keeps new pods from using it, as during a move. A command's
`source`, `target` and `folders` name folders in the volume's home, in which `data` is what pods mount.
copies_v1.proto defines all commands. Those that matter here are:

- SEND, EXPORT and BACK_UP send `source` to another node or to a backup.
- RECEIVE, IMPORT and RECOVER write a copy from another node or from a backup into `target`.
- INSTALL makes `source` the new `data`.
- RETIRE renames `data` to `target`.
- REMOVE deletes `folders`.

The `data` of a mirrored volume is a symlink into a file system that only the volume's node has mounted, and
not at all times. Commands that use it wait for the mount.
"""

import asyncio
import contextlib
from collections.abc import Callable
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.objects import volumes
from orchestra.objects.volumes import drbd
from orchestra.objects.volumes.copies import COPY_FOLDER
from orchestra.pb import storage
from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult
from orchestra_agent.features.volume_copies.copier_process import Pause, run_copier
from orchestra_agent.node.pressure import disk_thresholds
from orchestra_agent.node.tree_removal import remove_tree
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.server.streams.call import StreamCall
from orchestra_agent.volumes.persistent_volumes.catalog import OUTDATED_MESSAGE, VolumeCatalog
from orchestra_agent.volumes.persistent_volumes.folder_names import WORK_SUFFIX
from orchestra_agent.volumes.persistent_volumes.folders import make_home, why_no_class_folder

# How long a command waits to become safe, or for deleted pods to stop, before it fails.
_WAIT_S: Final = 60.0
_INSTALLS: Final = (CopyCommand.INSTALL, CopyCommand.INSTALL_MIRRORED)


def why_unsafe(command: CopyCommand, catalog: VolumeCatalog, node: str) -> str:
    """Returns why the command is not safe on this node at present, or "" if it is safe."""
    volume = catalog.volumes.get(command.volume)
    # The catalog is current once a master has sent its complete list, and not just loaded from a saved copy.
    # `command.revision` is the volume's resourceVersion that the node must have seen before it acts.
    if volume is None or not catalog.is_current or int(volume.metadata.resourceVersion) < command.revision:
        return "the node has not heard of the volume's last change"
    # "Marked for erasure" means that the data is to be erased, as a user has deleted the volume or its claim.
    if (
        volume.metadata.uid != command.uid
        or not volumes.node_of(volume)
        or volumes.is_marked_for_erasure(volume)
    ):
        return "the volume was deleted"
    # The master's PersistentVolume is older than one that the node has seen, as after a database restore.
    if catalog.is_outdated(command.volume):
        return OUTDATED_MESSAGE
    is_on_hold = volumes.HOLD in volume.metadata.annotations
    if why := _why_mirror_unready(command, catalog, volume):
        return why
    names_data = command.verb == CopyCommand.RETIRE or volumes.DATA_FOLDER in command.folders
    # For a mirrored volume, these commands affect only a plain folder that is left from before a conversion.
    removes_data = names_data and not drbd.uses_mirror(volume) and not command.home_folder
    # Pods use the `data` of the node in the volume's nodeAffinity, so it must stay.
    if removes_data and volumes.node_of(volume) == node:
        return "the volume's data is on this node"
    if command.verb in _INSTALLS and not is_on_hold:
        return "the volume is not on hold"
    # Moving a volume ends with a SEND of `data` on the old node and an INSTALL on the new one. Restoring
    # older data ends with an INSTALL. A pod that still ran during these steps would lose writes.
    is_last_step = is_on_hold and (command.verb in _INSTALLS or command.source == volumes.DATA_FOLDER)
    if (removes_data or is_last_step) and catalog.users(command.volume):
        return "a pod still uses the volume"
    return ""


def _why_mirror_unready(
    command: CopyCommand, catalog: VolumeCatalog, volume: storage.PersistentVolume
) -> str:
    """The part of `why_unsafe` that is about mirrored volumes. Raises: BadRequest for a damaged record."""
    uses_mirror = drbd.uses_mirror(volume)
    is_converting = volumes.is_mirrored(volume) and not uses_mirror
    fills_mirror = command.target == drbd.MIRRORED_DATA_FOLDER
    replaces_files = command.verb == CopyCommand.INSTALL or drbd.MIRROR_FOLDER in command.folders
    if replaces_files and volumes.is_mirrored(volume):
        return "the volume is mirrored"
    if command.verb == CopyCommand.INSTALL_MIRRORED and not uses_mirror:
        return "the volume is not mirrored"
    if fills_mirror and not is_converting:
        return "the volume is not being converted"
    uses_data = command.source == volumes.DATA_FOLDER or command.verb in (
        CopyCommand.CHECK,
        CopyCommand.INSTALL_MIRRORED,
    )
    if (fills_mirror or (uses_data and uses_mirror)) and command.volume not in catalog.usable_drbd_volumes:
        why = drbd.why_not_redundant(volume)
        return f"the mirrored volume is not mounted: {why}" if why else "the mirrored volume is not mounted"
    return ""


def _will_be_mounted(volume: storage.PersistentVolume, home: Path) -> bool:
    """Whether a volume is mirrored, and the node has its copy or is about to create it."""
    if not drbd.uses_mirror(volume):
        return False
    return not drbd.read_mirror(volume).is_formatted or (home / drbd.MIRROR_FOLDER).is_dir()


async def _until_safe(command: CopyCommand, catalog: VolumeCatalog, node: str) -> None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_WAIT_S):
            await catalog.wait_for(lambda: not why_unsafe(command, catalog, node))
    if why := why_unsafe(command, catalog, node):
        raise OrchestraError(why)
    # The copy would lack the pod's newest writes. Only a person can repair that, so it is not waited for.
    elsewhere = catalog.why_data_elsewhere(command.volume)
    if elsewhere and command.source == volumes.DATA_FOLDER:
        raise OrchestraError(elsewhere)


async def _until_stopped(catalog: VolumeCatalog, volume: str) -> None:
    """Waits until the volume's deleted pods, such as force-deleted ones, have stopped on this node.

    These are the `unlisted_users`: pods that are gone from the API. The master does not know that they still
    write, and would assume that this copy has all of their writes.
    """
    try:
        async with asyncio.timeout(_WAIT_S):
            await catalog.wait_for(lambda: not catalog.unlisted_users(volume))
    except TimeoutError:
        raise OrchestraError("a deleted pod still uses the volume") from None


def check_disk(command: CopyCommand, home: Path, data_dir: Path) -> None:
    """Raises OrchestraError if a command needs the volume's home, and its disk is not mounted. It blocks.

    The copier would take the missing home for one without data, and report that data as set aside or deleted.
    """
    if command.home_folder:
        is_needed = command.verb == CopyCommand.COPY
    elif command.verb == CopyCommand.REMOVE:
        # A failed task also cleans up on a node that has never had the folder.
        is_needed = volumes.DATA_FOLDER in command.folders
    else:
        is_needed = command.verb != CopyCommand.LOOK
    why = why_no_class_folder(home, data_dir)
    if why and is_needed:
        raise OrchestraError(why)


async def run_command(
    call: StreamCall,
    command: CopyCommand,
    context: WorkerContext,
    around_copier: Callable[[Path], contextlib.AbstractAsyncContextManager[object]] = contextlib.nullcontext,
) -> None:
    """Waits until a command is safe, runs a copier for it, and sends the result on `call`.

    `around_copier` takes the volume's home. Raises: OrchestraError.
    """
    catalog = context.volumes
    settings = context.settings

    async def writers() -> tuple[set[str], list[int]]:
        pods = catalog.users(command.volume)
        return pods, await context.runtime.pids(pods)

    # This is a copy of the live data for a replica, a move or a backup, which must not miss the last writes
    # of a deleted pod. A SEND's `target` is the receiver's folder. An EXPORT sets it too, but writes nothing.
    if (command.source, command.target) == (volumes.DATA_FOLDER, COPY_FOLDER):
        await _until_stopped(catalog, command.volume)
    await _until_safe(command, catalog, node=settings.name)
    if drbd.MIRROR_FOLDER in command.folders and context.drbd is not None:
        await (await context.drbd.get()).take_down(catalog.volumes[command.volume])
    home = settings.data_dir / volumes.home_of(catalog.volumes[command.volume])
    if command.verb == CopyCommand.LOOK and _will_be_mounted(catalog.volumes[command.volume], home):
        # Before the mount, the answer would be that the data is lost.
        check = CopyCommand(verb=CopyCommand.CHECK, volume=command.volume, uid=command.uid)
        await _until_safe(check, catalog, node=settings.name)
    try:
        await asyncio.to_thread(check_disk, command, home, settings.data_dir)
        if command.home_folder:
            from orchestra_agent.features.volume_copies.other_homes import other_home

            home = await asyncio.to_thread(other_home, command, home, settings.data_dir)
            if command.verb == CopyCommand.CHECK_HOME:
                await call.send(result=CopyResult().SerializeToString())
                return
            if command.source_home:
                await asyncio.to_thread(make_home, home, settings.data_dir)
        if command.measure_seconds:
            from orchestra_agent.features.volume_copies.copier.live.measuring import measure

            measured = await asyncio.to_thread(measure, str(home / volumes.DATA_FOLDER), command)
            await call.send(result=measured.SerializeToString())
            return
        if command.verb in (CopyCommand.RECEIVE, CopyCommand.IMPORT, CopyCommand.RECOVER):
            await asyncio.to_thread(make_home, home, settings.data_dir)
        # The kubelet-style eviction thresholds: the bytes and inodes that the copier must leave free.
        thresholds = disk_thresholds(home, settings.eviction) if home.is_dir() else ()
        async with around_copier(home):
            with contextlib.closing(Pause(context, writers)) as pause:
                result = await run_copier(call, home, command, thresholds, pause)
    except asyncio.CancelledError:
        if command.verb == CopyCommand.PUT_PATH:
            await asyncio.to_thread(remove_tree, home / volumes.DATA_FOLDER / WORK_SUFFIX)
        raise
    except OSError as error:
        raise OrchestraError(f"{error.filename or 'the copier'}: {error.strerror}") from error
    await call.send(result=result)
