"""How long the writes of a member's log take, and whether that makes its disk slow."""

from collections import deque
from typing import Final

# From here on a write is slow. etcd warns at the same time.
SLOW_SECONDS: Final = 1.0
# A disk counts as slow for this long after such a write.
MEMORY_SECONDS: Final = 60.0
# A disk hangs if one write takes this long.
HANGS_SECONDS: Final = 5.0
# How often to call `look` during a write. If a call comes much later, the process stood still, not its disk.
LOOK_SECONDS: Final = 0.25


class DiskPace:
    """Pure: times are passed in, in seconds of one monotonic clock. Bound: the slow writes of one minute."""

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
