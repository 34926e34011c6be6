"""Writes Raft's log to disk, measures how long that takes, and waits for space when the disk is full."""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

from orchestra.base.log import get_logger
from orchestra.store.kv.contract import NoSpace
from orchestra.store.persistence.errors import DiskFull
from orchestra.store.raft.core import RaftCore
from orchestra.store.raft.model import Entry, EntryKind, RaftRole, Ready
from orchestra.store.replication.health import DISK_FULL, Condition, disk_hangs, slow_disk
from orchestra.store.replication.requests.proposals import Proposals, stamp_of
from orchestra.store.replication.storage.io_thread import IoThread
from orchestra.store.replication.storage.journal import Journal

# From here on a write is slow. etcd warns at the same time.
SLOW_SECONDS: Final = 1.0
# A disk counts as slow for this long after such a write.
MEMORY_SECONDS: Final = 60.0
# A disk hangs if one write takes this long.
HANGS_SECONDS: Final = 5.0
# How often to call `look` during a write. If a call comes much later, the process stood still, not its disk.
LOOK_SECONDS: Final = 0.25

# The least time between two warnings of a slow disk.
_WARN_SECONDS: Final = 10.0
_REFUSING: Final = "writes are refused until there is; reads still work"
_PASSING_ON: Final = "it counts for no majority until there is"

log = get_logger("cluster.log")


class DiskPace:
    """Measures how long the writes of the log take, and whether that makes the disk slow.

    Times are passed in, in seconds of one monotonic clock. Bound: the slow writes of one minute.
    """

    def __init__(self) -> None:
        # These three count since the start.
        self.writes = 0
        self.slow_writes = 0
        self.seconds = 0.0
        self._began: float | None = None
        self._looked = 0.0
        # When each recent slow write ended, and how long it took.
        self._slow: deque[tuple[float, float]] = deque(maxlen=int(MEMORY_SECONDS / SLOW_SECONDS))

    def begin(self, now: float) -> None:
        """A write begins."""
        self._began = self._looked = now

    def look(self, now: float) -> None:
        """The write is still under way."""
        self._began = now - self.waiting(now)
        self._looked = now

    def end(self, now: float) -> float:
        """The write has ended. Returns how long it took."""
        took = self.waiting(now)
        self._began = None
        self.writes += 1
        self.seconds += took
        if took >= SLOW_SECONDS:
            self.slow_writes += 1
            self._slow.append((now, took))
        return took

    def waiting(self, now: float) -> float:
        """How long the write under way has taken so far; 0 if there is none."""
        return 0.0 if self._began is None else min(now, self._looked + 2 * LOOK_SECONDS) - self._began

    def slowest(self, now: float) -> float:
        """The longest recent write, the one under way included; 0 if none was slow."""
        recent = (took for ended, took in self._slow if now - ended < MEMORY_SECONDS)
        longest = max((self.waiting(now), *recent))
        return longest if longest >= SLOW_SECONDS else 0.0


class LogWriter:
    """On a full disk, the only member of a cluster refuses new writes and goes on. Any other member tries
    again until there is space, and follows the leader in memory meanwhile.
    """

    def __init__(
        self,
        core: RaftCore,
        journal: Journal,
        io: IoThread,
        proposals: Proposals,
        retry_full_ms: int,
        changed: Callable[[], None],
    ) -> None:
        """Creates the writer. `changed` is called whenever `is_blocked` changes."""
        self._core = core
        self._journal = journal
        self._io = io
        self._proposals = proposals
        self._retry_seconds = retry_full_ms / 1000
        self._changed = changed
        self._stopping = asyncio.Event()
        self.is_blocked = False
        # The error of the last write if the disk was full, else "".
        self.disk_full = ""
        self.pace = DiskPace()
        self._time = asyncio.get_running_loop().time
        self._call_later = asyncio.get_running_loop().call_later
        self._timer: asyncio.TimerHandle
        self._warn_at = 0.0

    @property
    def is_stalled(self) -> bool:
        """Whether the disk is full, or hangs."""
        return self.is_blocked or self.pace.waiting(self._time()) >= HANGS_SECONDS

    def condition(self) -> Condition | None:
        """The problem of the disk, None if it has none."""
        now = self._time()
        if self.disk_full:
            return Condition(DISK_FULL, self.disk_full)
        if self.is_stalled:
            return disk_hangs(self.pace.waiting(now))
        slowest = self.pace.slowest(now)
        return slow_disk(slowest) if slowest else None

    async def write(self, ready: Ready) -> bool:
        """Makes entries and hard state durable. False: the core took them back, or the member stops.

        Raises: StorageError.
        """
        while True:
            try:
                await self._append(ready)
            except DiskFull as error:
                # Writes are refused only if the others cannot commit them without this disk.
                core = self._core
                is_needed = not core.allows_interim_ready or (
                    core.role is RaftRole.LEADER and not core.has_quorum_without_self
                )
                self.disk_full = f"{error}: {_REFUSING if is_needed else _PASSING_ON}"
                if self._core.discard_unpersisted():
                    self._refuse(ready.entries)
                    return False
                self._proposals.full(self.disk_full if is_needed else None)
                self._block(error)
                try:
                    async with asyncio.timeout(self._retry_seconds):
                        await self._stopping.wait()
                    return False
                except TimeoutError:
                    continue
            self.disk_full = ""
            if self.is_blocked:
                self.is_blocked = False
                self._proposals.full(None)
                log.info("the disk has space again")
                self._changed()
            return True

    async def _append(self, ready: Ready) -> None:
        journal = self._journal
        self.pace.begin(self._time())
        self._timer = self._call_later(LOOK_SECONDS, self._look)
        try:
            await self._io.run(lambda: journal.append(ready.hard_state, ready.entries, ready.must_sync))
        finally:
            self._timer.cancel()
            self._measure()

    def _look(self) -> None:
        self.pace.look(self._time())
        self._timer = self._call_later(LOOK_SECONDS, self._look)

    def _measure(self) -> None:
        now = self._time()
        took = self.pace.end(now)
        if took >= SLOW_SECONDS and now >= self._warn_at:
            self._warn_at = now + _WARN_SECONDS
            log.warning(
                "the disk is slow: a sync of the log took long",
                seconds=round(took, 1),
                slow_syncs=self.pace.slow_writes,
            )

    def _refuse(self, entries: Sequence[Entry]) -> None:
        sequences = [
            stamp_of(entry.data)[1] for entry in entries if entry.kind is EntryKind.NORMAL and entry.data
        ]
        self._proposals.refused(sequences, NoSpace(self.disk_full))

    def _block(self, error: DiskFull) -> None:
        if not self.is_blocked:
            self.is_blocked = True
            log.error("cannot write the log until the disk has space", why=error)
            self._changed()

    def stop(self) -> None:
        """Ends the wait for space."""
        self._stopping.set()
