"""Keeps the agent's memory small, and protects the agent from the OOM killer."""

import asyncio
import contextlib
import ctypes
import gc

from orchestra.aio.memory import collect_all, release_memory, share_one_heap
from orchestra_agent.runtime.spawner.linux.code_pages import release_code_pages

_OOM_SCORE = "-999"
_M_TRIM_THRESHOLD = -1
_M_MMAP_THRESHOLD = -3
# Buffers of logs and streams stay below these, so that malloc reuses them without the kernel.
_MMAP_BYTES = 1 << 20
_TRIM_BYTES = 4 << 20
# How long after activity memory is released: soon at first, then less often, as it takes some time.
_WAIT_S = 10.0
_WAIT_MAX_S = 600.0


def limit_arenas() -> None:
    """Makes glibc use one malloc arena for all threads, and reuse large buffers."""
    share_one_heap()
    libc = ctypes.CDLL(None)
    if hasattr(libc, "mallopt"):
        libc.mallopt(_M_TRIM_THRESHOLD, _TRIM_BYTES)
        libc.mallopt(_M_MMAP_THRESHOLD, _MMAP_BYTES)


def lower_oom_score() -> None:
    """Makes this process the last that the OOM killer chooses. Has no effect without privileges."""
    with contextlib.suppress(OSError), open("/proc/self/oom_score_adj", "w") as score:
        score.write(_OOM_SCORE)


class MemoryTrimmer:
    """Releases memory some time after activity. An idle agent does nothing."""

    def __init__(self) -> None:
        self._timer: asyncio.TimerHandle | None = None
        self._frozen = False
        self._wait_s = _WAIT_S

    def schedule(self) -> None:
        """Call on activity: memory is released a little later."""
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(self._wait_s, self._trim)

    def close(self) -> None:
        """Cancels a scheduled release."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _trim(self) -> None:
        self._timer = None
        self._wait_s = min(self._wait_s * 2, _WAIT_MAX_S)
        if self._frozen:
            gc.collect()
        else:
            # The garbage that imports left is frozen so far.
            collect_all()
            # Objects of the start live as long as the process: later collections skip them.
            gc.freeze()
            self._frozen = True
        release_memory()
        release_code_pages()
