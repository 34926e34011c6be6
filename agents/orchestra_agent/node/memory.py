"""Keeps the memory of the agent's own process small, and protects that process from the OOM killer.

"Activity" is work that allocates much memory: the agent's start, and each batch of updates.
"""

import asyncio
import contextlib
import gc
import sys

from orchestra.aio.memory import collect_all, release_memory, reuse_buffers
from orchestra_agent.runtime.spawner.linux.memory_pages import avoid_huge_pages

_OOM_SCORE = "-999"
# More than the size of the agent's I/O buffers.
_BUFFER_BYTES_MAX = 1 << 20
# The least time between activity and a trim, which returns free memory to the operating system.
_WAIT_S = 10.0
# A trim costs CPU time, so the pause between two trims doubles up to this limit.
_PAUSE_MAX_S = 600.0


def limit_arenas() -> None:
    """Makes glibc use one malloc arena for all threads, and reuse large buffers."""
    reuse_buffers(_BUFFER_BYTES_MAX)


def lower_oom_score() -> None:
    """Makes this process the last that the OOM killer chooses. Has no effect without privileges."""
    with contextlib.suppress(OSError), open("/proc/self/oom_score_adj", "w") as score:
        score.write(_OOM_SCORE)


class MemoryTrimmer:
    """Returns free memory to the operating system some time after activity. An idle agent runs no timer."""

    def __init__(self) -> None:
        self._timer: asyncio.TimerHandle | None = None
        self._has_trimmed_before = False
        # The least time between the last trim and the next one, and the event loop's time of the last one.
        self._pause_s = 0.0
        self._trimmed_at = 0.0
        # The number of loaded modules at the last trim.
        self._module_count = 0

    def schedule(self) -> None:
        """Schedules a trim, unless one is scheduled already. Call it after any activity."""
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(_WAIT_S, self._trim_if_due)

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _trim_if_due(self) -> None:
        self._timer = None
        now = asyncio.get_running_loop().time()
        if len(sys.modules) != self._module_count:
            # The agent has started a feature, such as the mesh. That leaves as much behind as its own start.
            self._pause_s = _WAIT_S
        elif now - self._trimmed_at >= self._pause_s:
            self._pause_s = min(self._pause_s * 2, _PAUSE_MAX_S)
        else:
            self.schedule()
            return
        self._trimmed_at = now
        self._module_count = len(sys.modules)
        self._trim()

    def _trim(self) -> None:
        if self._has_trimmed_before:
            gc.collect()
        else:
            # The start-up code has called `gc.freeze()` after the imports, which hides their garbage from
            # `gc.collect()`. This collects frozen objects too.
            collect_all()
            # The objects that remain from start-up live as long as the process, so later collections skip
            # them.
            gc.freeze()
            self._has_trimmed_before = True
        avoid_huge_pages()
        release_memory()
