"""Gives the memory that a burst of work has freed back to the system. glibc's allocator would keep it."""

import asyncio
import gc
from typing import Final
from weakref import WeakKeyDictionary

_WAIT_SECONDS: Final = 3.0
_M_ARENA_MAX: Final = -8

# The loops with a release to come, and whether that one collects garbage first.
_waiting: WeakKeyDictionary[asyncio.AbstractEventLoop, bool] = WeakKeyDictionary()


def share_one_heap() -> None:
    """Makes later threads allocate from the main heap. glibc keeps up to 64 MB of each other one for good."""
    import ctypes

    libc = ctypes.CDLL(None)
    if hasattr(libc, "malloc_trim"):
        libc.mallopt(_M_ARENA_MAX, 1)


def release_memory() -> None:
    """Returns the allocator's free pages to the system. It does nothing with another C library than glibc."""
    import ctypes

    libc = ctypes.CDLL(None)
    if hasattr(libc, "malloc_trim"):
        libc.malloc_trim(0)


def release_memory_soon(*, collect: bool = False) -> None:
    """Releases memory in a few seconds, once for all calls until then.

    collect: frees old reference cycles first. That pauses the process, so a master rarely does it.
    """
    loop = asyncio.get_running_loop()

    def release() -> None:
        # An error's traceback is a young cycle, which holds the data of its request.
        gc.collect(2 if _waiting.pop(loop) else 1)
        release_memory()

    if loop not in _waiting:
        loop.call_later(_WAIT_SECONDS, release)
    _waiting[loop] = collect or _waiting.get(loop, False)
