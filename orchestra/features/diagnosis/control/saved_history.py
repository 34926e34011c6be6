"""Keeps the dashboard's history across an orderly restart of a master. See docs/how-to/dashboard.md.

The history is in memory. A master writes it to the data directory when it stops, and reads it in the
background after its next start. A running master never writes it.

Every master does so, since any of them may lead after all have stopped. A master that finds a running leader
adds the leader's history to its own. The file stays until it expires or is replaced, so after a crash the
master still has the history up to its last orderly stop.
"""

import asyncio
import time
from functools import partial
from typing import Final

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.clock import Clock
from orchestra.base.errors import ApiError
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.features.diagnosis.control.history.history_file import (
    StorePosition,
    UnusableHistoryFile,
    read_history,
    write_history,
)
from orchestra.features.diagnosis.control.history.series import KEPT_SECONDS
from orchestra.features.diagnosis.control.history.storage import ClusterHistory
from orchestra.master.backend import StoreBackend
from orchestra.master.settings import MasterSettings
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.kv.election import LEADER_KEY
from orchestra.store.mvcc.model import Range

log = get_logger("insight")

_FILE_NAME: Final = "history"
# After this time, the series that are not written yet are left out.
_WRITE_SECONDS: Final = 0.5
# After this time, the stop goes on without the file.
_GIVE_UP_SECONDS: Final = 1.5
_RETRY_SECONDS: Final = 0.2


class SavedHistory:
    """Loads `history` from this master's file, and saves it there. Run `run` as a task."""

    def __init__(
        self, history: ClusterHistory, backend: StoreBackend, settings: MasterSettings, clock: Clock
    ) -> None:
        self._history = history
        self._backend = backend
        self._clock = clock
        # Masters on an external etcd may share a data directory.
        self._path = settings.data_dir / (f"{_FILE_NAME}-{settings.name}" if settings.etcd else _FILE_NAME)
        # Set once the file has been read, or found to be missing or unusable. Nothing may be added to the
        # history before that, because it takes samples and entries only in the order of their times.
        self.loaded = asyncio.Event()

    def _now(self) -> float:
        return self._clock.wall_ns() / NS_PER_SECOND

    async def run(self) -> None:
        """Loads the file, and deletes it once it is of no more use."""
        if self.loaded.is_set():
            # The supervisor has restarted this task after a crash, and the history is in use.
            return
        try:
            if await in_daemon_thread(self._path.exists):
                seconds_of_use = await self._load()
                self.loaded.set()
                await asyncio.sleep(seconds_of_use)
                await in_daemon_thread(partial(self._path.unlink, missing_ok=True))
        except OSError as error:
            log.warning("cannot use the saved history", file=self._path, why=error)
        except Exception:
            # The dashboard must work without the file. The supervisor logs the error.
            self.loaded.set()
            raise
        # This is not in a `finally`: after a cancelled load, `save` must leave the file alone.
        self.loaded.set()

    async def _load(self) -> float:
        """Reads the file into the history. Returns the seconds until the file expires. Raises: OSError."""
        store = await self._store_position()
        now = self._now()
        try:
            saved = await in_daemon_thread(partial(read_history, self._path, store, now))
        except UnusableHistoryFile as error:
            log.warning("discarding the saved history", file=self._path, why=error)
            return 0
        if saved.saved_at > now:
            seconds = round(saved.saved_at - now)
            log.warning("the clock has gone back, so the end of the history is dropped", seconds=seconds)
        self._history.replace_with(saved)
        return min(saved.saved_at, now) + KEPT_SECONDS - now

    async def _store_position(self) -> StorePosition:
        """Waits for a linearizable read. After a start, the master's own revision may still be behind."""
        while True:
            try:
                found = await self._backend.store.range(Range(LEADER_KEY, count_only=True))
            except (ApiError, StoreUnavailable) as error:
                log.debug("the saved history waits for the store", why=error)
                await asyncio.sleep(_RETRY_SECONDS)
            else:
                return StorePosition(self._backend.cluster_id(), found.revision)

    async def save(self) -> None:
        """Writes the file. The control plane must have stopped. A failure is only logged."""
        if not self.loaded.is_set():
            # The file has not been read yet. Writing it would replace it with an empty history.
            return
        history = self._history
        store = StorePosition(self._backend.cluster_id(), self._backend.store.revision)
        now = self._now()
        # If nothing was recorded since the file was loaded, the history still ends where it ended then.
        end = min(history.saved_at or now, now)
        write = partial(write_history, self._path, history, store, end, time.monotonic() + _WRITE_SECONDS)
        try:
            async with asyncio.timeout(_GIVE_UP_SECONDS):
                left_out = await in_daemon_thread(write)
        except FileNotFoundError:
            # A master on an external etcd needs no data directory.
            log.debug("the history is not saved, because the data directory does not exist")
        except TimeoutError:
            log.warning("cannot save the history", file=self._path, why="the disk is too slow")
        except OSError as error:
            log.warning("cannot save the history", file=self._path, why=error)
        else:
            if left_out:
                log.warning("the saved history lacks series, for lack of time or space", series=left_out)
