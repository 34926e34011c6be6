"""Keeps long steps of work apart, so that the rest of the process runs between any two of them."""

import asyncio
import time
from collections.abc import Callable
from contextvars import ContextVar
from typing import Final, TypeVar
from weakref import WeakValueDictionary

from orchestra.aio.waiting import in_thread

T = TypeVar("T")

# Enough for Raft's heartbeats and for a few small requests.
_PAUSE_SECONDS: Final = 0.005


class Turns:
    """However many tasks have a long step to take, the loop is held up by one of them at a time."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()

    async def wait(self) -> None:
        """Returns when the caller may take one long step, which it does without another await."""
        async with self._lock:
            await asyncio.sleep(_PAUSE_SECONDS)


class Account:
    """The share of the loop that the current request has. This base class is that of work without limits."""

    __slots__ = ()

    def stand_aside(self) -> None:
        """Gives up the request's seat for good, before it waits for another server such as a webhook."""

    def charge(self, began: float) -> None:
        """Counts the time since `began`, a reading of `time.monotonic`, in which a thread worked for it."""


# Flow control sets it in the task of each request that has limits.
ACCOUNT: Final[ContextVar[Account]] = ContextVar("account", default=Account())  # noqa: B039 - it has no state

# The locks of `aside`, by loop and line, while they are in use.
_lines: Final[WeakValueDictionary[tuple[object, str], asyncio.Lock]] = WeakValueDictionary()


async def aside(work: Callable[[], T], line: str) -> T:
    """Computes in a thread what cannot be split into steps, at the expense of the current request's flow.

    The work of one `line` runs one at a time, because disks need the other threads.
    """
    async with _lines.setdefault((asyncio.get_running_loop(), line), asyncio.Lock()):
        began = time.monotonic()
        try:
            return await in_thread(work)
        finally:
            ACCOUNT.get().charge(began)
