"""Raft's clock ticks, from the event loop's time."""

import asyncio
from collections.abc import Callable


class Ticking:
    """Sets `due` at each tick. After a pause of the process there is one tick, not several, and it comes
    late: the messages that have arrived are read first.
    """

    def __init__(self, seconds: float, wake: Callable[[], None]) -> None:
        self.due = False
        # How long after its time the last tick came.
        self.late_seconds = 0.0
        self._seconds = seconds
        self._wake = wake
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._skipped = False
        self._stopped = False

    def run(self, wanted: bool) -> None:
        """Starts or stops the ticks: the only member of a cluster needs none."""
        if self._stopped or wanted == (self._timer is not None):
            return
        if wanted:
            self._arm()
        else:
            self.stop_timer()

    def _arm(self) -> None:
        self._timer = self._loop.call_at(self._loop.time() + self._seconds, self._fire)

    def _fire(self) -> None:
        assert self._timer is not None
        self.late_seconds = self._loop.time() - self._timer.when()
        self._skipped = self.late_seconds > self._seconds and not self._skipped
        if not self._skipped:
            self.due = True
            self._wake()
        self._arm()

    def stop_timer(self) -> None:
        """Stops the ticks until `run`."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def stop(self) -> None:
        """Stops the ticks for good."""
        self._stopped = True
        self.stop_timer()
