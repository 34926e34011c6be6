"""Returns memory to the operating system after a burst of work, such as a large request.

glibc's allocator would otherwise keep the freed pages, and the process's resident size would never shrink.
"""

import asyncio
import gc
import sys
from typing import Final
from weakref import WeakSet

_RELEASE_DELAY_SECONDS: Final = 3.0
# Parameters of mallopt(3).
_M_TRIM_THRESHOLD: Final = -1
_M_MMAP_THRESHOLD: Final = -3
_M_ARENA_MAX: Final = -8
# `release_memory_soon` calls `malloc_trim` only while `sys.getallocatedblocks()`, roughly the number of live
# objects, is below this. On a larger heap, the call would stall the event loop for too long.
_SMALL_HEAP_BLOCKS: Final = 1_200_000

# The event loops on which `release_memory_soon` has scheduled a release.
_loops_with_pending_release: WeakSet[asyncio.AbstractEventLoop] = WeakSet()


def use_one_malloc_arena() -> None:
    """Makes threads that start later allocate from glibc's main arena.

    Each other arena can hold up to 64 MB of free memory that glibc never returns to the system.
    """
    import ctypes

    libc = ctypes.CDLL(None)
    # Only glibc has `malloc_trim`, so its presence identifies the C library.
    if hasattr(libc, "malloc_trim"):
        libc.mallopt(_M_ARENA_MAX, 1)


def reuse_buffers(bytes_max: int) -> None:
    """Makes glibc keep a few freed buffers of up to this size, which saves faulting their pages in again."""
    import ctypes

    use_one_malloc_arena()
    libc = ctypes.CDLL(None)
    if hasattr(libc, "mallopt"):
        libc.mallopt(_M_MMAP_THRESHOLD, bytes_max)
        libc.mallopt(_M_TRIM_THRESHOLD, 4 * bytes_max)


def release_memory() -> None:
    """Returns the allocator's free pages to the system. It does nothing unless the C library is glibc."""
    import ctypes

    libc = ctypes.CDLL(None)
    if hasattr(libc, "malloc_trim"):
        libc.malloc_trim(0)


def collect_all() -> int:
    """Frees all unreachable cycles, also those frozen by `gc.freeze()`. Returns the number of objects."""
    was_frozen = gc.get_freeze_count() > 0
    gc.unfreeze()
    found = gc.collect()
    if was_frozen:
        gc.freeze()
    return found


def release_memory_soon() -> None:
    """Schedules a release of memory in a few seconds. Further calls until then share that release.

    The release runs Python's garbage collector on generations 0 and 1. It then calls `release_memory`, unless
    the heap is so large that this would block the event loop.
    """
    loop = asyncio.get_running_loop()

    def release() -> None:
        _loops_with_pending_release.discard(loop)
        # A recent exception and its traceback can form a reference cycle that holds a failed request's data.
        gc.collect(1)
        if sys.getallocatedblocks() < _SMALL_HEAP_BLOCKS:
            release_memory()

    if loop not in _loops_with_pending_release:
        _loops_with_pending_release.add(loop)
        loop.call_later(_RELEASE_DELAY_SECONDS, release)
