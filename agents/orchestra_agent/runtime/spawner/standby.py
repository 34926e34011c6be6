"""Prepares the next container's start while starts are frequent, and frees memory once they have stopped."""

from __future__ import annotations

import time

from orchestra_agent.runtime.spawner.code_pages import release_code_pages
from orchestra_agent.runtime.spawner.forker import Forker

# After the last start. Most of the spawner's code is only for starts.
_IDLE_S = 10.0
# From the end of the preforked process until code pages are released: reaping it uses some of them.
_REAP_S = 0.1


class Standby:
    """Decides when the spawner prepares for the next start, and when it frees memory instead."""

    def __init__(self) -> None:
        # Whether there is something to prepare.
        self.is_due = False
        # When memory is freed, by the monotonic clock; 0 once it is.
        self._idle_at = time.monotonic() + _IDLE_S

    def started(self) -> None:
        """A process was started."""
        self._idle_at = time.monotonic() + _IDLE_S

    def expect_start(self) -> None:
        """More containers are likely to follow."""
        self._idle_at = time.monotonic() + _IDLE_S
        self.is_due = True

    def prepare(self, forker: Forker) -> None:
        """Does in advance what the next container needs."""
        self.is_due = False
        forker.prepare_next()

    def timeouts(self) -> list[float]:
        """Seconds until `free_when_idle` has something to do."""
        return [self._idle_at - time.monotonic()] if self._idle_at else []

    def free_when_idle(self, forker: Forker) -> None:
        """After 10 s without a start: ends the preforked process, then releases code pages."""
        if not self._idle_at or self._idle_at > time.monotonic():
            return
        if forker.preforked.exist:
            forker.preforked.end()
            self._idle_at = time.monotonic() + _REAP_S
        else:
            self._idle_at = 0.0
            release_code_pages()
