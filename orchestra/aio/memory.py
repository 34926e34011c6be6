"""Gives the memory that a burst of work has freed back to the system. glibc's allocator would keep it."""

import asyncio
from typing import Final
from weakref import WeakSet

_WAIT_SECONDS: Final = 3.0

_waiting: WeakSet[asyncio.AbstractEventLoop] = WeakSet()


def release_memory() -> None:
    """Returns the allocator's free pages to the system. It does nothing with another C library than glibc."""
    import ctypes

    libc = ctypes.CDLL(None)
    if hasattr(libc, "malloc_trim"):
        libc.malloc_trim(0)


def release_memory_soon() -> None:
    """Releases memory in a few seconds, once for all calls until then."""
    loop = asyncio.get_running_loop()

    def release() -> None:
        _waiting.discard(loop)
        release_memory()

    if loop not in _waiting:
        _waiting.add(loop)
        loop.call_later(_WAIT_SECONDS, release)
