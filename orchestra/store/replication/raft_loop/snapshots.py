"""Takes snapshots in the background.

The state is captured at once, by references. The event loop encodes it chunk by chunk between other work, and
a thread writes the chunks. Old log files are removed once there are two snapshots.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial

from orchestra.base.log import get_logger
from orchestra.store.mvcc.machine import Machine
from orchestra.store.mvcc.snapshot import snapshot
from orchestra.store.persistence.errors import DiskFull, StorageError
from orchestra.store.persistence.snapshots import KEEP
from orchestra.store.raft.model import SnapshotMark
from orchestra.store.replication.settings import MemberSettings
from orchestra.store.replication.storage.datadir import DataDirectory
from orchestra.store.replication.storage.io_thread import IoThread

log = get_logger("cluster.snapshots")

_LARGE_BYTES = 256 * 1024 * 1024
# However small the entries are, each pays for at most so many bytes of a snapshot.
_BYTES_PER_ENTRY = 1024


class SnapshotTaker:
    """Takes a snapshot when the log has grown enough since the last one.

    state: returns the machine, and the mark of what it has applied. durable: returns the last entry on disk.
    """

    def __init__(
        self,
        directory: DataDirectory,
        settings: MemberSettings,
        log_io: IoThread,
        io: IoThread,
        state: Callable[[], tuple[SnapshotMark, Machine]],
        durable: Callable[[], int],
    ) -> None:
        self._durable = durable
        self._written = asyncio.Event()
        self._directory = directory
        self._settings = settings
        self._log_io = log_io
        self._io = io
        self._state = state
        self._due = asyncio.Event()
        self._tried = asyncio.Event()
        self._stopping = False
        # The log at the last snapshot.
        self._index = directory.mark.index
        self._appended_bytes = -directory.log_bytes

    @property
    def log_bytes(self) -> int:
        """How much the log has grown since the last snapshot."""
        return self._directory.journal.appended_bytes - self._appended_bytes

    def consider(self, applied: int) -> None:
        """Called when entries have been applied: starts a snapshot if one is due."""
        settings = self._settings
        size = self._directory.snapshot_bytes
        # A start holds the log in memory beside the state, so a large state's log grows only to its size.
        bytes_max = max(settings.snapshot_log_bytes, min(2 * size, _LARGE_BYTES), size)
        entries_max = max(settings.snapshot_log_entries, size // _BYTES_PER_ENTRY)
        if applied > self._index and (applied - self._index >= entries_max or self.log_bytes >= bytes_max):
            self._due.set()

    def written(self) -> None:
        """Called when more of the log may be durable."""
        self._written.set()

    def installed(self, index: int) -> None:
        """Called when a snapshot from the leader has replaced the state."""
        self._index = index
        self._appended_bytes = self._directory.journal.appended_bytes

    async def run(self) -> None:
        """Takes snapshots as they become due, until `stop`. Raises: StorageError."""
        while not self._stopping:
            await self._due.wait()
            self._due.clear()
            if not self._stopping:
                try:
                    await self._take()
                except DiskFull as error:
                    log.warning("could not take a snapshot", why=error)
            if not self._due.is_set():
                self._tried.set()

    async def replace_files(self, write: Callable[[], Awaitable[None]]) -> None:
        """Replaces every log file and snapshot, so that none holds what a compaction has removed.

        write: commits any entry, since each snapshot needs an index of its own.
        """
        await self._log_io.run(self._directory.journal.end_file)
        for _ in range(KEEP):
            await write()
            self._tried.clear()
            self._due.set()
            await self._tried.wait()

    def stop(self) -> None:
        """Ends `run` soon, and discards an unfinished snapshot."""
        self._stopping = True
        self._written.set()
        self._due.set()

    async def _take(self) -> None:
        directory = self._directory
        mark, machine = self._state()
        if mark.index <= directory.mark.index:
            return
        # Even if this one fails, the next is due only when the log has grown as much again.
        self._index = mark.index
        self._appended_bytes = directory.journal.appended_bytes
        chunks = snapshot(machine)
        # Entries may be applied before they are on this disk, and no snapshot is to be ahead of the log.
        while self._durable() < mark.index:
            if self._stopping:
                return
            self._written.clear()
            await self._written.wait()
        writer = await self._io.run(lambda: directory.begin_snapshot(mark))
        try:
            for chunk in chunks:
                await self._io.run(partial(writer.write, chunk))
                if self._stopping:
                    await self._io.run(writer.abort)
                    return
            await self._io.run(writer.seal)
        except StorageError:
            await self._io.run(writer.abort)
            raise
        # On the log's thread, which also installs snapshots from the leader.
        removed = await self._log_io.run(lambda: directory.keep(writer, mark))
        if removed is not None:
            log.info(
                "took a snapshot", index=mark.index, bytes=directory.snapshot_bytes, log_files_removed=removed
            )
