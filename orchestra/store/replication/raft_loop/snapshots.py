"""Limits the size of Raft's log: takes snapshots, installs the leader's, and trims the entries in memory.

A snapshot starts from a copy-on-write copy of the state machine. The event loop encodes that copy chunk by
chunk between other work, and a thread writes the chunks. The two newest snapshots (KEPT_SNAPSHOTS) and the
log since the older one stay on disk, in case the newer one is damaged.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from orchestra.base.log import get_logger
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.mvcc.snapshot import snapshot
from orchestra.store.persistence.errors import DiskFull, StorageError
from orchestra.store.persistence.snapshots import KEPT_SNAPSHOTS, SnapshotWriter
from orchestra.store.raft.model import Entry, HardState, SnapshotChunk, SnapshotMetadata
from orchestra.store.replication.settings import MemberSettings
from orchestra.store.replication.storage.datadir import DataDirectory
from orchestra.store.replication.storage.io_thread import IoThread

log = get_logger("cluster.snapshots")

# A snapshot is due when the log has grown by twice the size of the last snapshot. This constant caps that
# threshold, to save memory at startup, when the snapshot and the log are both loaded. But the threshold is
# never less than the size of the last snapshot.
_LARGE_LOG_BYTES = 256 * 1024 * 1024
# The number of entries triggers a snapshot only when there is at least one new entry for this many bytes of
# the last snapshot. That limits the cost of snapshots per entry, however small the entries are.
_SNAPSHOT_BYTES_PER_ENTRY = 1024
# How long `replace_files` waits to retry a snapshot. It is long because a try may fill the disk again.
_REPLACE_RETRY_SECONDS = 60.0

# The log in memory is divided into "steps": batches of consecutive entries that are dropped together. Each
# step holds about 1/_KEPT_STEPS of the entries that are normally kept.
_KEPT_STEPS = 8
# The memory that an entry is assumed to need besides its data.
_ENTRY_OVERHEAD_BYTES = 200
# One trim frees at most this many steps, so that it takes only a few milliseconds.
_STEPS_AT_ONCE = 16
# The most log that is kept in memory for a healthy follower that is catching up, however large the store is.
_CATCH_UP_BYTES_MAX = 256 * 1024 * 1024


class SnapshotTaker:
    """Takes a snapshot when the log has grown enough since the last one."""

    def __init__(
        self,
        directory: DataDirectory,
        settings: MemberSettings,
        log_io: IoThread,
        snapshot_io: IoThread,
        applied_state: Callable[[], tuple[SnapshotMetadata, KvStateMachine]],
        durable_index: Callable[[], int],
    ) -> None:
        """Creates the snapshot taker.

        `log_io` is the thread that owns the log's files, and `snapshot_io` the thread that writes snapshots.
        `applied_state` returns the metadata and the machine for a snapshot at the last applied entry.
        `durable_index` returns the index of the last entry on disk.
        """
        self._durable_index = durable_index
        self._directory = directory
        self._settings = settings
        self._log_io = log_io
        self._snapshot_io = snapshot_io
        self._applied_state = applied_state
        # Set when the durable index may have advanced.
        self._log_persisted = asyncio.Event()
        # Set to make `run` take a snapshot.
        self._due = asyncio.Event()
        # Set when `run` has finished an attempt, successful or not, and no further snapshot is due.
        self._attempt_finished = asyncio.Event()
        self._stopping = False
        # The log index of the last snapshot that was attempted or installed.
        self._last_snapshot_index = directory.snapshot_metadata.index
        # The value of `journal.appended_bytes` at that snapshot. That counter restarts at 0 in each process.
        # A negative initial value makes `log_bytes` include the entries that were on disk at startup.
        self._appended_bytes_at_snapshot = -directory.log_bytes

    @property
    def log_bytes(self) -> int:
        """How much the log has grown since the last snapshot."""
        return self._directory.journal.appended_bytes - self._appended_bytes_at_snapshot

    def schedule_if_due(self, applied: int) -> None:
        """Starts a snapshot if the log has grown enough. `applied` is the index of the last applied entry."""
        settings = self._settings
        size = self._directory.snapshot_bytes
        bytes_max = max(settings.snapshot_log_bytes, min(2 * size, _LARGE_LOG_BYTES), size)
        entries_max = max(settings.snapshot_log_entries, size // _SNAPSHOT_BYTES_PER_ENTRY)
        if applied > self._last_snapshot_index and (
            applied - self._last_snapshot_index >= entries_max or self.log_bytes >= bytes_max
        ):
            self._due.set()

    def on_log_persisted(self) -> None:
        """Wakes a snapshot that waits for its entries to become durable."""
        self._log_persisted.set()

    def on_snapshot_installed(self, index: int) -> None:
        """Counts the growth of the log from the leader's snapshot at `index`, which was just installed."""
        self._last_snapshot_index = index
        self._appended_bytes_at_snapshot = self._directory.journal.appended_bytes

    async def run(self) -> None:
        """Takes snapshots as they become due, until `stop`. Raises: StorageError."""
        while not self._stopping:
            await self._due.wait()
            self._due.clear()
            if not self._stopping:
                try:
                    await self._take_snapshot()
                except DiskFull as error:
                    log.warning("could not take a snapshot", why=error)
            if not self._due.is_set():
                self._attempt_finished.set()

    async def replace_files(self, make_dummy_write: Callable[[], Awaitable[None]]) -> None:
        """Replaces every log file and snapshot, so that none holds old values that the store has dropped.

        The control plane calls this to remove from the disk the Secrets that were once stored unencrypted.
        The store must have compacted their old versions already. While the disk is full, this keeps retrying.

        `make_dummy_write` must add an entry to the Raft log; its content does not matter. It is called before
        each snapshot, because a snapshot can only be taken if the log has grown since the previous one.
        """
        # Later entries go into a new log file, so that the current one can be removed.
        await self._log_io.run(self._directory.journal.end_segment)
        for _ in range(KEPT_SNAPSHOTS):
            await make_dummy_write()
            metadata, _ = self._applied_state()
            while True:
                self._attempt_finished.clear()
                self._due.set()
                await self._attempt_finished.wait()
                if self._directory.snapshot_metadata.index >= metadata.index:
                    break
                await asyncio.sleep(_REPLACE_RETRY_SECONDS)

    def stop(self) -> None:
        """Ends `run` soon, and discards an unfinished snapshot."""
        self._stopping = True
        self._log_persisted.set()
        self._due.set()

    async def _take_snapshot(self) -> None:
        directory = self._directory
        metadata, machine = self._applied_state()
        if metadata.index <= directory.snapshot_metadata.index:
            return
        # Even if this snapshot fails, the next is due only when the log has grown as much again.
        self._last_snapshot_index = metadata.index
        self._appended_bytes_at_snapshot = directory.journal.appended_bytes
        # This captures the state now. Iterating over the result encodes it.
        chunks = snapshot(machine)
        # Entries may be applied before they are on this disk, but a snapshot must not be ahead of the log.
        while self._durable_index() < metadata.index:
            if self._stopping:
                return
            self._log_persisted.clear()
            await self._log_persisted.wait()
        writer = await self._snapshot_io.run(lambda: directory.begin_snapshot(metadata))
        try:
            for chunk in chunks:
                await self._snapshot_io.run(partial(writer.write, chunk))
                if self._stopping:
                    await self._snapshot_io.run(writer.abort)
                    return
            await self._snapshot_io.run(writer.seal)
        except StorageError:
            await self._snapshot_io.run(writer.abort)
            raise
        # This runs on the log's thread, so that it cannot race with installing a snapshot from the leader.
        removed = await self._log_io.run(lambda: directory.commit_snapshot(writer, metadata))
        if removed is not None:
            log.info(
                "took a snapshot",
                index=metadata.index,
                bytes=directory.snapshot_bytes,
                log_files_removed=removed,
            )


class SnapshotReceiver:
    """Writes the chunks of the leader's snapshot to disk, and then replaces the log and the state machine.

    It receives one snapshot at a time. After a DiskFull error, call `discard` and
    `RaftCore.abandon_incoming_snapshot`.
    """

    def __init__(self, directory: DataDirectory, io: IoThread) -> None:
        """Creates the receiver. `io` is the thread that owns the log's files."""
        self._directory = directory
        self._io = io
        self._writer: SnapshotWriter | None = None

    async def write_chunks(self, chunks: Sequence[SnapshotChunk]) -> None:
        """Writes chunks in order. Sequence number 0 begins a new snapshot. Raises: StorageError."""
        await self._io.run(lambda: self._write_chunks(chunks))

    def _write_chunks(self, chunks: Sequence[SnapshotChunk]) -> None:
        for chunk in chunks:
            if chunk.sequence == 0:
                self.abort()
                self._writer = self._directory.begin_snapshot(chunk.metadata)
            assert self._writer is not None
            self._writer.write(chunk.data)

    async def install(
        self, metadata: SnapshotMetadata, hard_state: HardState | None, old: KvStateMachine
    ) -> KvStateMachine:
        """Replaces the log, and returns the machine that replaces `old`. Raises: StorageError."""
        # The new machine reuses the old one's unchanged values, so that memory use does not double.
        old_keys_and_values = old.keys()
        writer, self._writer = self._writer, None
        assert writer is not None
        return await self._io.run(
            lambda: self._directory.install(writer, metadata, hard_state, old_keys_and_values)
        )

    async def discard(self) -> None:
        """Removes the chunks received so far."""
        await self._io.run(self.abort)

    def abort(self) -> None:
        """Removes the chunks received so far. It blocks, so call it on the I/O thread."""
        writer, self._writer = self._writer, None
        if writer is not None:
            writer.abort()


class LogTrimmer:
    """Decides when applied entries are dropped from memory.

    Some are kept, so that a follower that is slightly behind can catch up without a snapshot. The applied
    entries are divided into steps of similar size, and are dropped in whole steps, oldest first.
    """

    def __init__(self, applied_index: int, settings: MemberSettings) -> None:
        # Entries are normally kept up to `_kept_entries` or `_kept_bytes`, whichever is reached first. Up to
        # `_kept_bytes_max`, older ones are also kept while a follower still lacks them.
        self._kept_entries = settings.snapshot_catch_up_entries
        self._kept_bytes = settings.snapshot_catch_up_bytes
        self._kept_bytes_max = settings.snapshot_catch_up_bytes_max
        self._step_entries = max(self._kept_entries // _KEPT_STEPS, 1)
        self._step_bytes = self._kept_bytes // _KEPT_STEPS
        self._applied_index = applied_index
        # The size of all entries that were applied since the member started.
        self._total_bytes = 0
        # The end of each complete step that is still in memory, oldest first: the index of its last entry,
        # and the value of `_total_bytes` there.
        self._step_ends: deque[tuple[int, int]] = deque()
        # The same pair for the point at which the current, incomplete step began.
        self._step_start = (applied_index, 0)

    def record_applied(self, entries: Sequence[Entry]) -> None:
        """Adds newly applied entries to the current step."""
        data_bytes = sum([len(entry.data) for entry in entries])
        self._total_bytes += data_bytes + _ENTRY_OVERHEAD_BYTES * len(entries)
        self._applied_index = entries[-1].index
        start_index, start_bytes = self._step_start
        if (
            self._applied_index - start_index >= self._step_entries
            or self._total_bytes - start_bytes >= self._step_bytes
        ):
            self._step_start = (self._applied_index, self._total_bytes)
            self._step_ends.append(self._step_start)

    def reset(self, index: int) -> None:
        """Starts over with an empty log, after the leader's snapshot at `index` was installed."""
        self._step_ends.clear()
        self._applied_index = index
        self._step_start = (index, self._total_bytes)

    def next_trim_index(
        self, lowest_match: int | None, catch_up_state: Callable[[], tuple[int, int]] = lambda: (0, 0)
    ) -> int:
        """Returns the index up to which the caller has to trim the log now, or 0 to trim nothing.

        `lowest_match` is the index of the last entry that all followers have. A follower passes its own
        applied index. A cluster of one member passes None, and keeps no applied entries.

        `catch_up_state` returns the last index that all healthy followers have, and the size of a snapshot in
        bytes. Entries that such a follower lacks are kept even beyond `_kept_bytes_max`, up to a total of
        that snapshot size (at most _CATCH_UP_BYTES_MAX). Otherwise the entries written during the transfer of
        a large snapshot could be dropped before the follower gets them, and it would need another snapshot.
        """
        trim_index = 0
        for _ in range(min(len(self._step_ends), _STEPS_AT_ONCE)):
            end_index, end_bytes = self._step_ends[0]
            # What would remain in memory without the oldest step.
            remaining_bytes = self._total_bytes - end_bytes
            remaining_entries = self._applied_index - end_index
            if lowest_match is not None and remaining_bytes < self._kept_bytes_max:
                would_keep_too_little = (
                    remaining_entries < self._kept_entries and remaining_bytes < self._kept_bytes
                )
                if would_keep_too_little or end_index > lowest_match:
                    break
            elif lowest_match is not None:
                healthy_match, snapshot_bytes = catch_up_state()
                if end_index > healthy_match and remaining_bytes < min(snapshot_bytes, _CATCH_UP_BYTES_MAX):
                    break
            trim_index = end_index
            self._step_ends.popleft()
        return trim_index
