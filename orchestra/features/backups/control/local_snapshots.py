"""Keeps a few recent snapshots of the store in each master's data directory, without any set-up.

They undo a mistake, such as a deleted namespace, and outlast damage to the Raft log. They are named like
scheduled backups, so that the `snapshot` commands read their folder.
"""

import asyncio
import os
import shutil
from collections.abc import Collection
from pathlib import Path
from typing import Final

from orchestra.aio.waiting import in_thread
from orchestra.base.clock import Clock
from orchestra.base.errors import OrchestraError
from orchestra.base.log import get_logger
from orchestra.base.system.disk_space import DiskBudget
from orchestra.base.system.portability import sync_directory
from orchestra.base.units import NS_PER_SECOND
from orchestra.features.backups.control.plan import Backup, backups_among, first_of_periods
from orchestra.store.replication.member import Member

log = get_logger("backups")

_SERIES: Final = "0" * 12
_INTERVAL_SECONDS: Final = 3600
_CHECK_SECONDS: Final = 60
_NEWEST: Final = 3
_DAYS: Final = 3


def is_due(times: Collection[int], now: int) -> bool:
    """Whether none of the snapshots is recent. One that a wrong clock has dated ahead does not count."""
    return not any(now - _INTERVAL_SECONDS < taken <= now for taken in times)


def expired(times: Collection[int], now: int) -> set[int]:
    """Returns all times but the newest few, and the first of each of the last days."""
    past = sorted(taken for taken in times if taken <= now)
    daily = first_of_periods(past, _DAYS, lambda taken: taken // 86400)
    # If the clock is behind, the newest are in the future.
    return set(times) - {*past[-_NEWEST:], *sorted(times)[-_NEWEST:], *daily}


class LocalSnapshots:
    def __init__(self, folder: Path, member: Member, clock: Clock) -> None:
        self._folder = folder
        self._partial = folder / "unfinished"
        self._member = member
        self._clock = clock
        self._saved_revision = 0
        self._changing = asyncio.Lock()

    async def run(self) -> None:
        while True:
            try:
                await self.save_if_due()
            except (OrchestraError, OSError) as error:
                log.warning("cannot write a local snapshot of the store", why=error)
                await asyncio.sleep(_INTERVAL_SECONDS)
            await asyncio.sleep(_CHECK_SECONDS)

    async def save_if_due(self) -> None:
        """Saves a store that has changed, at most once an hour. Raises: OrchestraError, OSError."""
        async with self._changing:
            revision = self._member.store.revision
            if revision == self._saved_revision:
                return
            now = self._clock.wall_ns() // NS_PER_SECOND
            times = await in_thread(self._times)
            if not is_due(times, now):
                return
            try:
                await in_thread(self._begin)
                async for part in self._member.snapshot_chunks():
                    await in_thread(self._append, part)
                await in_thread(self._commit, now, expired([*times, now], now))
            finally:
                await in_thread(self._partial.unlink, True)
            self._saved_revision = revision

    async def remove_all(self) -> None:
        """Deletes the snapshots, including one that is being written."""
        async with self._changing:
            if self._folder.exists():
                await in_thread(shutil.rmtree, self._folder)
            self._saved_revision = 0

    def _times(self) -> list[int]:
        sizes = {path.name: 0 for path in self._folder.glob("*")}
        return [each.taken for each in backups_among(sizes) if each.series == _SERIES]

    def _path(self, taken: int) -> Path:
        return self._folder / Backup(taken, _SERIES).name

    def _begin(self) -> None:
        self._folder.mkdir(mode=0o700, exist_ok=True)
        self._partial.unlink(missing_ok=True)
        self._partial.touch(mode=0o600)

    def _append(self, part: bytes) -> None:
        # Raft must still have room for a snapshot of its own.
        DiskBudget(self._folder).check(self._partial.stat().st_size + 2 * len(part))
        with self._partial.open("ab") as file:
            file.write(part)

    def _commit(self, taken: int, expired_times: Collection[int]) -> None:
        with self._partial.open("ab") as file:
            os.fsync(file.fileno())
        self._partial.rename(self._path(taken))
        sync_directory(self._folder)
        for each in expired_times:
            self._path(each).unlink()
