"""Clocks that components receive as arguments, so that simulations and tests can use virtual time.

A clock has no method to sleep: use `asyncio.sleep`, which in a simulation waits in virtual time.
"""

import time
from typing import Protocol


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
