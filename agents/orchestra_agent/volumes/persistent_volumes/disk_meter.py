"""Reports the size and free space of the disks on which this node provisions PersistentVolumes.

A "folder" is the parent of provisioned volumes' directories, set by the StorageClass parameter `folder`. The
master sends the list of folders to measure, and the scheduler uses the reports to choose a node with enough
space for a claim.
"""

import asyncio
import os
from collections.abc import Callable, Sequence
from typing import Final

from orchestra.pb import agent_v1_pb2 as wire

_INTERVAL_SECONDS: Final = 5.0


class DiskMeter:
    """Measures the folders' disks periodically, and reports each change. Without folders it is idle.

    The caller runs `run` as a background task.
    """

    def __init__(self, report: Callable[[wire.DiskReport], None]) -> None:
        self._report = report
        self._folders: Sequence[str] = ()
        self._folders_changed = asyncio.Event()

    def set_folders(self, folders: Sequence[str]) -> None:
        """Replaces the list of folders to measure, and triggers a report at once."""
        self._folders = tuple(folders)
        self._folders_changed.set()

    async def run(self) -> None:
        """Measures until it is cancelled."""
        last_report = None
        while True:
            try:
                async with asyncio.timeout(_INTERVAL_SECONDS if self._folders else None):
                    await self._folders_changed.wait()
                # `set_folders` was called, so report even if the measurements are unchanged.
                last_report = None
            except TimeoutError:
                pass
            self._folders_changed.clear()
            if not self._folders:
                continue
            # A thread is needed, because a folder may be on a file server that does not answer.
            report = await asyncio.to_thread(_measure, self._folders)
            if report != last_report:
                last_report = report
                self._report(report)


def _measure(folders: Sequence[str]) -> wire.DiskReport:
    report = wire.DiskReport()
    for folder in folders:
        try:
            # The master strips trailing slashes, so "" is the root directory.
            disk = os.statvfs(folder or "/")
        except OSError:
            # Sizes of 0 mean that this node has no such folder.
            report.disks.add(folder=folder)
        else:
            size = disk.f_blocks * disk.f_frsize
            free = disk.f_bavail * disk.f_frsize
            report.disks.add(folder=folder, size_bytes=size, free_bytes=free)
    return report
