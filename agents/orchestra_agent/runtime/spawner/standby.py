"""Prepares the next container's start while starts are frequent, and frees memory once they have stopped."""

from __future__ import annotations

import time

from orchestra_agent.runtime.spawner.code_pages import release_code_pages
from orchestra_agent.runtime.spawner.forker import Forker

# After the last start. Most of the spawner's code is only for starts.
_IDLE_S = 10.0
# From the end of the preforked process until code pages are released: reaping it uses some of them.
_REAP_S = 0.1
# From a container's start until the next is prepared: a fork would slow down the program's first moments.
_SETTLE_S = 0.01


class Standby:
    """Decides when the spawner prepares for the next start, and when it frees memory instead."""

    def __init__(self) -> None:
        # When there is something to prepare, by the monotonic clock; 0 for never.
        self._due_at = 0.0
        # When memory is freed, by the monotonic clock; 0 once it is.
        self._idle_at = time.monotonic() + _IDLE_S

    @property
    def is_due(self) -> bool:
        """Whether there is something to prepare."""
        return 0 < self._due_at <= time.monotonic()

    def started(self) -> None:
        """A process was started."""
        self._idle_at = time.monotonic() + _IDLE_S

    def expect_start(self) -> None:
        """A pod's first container is about to start."""
        self.started()
        self._due_at = time.monotonic()

    def expect_more(self) -> None:
        """A container's program runs, and more containers are likely to follow."""
        self.started()
        self._due_at = self._due_at or time.monotonic() + _SETTLE_S

    def stop_waiting(self) -> None:
        """A running pod is killed. The spawner has nothing else to do until its processes have ended."""
        self._due_at = min(self._due_at, time.monotonic())

    def prepare(self, forker: Forker) -> None:
        """Does in advance what the next container needs."""
        self._due_at = 0.0
        forker.prepare_next()

    def timeouts(self) -> list[float]:
        """Seconds until `prepare` or `free_when_idle` has something to do."""
        return [moment - time.monotonic() for moment in (self._due_at, self._idle_at) if moment]

    def free_when_idle(self, forker: Forker) -> None:
        """After 10 s without a start: undoes what was prepared, then releases code pages."""
        if not self._idle_at or self._idle_at > time.monotonic():
            return
        forker.unstarted.clear()
        forker.spare_namespaces.close()
        if forker.preforked.exist:
            forker.preforked.end()
            self._idle_at = time.monotonic() + _REAP_S
        else:
            self._idle_at = 0.0
            release_code_pages()
