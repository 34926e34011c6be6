"""Makes the spawner prepare the next container while starts are frequent, and free memory once they stop.

To prepare is to fork a process and to create Linux namespaces in advance.
"""

from __future__ import annotations

import time

from orchestra_agent.runtime.spawner.containers.forker import Forker

# The time from the last start until memory is freed.
_IDLE_S = 10.0
# The time from a container's start until the next is prepared. A fork at once would slow down the start of
# that container's program.
_SETTLE_S = 0.01


class Standby:
    """Decides when the spawner prepares for the next start, and when it frees memory instead."""

    def __init__(self) -> None:
        # When to prepare, by the monotonic clock; 0 if there is nothing to prepare.
        self._due_at = 0.0
        # When to free memory, by the monotonic clock; 0 once that is done.
        self._idle_at = time.monotonic() + _IDLE_S

    @property
    def is_due(self) -> bool:
        """Whether it is time to call `prepare`."""
        return 0 < self._due_at <= time.monotonic()

    def note_start(self) -> None:
        """Restarts the idle timer, because a container or an `exec` command was started."""
        self._idle_at = time.monotonic() + _IDLE_S

    def expect_start(self) -> None:
        """Makes preparation due now, because a pod's first container is about to start."""
        self.note_start()
        self._due_at = time.monotonic()

    def expect_more(self) -> None:
        """Makes preparation due soon, because a container has started and more are likely to follow."""
        self.note_start()
        self._due_at = self._due_at or time.monotonic() + _SETTLE_S

    def prepare_early(self) -> None:
        """Makes a scheduled preparation due now, to use the time spent waiting for a process to exit."""
        self._due_at = min(self._due_at, time.monotonic())

    def prepare(self, forker: Forker) -> None:
        """Does in advance what the next container needs."""
        self._due_at = 0.0
        forker.prepare_next()

    def timeouts(self) -> list[float]:
        """Returns the seconds until `prepare` and `free_when_idle` have something to do."""
        return [moment - time.monotonic() for moment in (self._due_at, self._idle_at) if moment]

    def free_when_idle(self, forker: Forker) -> None:
        """After 10 s without a start: undoes what was prepared."""
        if not self._idle_at or self._idle_at > time.monotonic():
            return
        # After this long, the pods that have a sandbox but no container are not about to start.
        forker.unstarted.clear()
        forker.spare_namespaces.close()
        forker.preforked.end()
        self._idle_at = 0.0
