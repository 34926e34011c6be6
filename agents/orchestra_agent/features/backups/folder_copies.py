"""Serves the `CopyCommand`s that back up and restore a host folder."""

import asyncio
import contextlib
import os
import stat
from functools import partial
from pathlib import Path
from typing import Final

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.errors import OrchestraError
from orchestra.base.system import private_paths
from orchestra.base.system.disk_space import DiskBudget, format_mebibytes
from orchestra.base.system.missing_files import create_if_missing
from orchestra.objects.problems.missing_data import WAS_MOVED_IN_USE
from orchestra.objects.volumes import folder_records
from orchestra.objects.volumes.host_paths import IS_HALF_RESTORED, can_hold_data, is_within, normalized
from orchestra.pb import core
from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult, HeldPods, HostFolder, SmallFile
from orchestra_agent.features.backups.copier.inner_mounts import InnerMounts
from orchestra_agent.features.backups.unfinished_restores import has_unfinished, recorded
from orchestra_agent.features.volume_copies.copier.live.measuring import measure
from orchestra_agent.features.volume_copies.copier_process import Pause, run_copier
from orchestra_agent.node.pressure import disk_thresholds
from orchestra_agent.node.tree_removal import mounts_below, remove_tree
from orchestra_agent.pods.containers.private_paths import find_private_paths
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.runtime.spawner.linux import mountinfo, process_tags
from orchestra_agent.server.streams.call import StreamCall
from orchestra_agent.volumes.persistent_volumes import folder_places
from orchestra_agent.volumes.persistent_volumes.folder_contents import directory_at, search_contents
from orchestra_agent.volumes.persistent_volumes.folder_names import HALF_RESTORED, WORK_SUFFIX, work_folder_of
from orchestra_agent.volumes.persistent_volumes.host_folders import FolderRecords, Record, is_empty, mounts_of

_READING_VERBS: Final = (CopyCommand.LOOK, CopyCommand.EXPORT, CopyCommand.BACK_UP)
# These are hidden from containers, but are the user's data.
_NO_STATE: Final = (".ssh", ".kube")


async def run_command(call: StreamCall, command: CopyCommand, context: WorkerContext) -> None:
    """Runs a command with a `host_folder`, and sends its result. Raises: OrchestraError."""
    try:
        only_reads = command.host_folder.is_read_only and command.verb in _READING_VERBS
        # The folder's file server may hang.
        folder = await in_daemon_thread(partial(_Folder, command.host_folder, context, only_reads=only_reads))
        if folder.why_no_data and command.verb != CopyCommand.LOOK:
            raise OrchestraError(f"{command.host_folder.path}: {folder.why_no_data}")
        result = CopyResult()
        match command.verb:
            case CopyCommand.LOOK:
                result = await in_daemon_thread(partial(folder.look, command))
                if result.host_folder.path:
                    result.displaced = await folder.why_displaced() or result.displaced
                if command.checks_restore:
                    result.held_pods.CopyFrom(await folder.check_restore())
            case CopyCommand.HOLD:
                await folder.hold(call)
            case CopyCommand.MARK_RESTORED:
                await asyncio.to_thread(folder.mark_restored)
            case CopyCommand.EXPORT | CopyCommand.BACK_UP:
                result = await folder.save(call, command)
            case CopyCommand.IMPORT | CopyCommand.RECOVER:
                result = await folder.restore(call, command)
            case CopyCommand.PUT_PATH:
                result = await folder.put_path(call, command)
            case _:
                raise OrchestraError("this agent does not know the command: upgrade it")
    except OSError as error:
        raise OrchestraError(f"{command.host_folder.path}: {error.strerror}") from error
    await call.send(result=result.SerializeToString())


async def create_files(call: StreamCall, command: CopyCommand, context: WorkerContext) -> None:
    """Runs a command with `files`, and sends its result. Raises: OrchestraError."""
    records = FolderRecords(context.settings.data_dir, "")
    result = CopyResult()

    def create(file: SmallFile) -> bool:
        folder, name = os.path.split(normalized(file.path))
        path = os.path.join(records.resolve(folder), name)
        return create_if_missing(path, file.content, file.mode, (file.uid, file.gid))

    for file in command.files:
        try:
            if await asyncio.to_thread(create, file):
                result.created.append(file.path)
        except OSError as error:
            raise OrchestraError(f"{file.path}: {error.strerror}") from error
    await call.send(result=result.SerializeToString())


class _Folder:
    """A host folder during one command. The constructor and the synchronous methods block."""

    def __init__(self, folder: HostFolder, context: WorkerContext, *, only_reads: bool) -> None:
        self._folder = folder
        self._context = context
        self._records = FolderRecords(context.settings.data_dir, folder.namespace)
        self._record = self._records.get(folder.path)
        is_recorded = self._record is not None and (self._record.is_writable or only_reads)
        self._is_allowed = is_recorded or folder.is_volume or folder.is_approved
        self._data_dir = os.path.realpath(context.settings.data_dir)
        self._real = self._records.resolve(normalized(folder.path), only_reads=only_reads)
        hidden = find_private_paths(context.settings).state
        state = {each for each in hidden if os.path.basename(each) not in _NO_STATE}
        # Orchestra's state inside the folder, as paths from its top.
        self._state = sorted(each.removeprefix(self._real) for each in state if is_within(each, self._real))
        self.why_no_data = self._why_no_data()

    def _why_no_data(self) -> str:
        is_own = any(is_within(self._real, each) for each in (self._data_dir, *private_paths.STANDARD_PATHS))
        if is_own or "" in self._state or not can_hold_data(self._real):
            return "it belongs to the system or to Orchestra"
        is_special = os.path.exists(self._real) and not (
            os.path.isdir(self._real) or os.path.isfile(self._real)
        )
        return "it is neither a folder nor a file" if self._is_allowed and is_special else ""

    def look(self, command: CopyCommand) -> CopyResult:
        if self.why_no_data:
            return CopyResult(why_no_data=self.why_no_data)
        result = CopyResult()
        if self._is_allowed:
            if command.measure_seconds and os.path.exists(self._real):
                command.excludes.extend(self._state)
                result = measure(self._real, command)
            mount = mountinfo.mount_of(str(self._nearest_existing()))
            inner = self._inner_mounts()
            result.is_remote = any(map(folder_places.is_remote, (mount, *inner.saved.values())))
            result.kept = os.path.exists(self._real)
            result.is_empty = not result.kept or is_empty(self._real)
            result.host_folder.path = self._folder.path
            result.missing = self._why_missing()
            self._locate(result)
            present = [mountinfo.printable(str(each)) for each in inner.saved]
            result.host_folder.inner_mounts.extend(present)
            absent = (
                it
                for it in self._folder.inner_mounts
                if it not in present and not inner.is_excluded(Path(it))
            )
            result.absent_inner_mount = next((f"{self._folder.path}/{each}" for each in absent), "")
        if result.kept:
            for parent in Path(self._folder.path).parents:
                status = parent.stat()
                result.host_folder.parents.add(
                    path=str(parent), uid=status.st_uid, gid=status.st_gid, mode=stat.S_IMODE(status.st_mode)
                )
        # A pod with a nested mount may have created the folder.
        if origin := self._records.origin(self._real):
            result.host_folder.origins.append(origin)
        return result

    def _inner_mounts(self) -> InnerMounts:
        return InnerMounts(Path(self._real), [*self._folder.excludes, *self._state])

    def _locate(self, result: CopyResult) -> None:
        """Adds where the folder is, and where its data may be instead."""
        saved = self._folder
        result.host_folder.mount_point = folder_places.mount_point_of(self._real)
        result.host_folder.directory = directory_at(self._real)
        records = list(filter(None, map(folder_records.decode, saved.records)))
        former = [saved.mount_point, *(each.mount_point for each in records)]
        result.absent_mount = folder_places.absent_mount(self._real, former)
        for each in (it for it in records if result.missing and it.directory and "\0" not in it.set_aside):
            if directory_at(each.set_aside) == each.directory:
                result.displaced = f"{each.path} {WAS_MOVED_IN_USE} {each.set_aside}"
        if saved.directory not in ("", result.host_folder.directory):
            same = (each for each in self._records.paths() if directory_at(each) == saved.directory)
            result.moved_to = mountinfo.printable(next(same, ""))

    async def why_displaced(self) -> str:
        """Returns where a running pod keeps the folder's data, unless that is at its path or is deleted."""
        catalog = self._context.volumes
        pods = [
            it for it in catalog.host_path_users.values() if it.metadata.namespace == self._folder.namespace
        ]
        found = await folder_places.find_displaced(
            self._folder.path, pods, catalog, self._context.runtime.proc_directories
        )
        return f"{found.path} {found.why}" if found and not found.is_deleted else ""

    def _why_missing(self) -> str:
        if os.path.lexists(f"{self._real}/{HALF_RESTORED}"):
            return f"{self._folder.path} {IS_HALF_RESTORED}"
        for record in filter(None, map(folder_records.decode, self._folder.records)):
            real = os.path.realpath(record.path)
            # A tenant may have written the record.
            if not is_within(real, self._real):
                continue
            if why := folder_records.why_missing(record, search_contents(real, [record])):
                return f"{record.path} {why}"
        return ""

    def mark_restored(self) -> None:
        self._records.drop_origin(self._real)

    async def _users(self, *, only_writers: bool = False) -> list[core.Pod]:
        catalog = self._context.volumes
        mounts = [
            (pod, [each for each in mounts_of(pod, catalog) if each.is_writable or not only_writers])
            for pod in catalog.host_path_users.values()
        ]
        return await in_daemon_thread(
            lambda: [pod for pod, of_pod in mounts if any(each.uses(self._real) for each in of_pod)]
        )

    async def check_restore(self) -> HeldPods:
        """Returns the pods that must stop for a restore. Raises: OrchestraError if it cannot succeed."""
        await asyncio.to_thread(self._check_replaceable)
        held = HeldPods()
        for pod in await self._users():
            held.pods.add(namespace=pod.metadata.namespace, name=pod.metadata.name, uid=pod.metadata.uid)
        if held.pods:
            await asyncio.to_thread(self._check_room)
        return held

    async def hold(self, call: StreamCall) -> None:
        """Keeps new pods from the folder, until the master closes the stream."""
        catalog = self._context.volumes
        if any(is_within(self._real, each) or is_within(each, self._real) for each in catalog.held_folders):
            raise OrchestraError(f"another restore uses {self._folder.path}")
        catalog.held_folders.add(self._real)
        try:
            held = await self.check_restore()
            await call.send(data=held.SerializeToString())
            await catalog.wait_for(lambda: all(pod.uid not in catalog.host_path_users for pod in held.pods))
            await call.send(data=b"stopped")
            await asyncio.Event().wait()
        finally:
            catalog.held_folders.remove(self._real)

    def _check_replaceable(self) -> None:
        refusal = f"{self._folder.path} cannot be replaced"
        has_master = any(os.path.exists(f"{self._real}{each}/master.keys") for each in self._state)
        if has_master or is_within(self._data_dir, self._real):
            raise OrchestraError(f"{refusal}: it has the data directory of an agent or a master")
        if self._folder.is_file and mounts_below(Path(self._real)):
            raise OrchestraError(f"{refusal} while something is mounted there: unmount it")
        disk = self._nearest_existing()
        if os.statvfs(disk).f_flag & os.ST_RDONLY:
            raise OrchestraError(f"{refusal}: its disk is mounted read-only")

    def _check_room(self) -> None:
        """Refuses a restore before pods are stopped for it. Only the copier can count without the holes."""
        if has_unfinished(self._context.settings.data_dir):
            # It has taken a part of the room already. That counts for other folders too, since `size` may be
            # the sum for a disk.
            return
        disk = self._nearest_existing()
        free = DiskBudget(disk, disk_thresholds(disk, self._context.settings.eviction)).remaining()[0]
        inner = self._inner_mounts()
        free += sum(DiskBudget(Path(self._real, each)).remaining()[0] for each in inner.writable())
        if self._folder.size > free:
            raise OrchestraError(
                f"it needs {format_mebibytes(self._folder.size)}, and its disk can spare "
                f"{format_mebibytes(free)}: make room, or stop its pods first if its files are sparse"
            )

    def _nearest_existing(self) -> Path:
        path = Path(self._real)
        return next(filter(Path.exists, (path, *path.parents)))

    async def save(self, call: StreamCall, command: CopyCommand) -> CopyResult:
        result = await self._run_copier(call, command, self._data_dir)
        if outside := await asyncio.to_thread(self._nested_links):
            problem = f"{', '.join(outside)} is saved only as a symbolic link: mount its target instead"
            result.unreadable = "; ".join(filter(None, (result.unreadable, problem)))
        return result

    def _nested_links(self) -> list[str]:
        return [each for each in self._folder.nested if not is_within(os.path.realpath(each), self._real)]

    async def put_path(self, call: StreamCall, command: CopyCommand) -> CopyResult:
        held = self._context.volumes.held_folders
        if any(is_within(self._real, each) or is_within(each, self._real) for each in held):
            raise OrchestraError(f"another restore uses {self._folder.path}")
        held.add(self._real)
        try:
            return await self._run_copier(call, command, self._real)
        finally:
            try:
                await asyncio.to_thread(remove_tree, Path(self._real, WORK_SUFFIX))
            finally:
                held.remove(self._real)

    async def restore(self, call: StreamCall, command: CopyCommand) -> CopyResult:
        if self._real not in self._context.volumes.held_folders or await self._users():
            raise OrchestraError(f"pods may still use {self._folder.path}: try again")
        existing = await asyncio.to_thread(self._nearest_existing)
        inner = await asyncio.to_thread(InnerMounts, Path(self._real), [*command.excludes, *self._state])
        works = [Path(self._real, each, WORK_SUFFIX) for each in await asyncio.to_thread(inner.writable)]
        works.append(await asyncio.to_thread(work_folder_of, Path(self._real)))
        async with contextlib.AsyncExitStack() as stack:
            for work in works:
                await stack.enter_async_context(recorded(self._context.settings.data_dir, work))
                # Only restic can continue an interrupted restore.
                if command.verb == CopyCommand.IMPORT:
                    stack.push_async_callback(asyncio.to_thread, remove_tree, work)
            return await self._run_copier(call, command, str(existing))

    async def _run_copier(self, call: StreamCall, command: CopyCommand, written: str) -> CopyResult:
        """`written` is a path on the disk to which the copier writes."""
        if not self._is_allowed:
            raise OrchestraError(f"no pod of the namespace has mounted {self._folder.path}")
        if self._record is None:
            record = Record(self._real, is_writable=not self._folder.is_read_only)
            await asyncio.to_thread(self._records.put, self._folder.path, record)
        await asyncio.to_thread(self._records.expire_caches, in_use=self._folder.path)
        # The copier follows no link in this path.
        command.source = self._real
        command.excludes.extend(self._state)
        thresholds = await asyncio.to_thread(disk_thresholds, Path(written), self._context.settings.eviction)
        with contextlib.closing(Pause(self._context, self._writers)) as pause:
            home = self._records.home(self._folder.path)
            return CopyResult.FromString(await run_copier(call, home, command, thresholds, pause))

    async def _writers(self) -> tuple[set[str], list[int]]:
        uids = {pod.metadata.uid for pod in await self._users(only_writers=True)}
        pids = await self._context.runtime.pids(uids)
        may_have_writers = not self._folder.is_read_only or self._folder.nested
        if len(self._folder.nodes) > 1 and may_have_writers:
            pids += await asyncio.to_thread(_containers_with, self._real)
        return uids, pids


def _containers_with(folder: str) -> list[int]:
    """Returns a pid of each container that mounts a folder or a part of it, on all nodes of this machine."""
    own = mountinfo.mount_of(folder)
    if own is None:
        return []
    root = normalized(f"{own.root}/{os.path.relpath(folder, own.point)}")
    found: dict[int, int] = {}
    for pid, tag in process_tags.tagged_processes():
        # The process may have ended, or belong to another user.
        with contextlib.suppress(OSError):
            mounts = [] if tag in found else mountinfo.read(f"/proc/{pid}/mountinfo")
            if any(each.device == own.device and is_within(each.root, root) for each in mounts):
                found[tag] = pid
    return list(found.values())
