"""Keeps long steps of work apart, so that the rest of the process runs between any two of them."""

import asyncio
import threading
import time
from collections.abc import Callable
from contextvars import ContextVar
from typing import Final, TypeVar
from weakref import WeakValueDictionary

from orchestra.aio.memory import release_memory_soon
from orchestra.aio.waiting import in_thread
from orchestra.base.offloading import PAUSE

T = TypeVar("T")

# Enough for Raft's heartbeats and for a few small requests.
_PAUSE_SECONDS: Final = 0.005
# A thread that has computed for so long gives way for as long, which is enough for a round of Raft.
_THREAD_PAUSE_SECONDS: Final = 0.05


class LongStepPacer:
    """However many tasks have a long step to take, the loop is held up by one of them at a time."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()

    async def wait(self) -> None:
        """Returns when the caller may take one long step, which it does without another await."""
        async with self._lock:
            await asyncio.sleep(_PAUSE_SECONDS)


class FlowAccount:
    """The share of the loop that the current request has. This base class is that of work without limits."""

    __slots__ = ()

    @property
    def caller(self) -> object:
        """What the requests of one flow have in common."""
        return None

    def release_seat(self) -> None:
        """Gives up the request's seat for good, before it waits for another server such as a webhook."""

    def charge(self, began: float) -> None:
        """Counts the time since `began`, a reading of `time.monotonic`, in which a thread worked for it."""


# Flow control sets it in the task of each request that has limits.
CURRENT_FLOW_ACCOUNT: Final[ContextVar[FlowAccount]] = ContextVar("account", default=FlowAccount())  # noqa: B039 - it has no state

# The locks of `compute_in_thread`, while they are in use: one for each line, and one for each caller in it.
_lines: Final[WeakValueDictionary[tuple[object, ...], asyncio.Lock]] = WeakValueDictionary()


async def compute_in_thread(work: Callable[[], T], queue_name: str) -> T:
    """Computes in a thread what cannot be split into steps, at the expense of the current request's flow.

    The work of one `queue_name` runs one at a time, because disks need the other threads. Callers take turns,
    so a caller's backlog delays another caller by only one piece of work.
    """
    key = (asyncio.get_running_loop(), queue_name)
    account = CURRENT_FLOW_ACCOUNT.get()
    async with (
        _lines.setdefault((*key, account.caller), asyncio.Lock()),
        _lines.setdefault(key, asyncio.Lock()),
    ):
        began = time.monotonic()
        try:
            return await in_thread(_run_with_pauses, work, threading.get_ident())
        finally:
            account.charge(began)
            release_memory_soon()


def _run_with_pauses(work: Callable[[], T], loop_thread: int) -> T:
    since = time.thread_time()

    def pause() -> None:
        nonlocal since
        if time.thread_time() - since > _THREAD_PAUSE_SECONDS and threading.get_ident() != loop_thread:
            time.sleep(_THREAD_PAUSE_SECONDS)
            since = time.thread_time()

    PAUSE.set(pause)
    return work()


async def compute_in_thread_if(is_long: bool, work: Callable[[], T], queue_name: str) -> T:
    """Computes long work as `compute_in_thread` does, and other work at once."""
    return await compute_in_thread(work, queue_name) if is_long else work()
