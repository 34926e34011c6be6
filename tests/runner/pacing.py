"""Decides when the next file of tests starts, so that the processor is neither idle nor crowded.

Some files keep a core busy and others mostly wait, so no fixed number suits. Too few leave the processor idle.
Too many stretch each file, whose clusters then spend more on heartbeats and whose tests poll for longer: with
seven files on two cores, the longest took half again as much processor time as alone.

A few files therefore always run, and they come from the front of the queue, where the slow ones of the second
tier are. Whenever the processor is idle, one more comes from the back, where the first tier is. That never waits, and
being slowed down costs it nothing.
"""

import os
import time
from enum import Enum, auto
from pathlib import Path

# The idle time is measured over this span, in which a file that has just started shows what it needs.
LOOK_SECONDS = 0.25
# With more idle time than this part of one core, there is room for another file.
_IDLE_CORES = 0.15


class Turn(Enum):
    """Why a file starts."""

    # It is one of the few that always run.
    REGULAR = auto()
    # It uses time that the others leave.
    FILLER = auto()


def next_turn(running: list[Turn], cores: int, at_most: int, idle_cores: float) -> Turn | None:
    """Decides whether another file starts now. Returns its kind of turn, or None if it has to wait."""
    if len(running) >= at_most:
        return None
    if running.count(Turn.REGULAR) <= cores:
        return Turn.REGULAR
    return Turn.FILLER if idle_cores > _IDLE_CORES else None


class IdleMeter:
    """Measures the idle time of the cores that this process may use. Source: proc_stat(5)."""

    def __init__(self) -> None:
        self.cores = {f"cpu{number}" for number in os.sched_getaffinity(0)}
        self._since, self._idle = time.monotonic(), self._idle_seconds()

    def take(self) -> float:
        """Returns how many cores were idle on average since the last reading, or 0 if that was just now."""
        span = time.monotonic() - self._since
        if span < LOOK_SECONDS:
            return 0.0
        before, self._idle = self._idle, self._idle_seconds()
        self._since += span
        return (self._idle - before) / span

    def _idle_seconds(self) -> float:
        rows = map(str.split, Path("/proc/stat").read_text().splitlines())
        # The fourth and fifth numbers are the idle time and the time spent waiting for a disk.
        ticks = sum(int(row[4]) + int(row[5]) for row in rows if row[0] in self.cores)
        return ticks / os.sysconf("SC_CLK_TCK")
