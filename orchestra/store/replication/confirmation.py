"""Lets lease renewals that follow each other closely share one confirmation of the leadership.

A deposed leader must not renew a lease that its successor lets expire. If a majority confirms the leadership
after a moment, any successor starts its leases after that moment, and gives each SHARED_NS more than its time
to live. So a renewal within SHARED_NS of that moment holds under any successor.
"""

from typing import Final

from orchestra.base.clock import Clock

SHARED_NS: Final = 50_000_000


class Confirmation:
    """Remembers when a majority last confirmed this member's leadership."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        # The value of `now()` from just before the newest round of heartbeats that a majority has answered.
        self.asked_at: tuple[int, int] | None = None

    def now(self) -> tuple[int, int]:
        """Both clocks: the monotonic one stands still while a machine is suspended."""
        return self._clock.monotonic_ns(), self._clock.wall_ns()

    def covers(self, now: tuple[int, int]) -> bool:
        """Whether a renewal at this time needs no confirmation of its own."""
        asked = self.asked_at
        return asked is not None and 0 < now[0] - asked[0] < SHARED_NS and 0 < now[1] - asked[1] < SHARED_NS
