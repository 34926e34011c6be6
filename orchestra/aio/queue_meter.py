"""Measures a `WorkQueue` for Prometheus. `control/controllers/framework/queue_metrics.py` attaches it."""

import time
from collections.abc import Hashable
from typing import Final

from orchestra.base.histogram import Histogram, exponential_bounds

# From 10 microseconds to 10 seconds. client-go has the same bounds, and smaller ones.
_BOUNDS_SECONDS: Final = exponential_bounds(1e-5, 10, 7)


class QueueMeter:
    """The counters of one queue, since the meter was attached to it."""

    def __init__(self) -> None:
        self.adds = 0
        self.retries = 0
        # The seconds that keys have waited for a worker, and that workers have spent on them.
        self.waits = Histogram(_BOUNDS_SECONDS)
        self.work = Histogram(_BOUNDS_SECONDS)
        # The event loop's own clock has a resolution of only a millisecond.
        self.now = time.monotonic
        # When each waiting key was queued. A key that was queued before the meter was attached is missing.
        self._queued_at: dict[Hashable, float] = {}

    def added(self, key: Hashable) -> None:
        """Records that a key has begun to wait."""
        self.adds += 1
        self._queued_at[key] = self.now()

    def taken(self, key: Hashable) -> None:
        """Records that a worker has taken a key."""
        queued_at = self._queued_at.pop(key, None)
        if queued_at is not None:
            self.waits.observe(self.now() - queued_at)

    def add_counters(self, other: "QueueMeter") -> None:
        """Adds the counters of another queue to those of this meter."""
        self.adds += other.adds
        self.retries += other.retries
        self.waits.add(other.waits)
        self.work.add(other.work)
