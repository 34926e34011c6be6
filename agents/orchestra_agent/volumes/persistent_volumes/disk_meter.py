"""Measures the disks of the folders that StorageClasses name, for the scheduler's account of free space."""

import asyncio
import os
from collections.abc import Callable, Sequence
from typing import Final

from orchestra.pb import agent_v1_pb2 as wire

_INTERVAL_SECONDS: Final = 5.0


class DiskMeter:
    """Reports the folders' disks whenever they have changed. Without folders it runs no timer.

    Give `run` to a supervisor.
    """

    def __init__(self, report: Callable[[wire.DiskReport], None]) -> None:
        self._report = report
        self._folders: Sequence[str] = ()
        self._asked = asyncio.Event()

    def follow(self, folders: Sequence[str]) -> None:
        """Measures these folders from now on, and reports them at once."""
        self._folders = tuple(folders)
        self._asked.set()

    async def run(self) -> None:
        """Measures until it is cancelled."""
        last = None
        while True:
            try:
                async with asyncio.timeout(_INTERVAL_SECONDS if self._folders else None):
                    await self._asked.wait()
                last = None
            except TimeoutError:
                pass
            self._asked.clear()
            # A folder may be on a server that does not answer.
            if self._folders and (report := await asyncio.to_thread(_measure, self._folders)) != last:
                self._report(last := report)


def _measure(folders: Sequence[str]) -> wire.DiskReport:
    report = wire.DiskReport()
    for folder in folders:
        try:
            disk = os.statvfs(folder or "/")
        except OSError:
            report.disks.add(folder=folder)
        else:
            size, free = disk.f_blocks * disk.f_frsize, disk.f_bavail * disk.f_frsize
            report.disks.add(folder=folder, size_bytes=size, free_bytes=free)
    return report
