"""Keeps containers from starting while a host folder lacks their data, and keeps its record current.

The stored record is the reference. While pods use a folder, the node works on its own copy of the record, and
reports that until the store has it. An approval in the store replaces the copy.
"""

import asyncio
import contextlib
import os
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final

from orchestra.aio.actor import Actor
from orchestra.aio.backoff import Backoff
from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.log import get_logger
from orchestra.objects.pods.references import CONFIG_MAP
from orchestra.objects.problems import missing_data
from orchestra.objects.volumes import folder_records, folder_uses
from orchestra.objects.volumes.folder_records import NAMES_MAX, RECORDS, Contents, FolderRecord
from orchestra.objects.volumes.folder_uses import FolderUse
from orchestra.objects.volumes.host_paths import is_within
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.pod_model.spec.configs import ConfigCache, ConfigKey, NotKnownYet
from orchestra_agent.runtime.contract import RuntimeFailure
from orchestra_agent.volumes.failures import VolumeFailure
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog
from orchestra_agent.volumes.persistent_volumes.folder_contents import (
    read_contents,
    search_contents,
    set_aside_copy,
)
from orchestra_agent.volumes.persistent_volumes.folder_places import (
    Displaced,
    ProcDirectories,
    find_displaced,
)
from orchestra_agent.volumes.persistent_volumes.host_folders import HostMount, mounts_of

log = get_logger("agent.volumes")

# A folder is read often after a container's start, and then less and less. The limits are for a small
# one whose first write is still to come, and for any other.
_READ_SECONDS_MIN: Final = 0.25
_READ_UNWRITTEN_SECONDS_MAX: Final = 5.0
_READ_SECONDS_MAX: Final = 60.0
_READ_MISSING_SECONDS: Final = 0.5
# A search for missing files may be long, and takes at most this share of the time.
_SEARCH_SHARE_MAX: Final = 0.1
_RESEND_MS: Final = 2_000
_RESEND_MAX_MS: Final = 300_000
# How long a pod's start or end waits for the store to answer a report.
_ANSWER_SECONDS: Final = 2.0


@dataclass(eq=False, slots=True)
class _Folder:
    """A path that pods of one namespace use, or wait for."""

    namespace: str
    record: FolderRecord
    pods: dict[str, core.Pod] = field(default_factory=dict)
    # The uids of the pods that keep data here, and of all that may write here and have a running container.
    writers: set[str] = field(default_factory=set)
    running: set[str] = field(default_factory=set)
    # The files that were there before the pods. It is None until a writer may start.
    found: set[str] | None = None
    # The identities that the stored record has yet to list. Later, another place may take them over.
    new_uses: set[str] = field(default_factory=set)
    # Whether the last running container has ended since the record was refreshed.
    is_closing: bool = False
    # When a container last started, by the event loop's clock.
    started: float = 0.0
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    changed: asyncio.Event = field(default_factory=asyncio.Event)


def _pause_seconds(folder: _Folder, read_at: float, read_seconds: float) -> float:
    """Returns the time between a folder's last read, which took `read_seconds`, and its next."""
    if folder.record.missing:
        return min(max(read_seconds / _SEARCH_SHARE_MAX, _READ_MISSING_SECONDS), _READ_SECONDS_MAX)
    # Until a written file is recorded, a new checkout passes for the data. A read's cost grows with its size.
    share = 1 if folder.record.written else min(folder.record.file_count / NAMES_MAX, 1)
    limit = max(share * _READ_SECONDS_MAX, _READ_UNWRITTEN_SECONDS_MAX)
    return min(max((read_at - folder.started) / 4, _READ_SECONDS_MIN), limit)


class FolderGuard(Actor):
    """Guards the host folders of one node."""

    def __init__(
        self,
        node: str,
        configs: ConfigCache,
        catalog: VolumeCatalog,
        report: Callable[[str, wire.FolderReport], None],
        is_connected: Callable[[], bool],
        proc_directories: ProcDirectories,
    ) -> None:
        self._node = node
        self._configs = configs
        self._catalog = catalog
        self._send = report
        self._is_connected = is_connected
        self._proc_directories = proc_directories
        # By namespace and path.
        self._folders: dict[tuple[str, str], _Folder] = {}
        self._added = asyncio.Event()
        configs.subscribe(self._config_changed)

    async def run(self) -> None:
        followed: set[_Folder] = set()
        async with asyncio.TaskGroup() as tasks:
            while True:
                self._added.clear()
                for folder in set(self._folders.values()) - followed:
                    tasks.create_task(self._follow(folder))
                followed = set(self._folders.values())
                await self._added.wait()

    # -- for a pod's worker ----------------------------------------------------------------------------

    async def check(self, pod: core.Pod) -> set[str]:
        """Call it before each start of a container. Raises: VolumeFailure, NotKnownYet, OSError.

        Returns the real paths that begin afresh: for the first time, or as their owner has chosen.
        """
        afresh = set()
        failures = []
        for use in self._uses_of(pod):
            folder = self._enter(pod, use)
            for has_asked in (False, True):
                async with folder.lock:
                    if await self._evaluate(folder, pod, use):
                        afresh.add(await in_daemon_thread(partial(os.path.realpath, use.path)))
                self._report(folder)
                if has_asked or not folder.record.missing:
                    break
                # The leader may find that the pod needs no data here, which saves a warning. A later
                # verdict changes the ConfigMap, so that the pod tries again.
                await self._wait_for_store(partial(self._has_verdict, folder))
            if folder.record.missing:
                failures.append(self._waiting_message(folder))
        if failures:
            raise VolumeFailure(" Also ".join(failures))
        return afresh

    async def adopt(self, pod: core.Pod, started_seconds: float) -> None:
        """Follows the folders of a pod that an earlier agent has started, at this Unix time."""
        for use in (each for each in self._uses_of(pod) if each.identity):
            folder = self._enter(pod, use)
            try:
                before = await in_daemon_thread(partial(read_contents, use.path, older_than=started_seconds))
            except OSError as error:
                log.warning("cannot read a host folder", path=use.path, why=error)
                before = Contents()
            if pod.metadata.uid in folder.pods:
                self._add_writer(folder, pod, use, before)
                # This gives a record also to a folder whose containers are stopped.
                folder.is_closing = not folder.record.file_count

    def set_running(self, uid: str, *, is_running: bool) -> None:
        """Notes whether a pod has a running container."""
        for folder in (each for each in self._folders.values() if uid in each.pods):
            if is_running:
                if HostMount(folder.record.path, True) in mounts_of(folder.pods[uid], self._catalog):
                    folder.running.add(uid)
            elif uid in folder.running:
                folder.running.remove(uid)
                folder.is_closing = not folder.running
                folder.changed.set()

    async def release(self, uid: str) -> None:
        """Records what a pod has left in its folders. Call it once its processes are gone."""
        self.set_running(uid, is_running=False)
        for folder in [each for each in self._folders.values() if uid in each.pods]:
            # A container may have been too brief to be seen running.
            folder.is_closing |= uid in folder.writers and not folder.running and not folder.record.is_closed
            # A file server that hangs must not keep the pod from ending.
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_ANSWER_SECONDS):
                    await self._refresh(folder)
            # The next command may be `rm -rf`, and the leader takes a new record only while the pod exists.
            if self._report(folder):
                await self._wait_for_store(partial(self._is_stored, folder))
            folder.pods.pop(uid, None)
            folder.writers.discard(uid)
            folder.new_uses &= {use.identity for pod in folder.pods.values() for use in self._uses_of(pod)}
            if not folder.pods:
                self._folders.pop((folder.namespace, folder.record.path), None)
                folder.changed.set()

    def _uses_of(self, pod: core.Pod) -> list[FolderUse]:
        return folder_uses.uses_of(pod, partial(self._catalog.volume_of, pod.metadata.namespace))

    def _enter(self, pod: core.Pod, use: FolderUse) -> _Folder:
        key = pod.metadata.namespace, use.path
        if key not in self._folders:
            self._folders[key] = _Folder(key[0], FolderRecord(self._node, use.path, epoch=-1))
            self._added.set()
        folder = self._folders[key]
        folder.pods[pod.metadata.uid] = pod
        folder.started = asyncio.get_running_loop().time()
        return folder

    async def _evaluate(self, folder: _Folder, pod: core.Pod, use: FolderUse) -> bool:
        """Sets or clears the record's `missing`. Returns whether the folder begins afresh."""
        was_in_use = self._is_in_use(folder)
        self._take_stored(folder)
        sought = folder_records.expectations(self._all_stored(folder), folder.record, use.identity)
        contents = await in_daemon_thread(partial(search_contents, use.path, sought))
        displaced = await self._displaced(folder, contents)
        self._take_stored(folder)
        own = folder.record
        if displaced and not displaced.is_deleted and not own.approval:
            # Two containers would write to two folders.
            folder.record = replace(own, missing=displaced.why, set_aside=displaced.moved_to)
            return False
        if own.claim_uid not in ("", use.claim_uid) and use.claim_uid:
            # Deleting the former claim was the choice to start afresh.
            own = FolderRecord(own.node, own.path, epoch=own.epoch)
        expected = folder_records.expectations(self._all_stored(folder), own, use.identity)
        reasons = [folder_records.why_missing(each, contents, is_in_use=was_in_use) for each in expected]
        if reasons and all(reasons):
            is_kept = await in_daemon_thread(partial(os.path.exists, own.set_aside))
            set_aside = (
                own.set_aside if is_kept else await in_daemon_thread(partial(set_aside_copy, use.path))
            )
            folder.record = replace(
                folder_records.awaiting(own, expected[0], reasons[0]), set_aside=set_aside
            )
            if use.identity and folder.record.former_node:
                folder.new_uses.add(use.identity)
            return False
        if not use.identity:
            # A reader leaves the evidence and the approval to the writers.
            folder.record = replace(own, missing="")
            return False
        if expected and not own.file_count:
            # The data has moved here, and the evidence follows it.
            own = replace(own, written=expected[-1].written)
        folder.record = own
        self._add_writer(folder, pod, use, contents)
        folder.is_closing = False
        folder.record = folder_records.refreshed(folder.record, contents, folder.found or (), is_closed=False)
        # A checkout has placeholders such as `.gitkeep`, and a rebuilt cluster has no record.
        is_unknown = not (own.approval or own.directory)
        return (is_unknown or own.approval == folder_records.START_EMPTY) and not contents.file_count

    async def _displaced(self, folder: _Folder, contents: Contents) -> Displaced | None:
        if contents.directory and contents.directory == folder.record.directory:
            return None
        pods = [pod for uid, pod in folder.pods.items() if uid in folder.running]
        return await find_displaced(folder.record.path, pods, self._catalog, self._proc_directories)

    def _add_writer(self, folder: _Folder, pod: core.Pod, use: FolderUse, before: Contents) -> None:
        with contextlib.suppress(NotKnownYet):
            self._take_stored(folder)
        folder.writers.add(pod.metadata.uid)
        folder.new_uses.add(use.identity)
        if use.claim:
            folder.record = replace(folder.record, claim=use.claim, claim_uid=use.claim_uid)
        if folder.found is None or (not folder.running and before.directory != folder.record.directory):
            folder.found = set(before.files)
        folder.changed.set()

    def _waiting_message(self, folder: _Folder) -> str:
        stored = self._stored(folder)
        record = replace(folder.record, title=stored.title, remedy=stored.remedy) if stored else folder.record
        return missing_data.waiting_message(missing_data.of_folder(folder.namespace, record))

    # -- while pods use a folder -----------------------------------------------------------------------

    async def _follow(self, folder: _Folder) -> None:
        loop = asyncio.get_running_loop()
        resend = Backoff(_RESEND_MS, _RESEND_MAX_MS)
        sent = None
        resend_at = 0.0
        read_at = 0.0
        read_seconds = 0.0
        while folder.pods:
            folder.changed.clear()
            # A stored report wakes this loop. To read then would make a busy folder report without pause.
            began = loop.time()
            if folder.is_closing or began >= read_at + _pause_seconds(folder, read_at, read_seconds):
                await self._refresh(folder)
                read_at = loop.time()
                read_seconds = read_at - began
            elif self._configs.complete:
                self._take_stored(folder)
            if folder.record != sent:
                resend.reset()
            if (folder.record != sent or loop.time() >= resend_at) and self._report(folder):
                sent = folder.record
                resend_at = loop.time() + resend.next_ms() / 1000
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(read_at + _pause_seconds(folder, read_at, read_seconds)):
                    await folder.changed.wait()

    async def _refresh(self, folder: _Folder) -> None:
        """Reads a folder that its writers may have changed or that pods wait for, and updates the record."""
        async with folder.lock:
            is_closing = folder.is_closing
            is_written = bool(folder.writers) and (bool(folder.running) or is_closing)
            if not (is_written or folder.record.missing) or not self._configs.complete:
                return
            try:
                search = partial(search_contents, folder.record.path, [folder.record])
                contents = await in_daemon_thread(search)
                displaced = await self._displaced(folder, contents)
            except (OSError, RuntimeFailure) as error:
                log.debug("cannot read a host folder", path=folder.record.path, why=error)
                return
            if is_closing:
                folder.is_closing = False
            self._take_stored(folder)
            record = folder.record
            why = folder_records.why_missing(record, contents, is_in_use=is_written)
            if displaced and not (why and displaced.is_deleted):
                folder.record = replace(record, missing=displaced.why, set_aside=displaced.moved_to)
            elif why or not is_written:
                # If the data is back, the change of the stored record makes the waiting pods try again.
                folder.record = replace(record, missing=why)
            elif not record.approval or folder.running:
                is_batch = any(folder_uses.is_batch(folder.pods[uid]) for uid in folder.writers)
                is_closed = is_closing and not is_batch and not self._is_in_use(folder)
                folder.record = folder_records.refreshed(
                    record, contents, folder.found or (), is_closed=is_closed
                )

    def _is_in_use(self, folder: _Folder) -> bool:
        """Whether a container may be changing the folder, also through another path or namespace."""
        path = folder.record.path
        others = (pod for uid, pod in self._catalog.host_path_users.items() if uid not in folder.pods)
        return bool(folder.running) or any(
            each.is_writable and (is_within(path, each.path) or is_within(each.path, path))
            for pod in others
            for each in mounts_of(pod, self._catalog)
        )

    # -- the store's side ------------------------------------------------------------------------------

    def _config_map(self, folder: _Folder) -> core.ConfigMap:
        """Returns the records of a folder's namespace. Raises: NotKnownYet."""
        config_map = self._configs.lookup(folder.namespace)(CONFIG_MAP, RECORDS)
        return config_map if isinstance(config_map, core.ConfigMap) else core.ConfigMap()

    def _all_stored(self, folder: _Folder) -> list[FolderRecord]:
        return folder_records.read_records(self._config_map(folder))

    def _stored(self, folder: _Folder) -> FolderRecord | None:
        return folder_records.read_record(self._config_map(folder), folder.record.key)

    def _take_stored(self, folder: _Folder) -> None:
        """Takes a newer epoch and the uses from the store."""
        stored = self._stored(folder)
        if stored is None:
            folder.record = replace(folder.record, epoch=max(folder.record.epoch, 0))
        elif stored.epoch != folder.record.epoch:
            folder.record = stored.reported
        else:
            folder.record = replace(folder.record, uses=stored.uses)

    def _unstored(self, folder: _Folder) -> FolderRecord | None:
        """Returns the record to report, or None if the store needs none."""
        if not self._configs.complete or folder.record.epoch < 0:
            return None
        self._take_stored(folder)
        stored = self._stored(folder)
        record = folder.record
        for identity in sorted(folder.new_uses):
            record = folder_records.with_use(record, identity)
        if stored is not None and stored.reported == record:
            folder.new_uses.clear()
            return None
        if stored is not None or record.file_count or record.missing:
            return record
        has_moved = any(folder.new_uses.intersection(it.uses) for it in self._all_stored(folder))
        return record if has_moved else None

    def _is_stored(self, folder: _Folder) -> bool:
        return self._unstored(folder) is None

    def _has_verdict(self, folder: _Folder) -> bool:
        stored = self._stored(folder)
        return stored is not None and bool(stored.remedy or stored.approval)

    def _report(self, folder: _Folder) -> bool:
        """Returns whether there was something to report."""
        record = self._unstored(folder)
        if record is not None and folder.pods:
            pod = next(reversed(folder.pods.values())).metadata.name
            report = wire.FolderReport(namespace=folder.namespace, pod=pod, record=record.encode())
            self._send(record.path, report)
        return record is not None

    def _config_changed(self, key: ConfigKey | None) -> None:
        for folder in self._folders.values():
            if key in (None, (CONFIG_MAP, folder.namespace, RECORDS)):
                folder.changed.set()

    async def _wait_for_store(self, is_done: Callable[[], bool]) -> None:
        changed = asyncio.Event()
        unsubscribe = self._configs.subscribe(lambda key: changed.set())
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_ANSWER_SECONDS):
                    while self._is_connected() and not is_done():
                        await changed.wait()
                        changed.clear()
        finally:
            unsubscribe()
