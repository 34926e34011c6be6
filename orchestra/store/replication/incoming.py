"""Receives a snapshot from the leader: writes its chunks to disk, then replaces log and machine with it."""

from collections.abc import Sequence

from orchestra.store.mvcc.machine import Machine
from orchestra.store.persistence.snapshots import SnapshotWriter
from orchestra.store.raft.model import HardState, SnapshotChunk, SnapshotMark
from orchestra.store.replication.storage.datadir import DataDirectory
from orchestra.store.replication.storage.io_thread import IoThread


class IncomingSnapshot:
    """One snapshot at a time. After DiskFull, call `discard` and tell the core."""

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
