"""Batches writes of concurrent callers.

One write to disk costs much the same for one command as for fifty, so a batch waits until most of the callers
that were seen at once have sent their next command. One or two callers never wait.
"""

import asyncio
from collections.abc import Callable

# Fewer callers than this never wait for each other.
_CALLERS_MIN = 4
# The share of the callers that a batch waits for: the slowest ones would hold up the rest.
_SHARE = 0.9
# Beyond this size a batch waits for half of the callers only: they are read while the other half is written.
_MANY = 32
# A batch is written after a pause without a new command, and after this long in any case.
_PAUSE_SECONDS = 0.003
_LONGEST_SECONDS = 0.010
# A batch of this size is written at once.
_ENOUGH_BYTES = 64 * 1024


class Batching:
    """Decides whether the unsent commands wait for more, so that they share one write to disk.

    Bound: a batch waits at most _LONGEST_SECONDS and one pause.
    """

    __slots__ = ("_callers", "_due", "_loop", "_since", "_size", "_timer", "_wake", "wanted")

    def __init__(self, wake: Callable[[], None]) -> None:
        # The size that the current batch waits for. Until it is reached, a new command need not wake the loop
        # that calls `should_wait`.
        self.wanted = 0
        self._wake = wake
        self._loop = asyncio.get_running_loop()
        # The most callers seen at once.
        self._callers = 0
        self._since = 0.0
        # The size of the batch at the last look.
        self._size = 0
        self._due = False
        self._timer: asyncio.TimerHandle | None = None

    def seen(self, callers: int) -> None:
        """Takes the number of callers that were waiting at one moment."""
        if callers > self._callers:
            self._callers = callers

    def should_wait(self, unsent: int, waiting: int, waiting_bytes: int) -> bool:
        """Whether to hold the unsent commands back. waiting: all callers, those of written commands too."""
        self.seen(waiting)
        wanted = min(int(self._callers * _SHARE), max(_MANY, self._callers // 2))
        if self._callers < _CALLERS_MIN or unsent >= wanted or waiting_bytes >= _ENOUGH_BYTES:
            self.end()
            return False
        now = self._loop.time()
        if self._timer is None:
            self._since = now
        elif not self._due:
            return True
        elif unsent <= self._size or now - self._since >= _LONGEST_SECONDS:
            # The others did not come back: expect only these from now on.
            self._callers = waiting
            self.end()
            return False
        self.wanted = wanted
        self._size = unsent
        self._due = False
        self._timer = self._loop.call_at(now + _PAUSE_SECONDS, self._look)
        return True

    def end(self) -> None:
        """Ends the wait."""
        self.wanted = 0
        self._due = False
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _look(self) -> None:
        self.wanted = 0
        self._due = True
        self._wake()
