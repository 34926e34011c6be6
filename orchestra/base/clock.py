"""Clocks that components receive as arguments, so that simulations and tests can use virtual time.

A clock has no method to sleep: use `asyncio.sleep`, which in a simulation waits in virtual time.
"""

import time
from typing import Protocol

from orchestra.base.units import NS_PER_SECOND


class Clock(Protocol):
    """Wall time is for timestamps, and monotonic time for durations and deadlines."""

    def wall_ns(self) -> int:
        """Nanoseconds since the Unix epoch; may jump."""
        ...

    def monotonic_ns(self) -> int:
        """Nanoseconds since some fixed moment; never goes back."""
        ...


class SystemClock:
    def wall_ns(self) -> int:
        return time.time_ns()

    def monotonic_ns(self) -> int:
        return time.monotonic_ns()


class ManualClock:
    """A clock for tests. It ignores the event loop's time, and moves only when `advance` is called."""

    def __init__(self, wall_ns: int = 1_700_000_000 * NS_PER_SECOND, monotonic_ns: int = 0) -> None:
        self._wall_ns = wall_ns
        self._monotonic_ns = monotonic_ns

    def wall_ns(self) -> int:
        return self._wall_ns

    def monotonic_ns(self) -> int:
        return self._monotonic_ns

    def advance(self, seconds: float) -> None:
        """Moves the wall time and the monotonic time forward."""
        step = int(seconds * NS_PER_SECOND)
        self._wall_ns += step
        self._monotonic_ns += step
