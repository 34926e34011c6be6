"""Bounds Raft's log: takes snapshots, installs those of the leader, and trims the entries in memory.

`SnapshotTaker` works in the background. It captures the state at once, by references. The event loop encodes
it chunk by chunk between other work, and a thread writes the chunks. Old log files are removed once there are
two snapshots. The driver calls `IncomingSnapshot` and `Trimming`.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from orchestra.base.log import get_logger
from orchestra.store.mvcc.machine import Machine
from orchestra.store.mvcc.snapshot import snapshot
from orchestra.store.persistence.errors import DiskFull, StorageError
from orchestra.store.persistence.snapshots import KEEP, SnapshotWriter
from orchestra.store.raft.model import Entry, HardState, SnapshotChunk, SnapshotMark
from orchestra.store.replication.settings import MemberSettings
from orchestra.store.replication.storage.datadir import DataDirectory
from orchestra.store.replication.storage.io_thread import IoThread

log = get_logger("cluster.snapshots")

_LARGE_BYTES = 256 * 1024 * 1024
# However small the entries are, each pays for at most so many bytes of a snapshot.
_BYTES_PER_ENTRY = 1024

# The log is trimmed in steps of this fraction.
_STEPS = 8
_ENTRY_BYTES = 200
# One trim frees at most so many steps, so that it takes only a few milliseconds.
_STEPS_AT_ONCE = 16
# The most that is kept for a working follower of a large store.
_CATCH_UP_BYTES_MAX = 256 * 1024 * 1024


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


class IncomingSnapshot:
    """Receives a snapshot from the leader: writes its chunks to disk, then replaces log and machine with it.

    It takes one snapshot at a time. After DiskFull, call `discard` and tell the core.
    """

    def __init__(self, directory: DataDirectory, io: IoThread) -> None:
        """Creates the receiver, which does its writing on `io`, the thread of the log."""
        self._directory = directory
        self._io = io
        self._writer: SnapshotWriter | None = None

    async def take(self, chunks: Sequence[SnapshotChunk]) -> None:
        """Writes chunks, in order. Number 0 begins a new snapshot. Raises: StorageError."""
        await self._io.run(lambda: self._take(chunks))

    def _take(self, chunks: Sequence[SnapshotChunk]) -> None:
        for chunk in chunks:
            if chunk.sequence == 0:
                self.abort()
                self._writer = self._directory.begin_snapshot(chunk.mark)
            assert self._writer is not None
            self._writer.write(chunk.data)

    async def install(self, mark: SnapshotMark, hard_state: HardState | None, old: Machine) -> Machine:
        """Replaces the log, and returns the machine that replaces `old`. Raises: StorageError."""
        known = old.keys()
        writer, self._writer = self._writer, None
        assert writer is not None
        return await self._io.run(lambda: self._directory.install(writer, mark, hard_state, known))

    async def discard(self) -> None:
        """Removes the chunks received so far."""
        await self._io.run(self.abort)

    def abort(self) -> None:
        """As `discard`. Blocks."""
        writer, self._writer = self._writer, None
        if writer is not None:
            writer.abort()


class Trimming:
    """Decides how many applied entries stay in memory: enough that members slightly behind need no snapshot.

    Bound: one mark for each step that is kept.
    """

    def __init__(self, applied: int, settings: MemberSettings) -> None:
        self._kept_entries = settings.snapshot_catch_up_entries
        self._kept_bytes = settings.snapshot_catch_up_bytes
        self._kept_bytes_max = settings.snapshot_catch_up_bytes_max
        self._step_entries = max(self._kept_entries // _STEPS, 1)
        self._step_bytes = self._kept_bytes // _STEPS
        self._applied = applied
        self._bytes = 0
        # Ascending pairs: an index, and the bytes of all entries up to it.
        self._marks: deque[tuple[int, int]] = deque()
        self._last = (applied, 0)

    def applied(self, entries: Sequence[Entry]) -> None:
        """Entries were applied."""
        self._bytes += sum([len(entry.data) for entry in entries]) + _ENTRY_BYTES * len(entries)
        self._applied = entries[-1].index
        index, size = self._last
        if self._applied - index >= self._step_entries or self._bytes - size >= self._step_bytes:
            self._last = (self._applied, self._bytes)
            self._marks.append(self._last)

    def jumped(self, index: int) -> None:
        """A snapshot was installed: the log is empty."""
        self._marks.clear()
        self._applied = index
        self._last = (index, self._bytes)

    def due(self, needed: int | None, catching_up: Callable[[], tuple[int, int]] = lambda: (0, 0)) -> int:
        """The index up to which the log can be trimmed now, 0 for none.

        needed: the last entry that all followers have; None without followers. catching_up: returns the
        same for those that work, and the size of a snapshot. Up to that size the log is kept for them: else
        the writes during a long transfer would make the next snapshot necessary, without end.
        """
        index = 0
        for _ in range(min(len(self._marks), _STEPS_AT_ONCE)):
            at, size = self._marks[0]
            kept = self._bytes - size
            if needed is not None and kept < self._kept_bytes_max:
                little = self._applied - at < self._kept_entries and kept < self._kept_bytes
                if little or at > needed:
                    break
            elif needed is not None:
                reached, snapshot_bytes = catching_up()
                if at > reached and kept < min(snapshot_bytes, _CATCH_UP_BYTES_MAX):
                    break
            index = at
            self._marks.popleft()
        return index
