"""Keeps the memory of the agent's own process small, and protects that process from the OOM killer.

The agent is the daemon on each node, like the kubelet. "Activity" is work that allocates much memory: the
agent's start, and each batch of changed objects that it receives from the control plane.
"""

import asyncio
import contextlib
import ctypes
import gc

from orchestra.aio.memory import collect_all, release_memory, use_one_malloc_arena
from orchestra_agent.runtime.spawner.linux.code_pages import release_code_pages

_OOM_SCORE = "-999"
# Parameters of mallopt(3).
_M_TRIM_THRESHOLD = -1
_M_MMAP_THRESHOLD = -3
# malloc uses mmap only for blocks of at least _MMAP_BYTES, and shrinks the heap only when _TRIM_BYTES at its
# top are free. Both exceed the size of the agent's I/O buffers, so malloc keeps a freed buffer for reuse.
_MMAP_BYTES = 1 << 20
_TRIM_BYTES = 4 << 20
# The delay between activity and a trim, which returns free memory to the operating system. It doubles after
# each trim, because a trim costs CPU time.
_WAIT_S = 10.0
_WAIT_MAX_S = 600.0


def limit_arenas() -> None:
    """Makes glibc use one malloc arena for all threads, and reuse large buffers."""
    use_one_malloc_arena()
    libc = ctypes.CDLL(None)
    if hasattr(libc, "mallopt"):
        libc.mallopt(_M_TRIM_THRESHOLD, _TRIM_BYTES)
        libc.mallopt(_M_MMAP_THRESHOLD, _MMAP_BYTES)


def lower_oom_score() -> None:
    """Makes this process the last that the OOM killer chooses. Has no effect without privileges."""
    with contextlib.suppress(OSError), open("/proc/self/oom_score_adj", "w") as score:
        score.write(_OOM_SCORE)


class MemoryTrimmer:
    """Returns free memory to the operating system some time after activity. An idle agent runs no timer."""

    def __init__(self) -> None:
        self._timer: asyncio.TimerHandle | None = None
        self._has_trimmed_before = False
        self._wait_s = _WAIT_S

    def schedule(self) -> None:
        """Schedules a trim, unless one is scheduled already. Call it after any activity."""
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(self._wait_s, self._trim)

    def close(self) -> None:
        """Cancels a scheduled trim."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _trim(self) -> None:
        self._timer = None
        self._wait_s = min(self._wait_s * 2, _WAIT_MAX_S)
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
        # Calls glibc's malloc_trim, which returns the allocator's free pages to the system.
        release_memory()
        # Unmaps the unmodified pages of mapped files, such as program code, until they are used again.
        release_code_pages()
