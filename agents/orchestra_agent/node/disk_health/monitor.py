"""Watches the disks of the data directory and of the StorageClasses' folders.

The event loop reads only /sys and /proc. Each call that may wait for a disk gets a thread of its own, since a
hung disk soon occupies the whole shared pool. At most one of a kind is under way for a folder or a disk.
"""

import asyncio
import itertools
import os
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.log import get_logger
from orchestra.objects.nodes.disk_failure import DISK_FAILURE, DISK_HUNG, FILE_SYSTEM_ERRORS
from orchestra.objects.times import time_from_ns
from orchestra.objects.volumes import VOLUMES_FOLDER
from orchestra.pb import core
from orchestra_agent.node.disk_health import readings
from orchestra_agent.node.disk_health.detectors import (
    HANG_SECONDS,
    SAMPLE_SECONDS,
    Failure,
    FileSystemDetector,
    HangDetector,
)
from orchestra_agent.node.disk_health.freeze_probe import freeze_probe
from orchestra_agent.node.disk_health.readings import Disk

log = get_logger("agent.disks")

# File systems are inspected less often than disks are sampled, because that costs more.
_SAMPLES_PER_INSPECTION: Final = 5
_INSPECTION_SECONDS: Final = _SAMPLES_PER_INSPECTION * SAMPLE_SECONDS
_PROBE_RESTART_SECONDS: Final = 60
_HEALTHY: Final = ("DisksWork", "the agent has found no disk failure")


class DiskMonitor:
    """Provides the Node condition DiskFailure, and calls `changed` when it has changed."""

    def __init__(self, data_dir: Path, changed: Callable[[], None]) -> None:
        self._changed = changed
        self._data_dir = str(data_dir)
        self._default_folder = str(data_dir / VOLUMES_FOLDER)
        self._own_folders = (self._data_dir, self._default_folder)
        self._folders = {folder: FileSystemDetector() for folder in self._own_folders}
        self._disks: dict[Disk, HangDetector] = {}
        self._inspecting: set[str] = set()
        # For each folder with a freeze probe: for how many seconds it has certainly been frozen.
        self._frozen_seconds: dict[str, float] = {}
        self._probing: set[Disk] = set()
        self._may_probe = not readings.counts_flushes(os.uname().release)
        self._reason_and_message = _HEALTHY
        # As in the message Register.
        self.failed_folders: list[str] = []
        self.has_unwritable_disk = asyncio.Event()
        self.has_data_dir_failed = False
        self._class_folders: Sequence[str] = ()

    def set_volume_folders(self, folders: Sequence[str]) -> None:
        """Replaces the StorageClasses' folders, among which "" is the root directory."""
        self._class_folders = [each or "/" for each in folders]
        wanted = (*self._own_folders, *self._class_folders)
        self._folders = {each: self._folders.get(each) or FileSystemDetector() for each in wanted}

    def current(self) -> set[str]:
        """Returns the condition's type if it is true."""
        return set() if self._reason_and_message == _HEALTHY else {DISK_FAILURE}

    def condition(self, now_ns: int) -> core.NodeCondition:
        """Returns the condition for the Node's status."""
        reason, message = self._reason_and_message
        now = time_from_ns(now_ns)
        return core.NodeCondition(
            type=DISK_FAILURE,
            status="True" if self.current() else "False",
            reason=reason,
            message=message,
            lastHeartbeatTime=now,
            lastTransitionTime=now,
        )

    async def is_data_dir_writable(self) -> bool:
        """Tries a write, since a failure may not have been detected yet."""
        if self.has_data_dir_failed:
            return False
        try:
            async with asyncio.timeout(_INSPECTION_SECONDS):
                with freeze_probe(self._data_dir) as wait_until_thawed, suppress(ConnectionError):
                    await wait_until_thawed()
                await in_daemon_thread(lambda: readings.write_through(self._data_dir))
        except OSError as error:
            log.warning("the data directory takes no writes", why=repr(error))
            return False
        return True

    async def run(self) -> None:
        """Watches until it is cancelled."""
        self._inspecting.clear()
        self._probing.clear()
        self._frozen_seconds.clear()
        async with asyncio.TaskGroup() as tasks:
            for sample in itertools.count():
                if sample % _SAMPLES_PER_INSPECTION == 0:
                    for folder in self._folders.keys() - self._inspecting:
                        self._inspecting.add(folder)
                        tasks.create_task(self._inspect(folder, self._folders[folder]))
                    for folder in self._folders.keys() - self._frozen_seconds.keys():
                        self._frozen_seconds[folder] = 0
                        tasks.create_task(self._watch_for_freezes(folder))
                for disk, detector in self._disks.items():
                    self._sample(disk, detector)
                    if self._may_probe and detector.needs_probe and readings.is_any_task_in_iowait():
                        self._probing.add(disk)
                        tasks.create_task(self._probe(disk))
                self._publish()
                await asyncio.sleep(SAMPLE_SECONDS)

    def _sample(self, disk: Disk, detector: HangDetector) -> None:
        counters = readings.read_counters(disk.name) or readings.DiskCounters(0, 0, 0, 0)
        # A logical volume is only starved while the disks below it serve others.
        lower = filter(None, map(readings.read_counters, disk.lower))
        counters = counters._replace(progress=counters.progress + sum(each.progress for each in lower))
        detector.update(counters, asyncio.get_running_loop().time(), is_probing=disk in self._probing)

    async def _inspect(self, folder: str, detector: FileSystemDetector) -> None:
        found = await in_daemon_thread(lambda: readings.read_file_system(folder, detector.last))
        self._inspecting.remove(folder)
        known = detector.last.disks if detector.last else ()
        is_disk_gone = any(readings.read_counters(disk.name) is None for disk in known)
        detector.update(found, asyncio.get_running_loop().time(), is_disk_gone=is_disk_gone)
        disks = (disk for each in self._folders.values() if each.last for disk in each.last.disks)
        self._disks = {disk: self._disks.get(disk) or HangDetector() for disk in disks}
        self._publish()

    async def _watch_for_freezes(self, folder: str) -> None:
        try:
            with freeze_probe(folder) as wait_until_thawed:
                while folder in self._folders:
                    await self._time_freeze(folder, wait_until_thawed())
                    await asyncio.sleep(_INSPECTION_SECONDS)
        except ConnectionError as error:
            log.warning("cannot test a folder for a freeze", folder=folder, why=error)
            await asyncio.sleep(_PROBE_RESTART_SECONDS)
        del self._frozen_seconds[folder]

    async def _time_freeze(self, folder: str, probe: Awaitable[None]) -> None:
        thawed = asyncio.ensure_future(probe)
        try:
            while not (await asyncio.wait([thawed], timeout=_INSPECTION_SECONDS))[0]:
                # If a slow disk holds up the other call, it holds up this one too.
                await in_daemon_thread(lambda: readings.wait_until_unlocked(folder))
                self._frozen_seconds[folder] += _INSPECTION_SECONDS
            thawed.result()
        finally:
            thawed.cancel()
            self._frozen_seconds[folder] = 0

    async def _probe(self, disk: Disk) -> None:
        try:
            await in_daemon_thread(lambda: readings.read_first_block(disk.name))
        except PermissionError:
            # An agent without root, or in a container, relies on the counters alone.
            self._may_probe = False
        except OSError as error:
            log.debug("cannot read from a disk", disk=disk.name, why=error)
        self._probing.remove(disk)

    def _failures(self) -> Iterator[tuple[str, Failure]]:
        for folder, detector in self._folders.items():
            if detector.last is None:
                if detector.failure:
                    yield folder, detector.failure
                continue
            for disk in detector.last.disks:
                if self._disks[disk].is_hung:
                    symptom = f"has completed no request for {HANG_SECONDS} s"
                    yield folder, Failure(DISK_HUNG, disk.name, symptom)
            # A StorageClass's folder may be on a file server, whose failure would bar all nodes at once.
            is_local = folder in self._own_folders
            if detector.failure and (detector.failure.device or is_local):
                yield folder, detector.failure
            if self._frozen_seconds.get(folder, 0) >= HANG_SECONDS and (detector.last.name or is_local):
                yield folder, Failure(DISK_HUNG, detector.last.name, f"has been frozen for {HANG_SECONDS} s")

    def _publish(self) -> None:
        reason, message = _HEALTHY
        failures = list(self._failures())
        unwritable = {folder for folder, failure in failures if failure.reason != FILE_SYSTEM_ERRORS}
        failed_folders = sorted(unwritable.intersection(self._class_folders))
        if self._default_folder in unwritable:
            failed_folders.append(VOLUMES_FOLDER)
        self.has_data_dir_failed = self._data_dir in unwritable
        if unwritable:
            self.has_unwritable_disk.set()
        else:
            self.has_unwritable_disk.clear()
        worst = min(failures, key=lambda each: each[1].reason == FILE_SYSTEM_ERRORS, default=None)
        if worst is not None:
            folder, failure = worst
            reason = failure.reason
            disk = f"the disk {failure.device}" if failure.device else "the disk"
            message = f"{disk} with {folder} {failure.symptom}"
        if (reason, message) != self._reason_and_message or failed_folders != self.failed_folders:
            self.failed_folders = failed_folders
            self._reason_and_message = reason, message
            self._changed()
            log.warning("the state of the node's disks has changed", reason=reason, detail=message)
