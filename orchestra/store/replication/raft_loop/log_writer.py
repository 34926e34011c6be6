"""Writes Raft's log to disk, measures how long that takes, and waits for space when the disk is full.

The write runs on an I/O thread. The timings are used for metrics and health reports, and so that a leader
whose disk hangs can give up leadership.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

from orchestra.base.histogram import Histogram, exponential_bounds
from orchestra.base.log import get_logger
from orchestra.store.kv.contract import NoSpace
from orchestra.store.persistence.errors import DiskFull
from orchestra.store.raft.core import RaftCore
from orchestra.store.raft.model import Entry, EntryKind, RaftRole, Ready
from orchestra.store.replication.entries import unpack_entry_header
from orchestra.store.replication.health import (
    DISK_FULL,
    MemberCondition,
    disk_hangs_condition,
    slow_disk_condition,
)
from orchestra.store.replication.requests.proposals import ProposalQueue
from orchestra.store.replication.storage.io_thread import IoThread
from orchestra.store.replication.storage.journal import Journal

# A write that takes this long is slow. etcd warns at the same threshold.
SLOW_SECONDS: Final = 1.0
# A disk is slow while the last SLOW_WINDOW_SECONDS have had this many such writes. Any disk has one now and
# then, as when another program syncs a large file. One that has hung is enough.
SLOW_WRITES_MIN: Final = 3
SLOW_WINDOW_SECONDS: Final = 60.0
# A disk counts as hanging once the write in progress has taken this long.
HANGS_SECONDS: Final = 5.0
# How often `DiskLatency.poll` is called during a write.
POLL_SECONDS: Final = 0.25

# The minimum interval between two warnings about a slow disk.
_WARN_INTERVAL_SECONDS: Final = 10.0
# The message about a full disk ends with one of these texts. `LogWriter.write` chooses which.
_WRITES_REFUSED: Final = "writes are refused until space is freed; reads still work"
_NOT_IN_MAJORITY: Final = "this master does not count towards a majority until space is freed"

log = get_logger("cluster.log")
# The buckets of etcd's histogram of WAL syncs.
_DURATION_BOUNDS_SECONDS = exponential_bounds(0.001, 2, 14)


class DiskLatency:
    """Measures how long the writes of the log take.

    Time in which the whole process was paused is not blamed on the disk. A pause shows as a gap between calls
    of `poll`, and each gap counts for at most two poll intervals. All times are passed in, in seconds of one
    monotonic clock.
    """

    def __init__(self) -> None:
        # Counters for the metrics, since the member started.
        self.durations = Histogram(_DURATION_BOUNDS_SECONDS)
        self.slow_writes = 0
        # When the write in progress began, plus the time that the process was paused; None without a write.
        self._began_at: float | None = None
        # When `begin` or `poll` was last called.
        self._polled_at = 0.0
        # When each recent slow write ended, and how long it took.
        self._recent_slow: deque[tuple[float, float]] = deque(maxlen=int(SLOW_WINDOW_SECONDS / SLOW_SECONDS))

    def begin(self, now: float) -> None:
        self._began_at = self._polled_at = now

    def poll(self, now: float) -> None:
        """Records that the process is running, and the write is still in progress."""
        self._began_at = now - self.current_write_seconds(now)
        self._polled_at = now

    def end(self, now: float) -> float:
        """Records that the write has ended, and returns how long it took."""
        seconds = self.current_write_seconds(now)
        self._began_at = None
        self.durations.observe(seconds)
        if seconds >= SLOW_SECONDS:
            self.slow_writes += 1
            self._recent_slow.append((now, seconds))
        return seconds

    def current_write_seconds(self, now: float) -> float:
        """Returns how long the write in progress has taken so far, or 0 if there is none."""
        if self._began_at is None:
            return 0.0
        return min(now, self._polled_at + 2 * POLL_SECONDS) - self._began_at

    def slowest_recent_seconds(self, now: float) -> float:
        """Returns the duration of the slowest recent write if the disk is slow, and otherwise 0."""
        recent = [seconds for ended_at, seconds in self._recent_slow if now - ended_at < SLOW_WINDOW_SECONDS]
        longest = max(recent, default=0.0)
        return longest if len(recent) >= SLOW_WRITES_MIN or longest >= HANGS_SECONDS else 0.0


class LogWriter:
    """Persists the entries and the hard state of each Ready.

    When the disk is full, a single-member cluster discards the entries, fails their proposals, and keeps
    running. In a larger cluster, the member retries until there is space, and keeps new entries in memory.
    """

    def __init__(
        self,
        core: RaftCore,
        journal: Journal,
        io: IoThread,
        proposals: ProposalQueue,
        retry_full_ms: int,
        on_blocked_change: Callable[[], None],
    ) -> None:
        """Creates the writer.

        `retry_full_ms` is the interval between attempts on a full disk. `on_blocked_change` is called
        whenever `is_blocked` changes.
        """
        self._core = core
        self._journal = journal
        self._io = io
        self._proposals = proposals
        self._retry_seconds = retry_full_ms / 1000
        self._on_blocked_change = on_blocked_change
        self._stopping = asyncio.Event()
        # Whether a write is being retried because the disk is full.
        self.is_blocked = False
        # The error message of the last write if the disk was full, and otherwise "". It is also set when the
        # entries were discarded, in which case `is_blocked` stays False.
        self.disk_full_message = ""
        self.latency = DiskLatency()
        self._time = asyncio.get_running_loop().time
        self._call_later = asyncio.get_running_loop().call_later
        # Calls `_poll` while a write is in progress.
        self._timer: asyncio.TimerHandle
        # The earliest time for the next warning about a slow disk.
        self._warn_at = 0.0

    @property
    def is_stalled(self) -> bool:
        """Whether the disk is full, or hangs."""
        return self.is_blocked or self.latency.current_write_seconds(self._time()) >= HANGS_SECONDS

    def disk_condition(self) -> MemberCondition | None:
        """The problem of the disk, None if it has none."""
        now = self._time()
        if self.disk_full_message:
            return MemberCondition(DISK_FULL, self.disk_full_message)
        if self.is_stalled:
            return disk_hangs_condition(self.latency.current_write_seconds(now))
        slowest = self.latency.slowest_recent_seconds(now)
        return slow_disk_condition(slowest) if slowest else None

    async def write(self, ready: Ready) -> bool:
        """Makes the entries and the hard state of a Ready durable.

        Returns False if the entries were discarded because the disk is full, or if the member is stopping.
        Raises: StorageError.
        """
        while True:
            try:
                await self._append(ready)
            except DiskFull as error:
                core = self._core
                # Proposals are refused only if the other members cannot commit them without this disk.
                is_disk_needed = core.is_only_member or (
                    core.role is RaftRole.LEADER and not core.has_quorum_without_self
                )
                self.disk_full_message = f"{error}: {_WRITES_REFUSED if is_disk_needed else _NOT_IN_MAJORITY}"
                was_discarded = core.discard_unpersisted()
                if was_discarded:
                    self._fail_discarded(ready.entries)
                    return False
                if is_disk_needed:
                    self._proposals.set_disk_full(reason=self.disk_full_message)
                else:
                    # Proposals are accepted, even if an earlier attempt has refused them.
                    self._proposals.set_disk_full(reason=None)
                self._set_blocked(error)
                try:
                    async with asyncio.timeout(self._retry_seconds):
                        await self._stopping.wait()
                    return False
                except TimeoutError:
                    continue
            self.disk_full_message = ""
            if self.is_blocked:
                self.is_blocked = False
                self._proposals.set_disk_full(reason=None)
                log.info("the disk has space again")
                self._on_blocked_change()
            return True

    async def _append(self, ready: Ready) -> None:
        journal = self._journal
        self.latency.begin(self._time())
        self._timer = self._call_later(POLL_SECONDS, self._poll)
        try:
            await self._io.run(lambda: journal.append(ready.hard_state, ready.entries, ready.must_sync))
        finally:
            self._timer.cancel()
            self._end_measurement()

    def _poll(self) -> None:
        self.latency.poll(self._time())
        self._timer = self._call_later(POLL_SECONDS, self._poll)

    def _end_measurement(self) -> None:
        now = self._time()
        took = self.latency.end(now)
        if took >= SLOW_SECONDS and now >= self._warn_at:
            self._warn_at = now + _WARN_INTERVAL_SECONDS
            log.warning(
                "the disk is slow: a sync of the log took long",
                seconds=round(took, 1),
                slow_syncs=self.latency.slow_writes,
            )

    def _fail_discarded(self, entries: Sequence[Entry]) -> None:
        """Fails the proposals of discarded entries. All are this member's own, since it is the only one."""
        sequences = []
        for entry in entries:
            if entry.kind is EntryKind.NORMAL and entry.data:
                _, sequence = unpack_entry_header(entry.data)
                sequences.append(sequence)
        self._proposals.fail_discarded(sequences, NoSpace(self.disk_full_message))

    def _set_blocked(self, error: DiskFull) -> None:
        if not self.is_blocked:
            self.is_blocked = True
            log.error("cannot write the log until the disk has space", why=error)
            self._on_blocked_change()

    def stop(self) -> None:
        """Makes a `write` that is waiting for space return False."""
        self._stopping.set()
