"""Runs CPU-bound work that has no `await` in it, without starving the event loop.

An example is decoding or validating a very large object in the API server. `compute_in_thread` moves such
work to a thread, and charges its time to the request's flow, in the sense of Kubernetes' API Priority and
Fairness. `LongStepPacer` spaces out long steps that must stay on the event loop.

The same event loop runs Raft, whose heartbeats must not be held up.
"""

import asyncio
import threading
import time
from collections.abc import Callable
from contextvars import ContextVar
from typing import Final, TypeVar
from weakref import WeakValueDictionary

from orchestra.aio.memory import release_memory_soon
from orchestra.aio.waiting import in_thread
from orchestra.base.offloading import YIELD_HOOK

T = TypeVar("T")

# The pause before each long step on the event loop. It suffices for Raft's heartbeats and a few requests.
_PAUSE_SECONDS: Final = 0.005
# A worker thread alternates between this much CPU time and a sleep of the same length. The sleep frees the
# GIL, so that the event loop can send and receive Raft's messages.
_THREAD_PAUSE_SECONDS: Final = 0.05


class LongStepPacer:
    """Makes tasks take their long, blocking steps one at a time, with a pause before each step."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()

    async def wait(self) -> None:
        """Returns when the caller may take one long step, which must follow without another `await`."""
        async with self._lock:
            await asyncio.sleep(_PAUSE_SECONDS)


class FlowAccount:
    """Tells API Priority and Fairness (APF) when the current request waits, or uses time in a thread.

    This base class does nothing, and is used for work that APF does not limit.
    """

    __slots__ = ()

    @property
    def caller(self) -> object:
        """A key that identifies the request's flow, which `compute_in_thread` uses to serve flows in turn."""
        return None

    def release_seat(self) -> None:
        """Stops counting the request against APF's concurrency limit. Call it before a long wait."""

    def charge(self, began: float) -> None:
        """Charges the flow for a thread's work from `began`, a value of `time.monotonic()`, until now."""


# APF sets this in the task of each request that it limits.
CURRENT_FLOW_ACCOUNT: Final[ContextVar[FlowAccount]] = ContextVar("account", default=FlowAccount())  # noqa: B039 - it has no state

# The locks of `compute_in_thread`, while they are in use. Each queue has a lock with the key (event loop,
# queue name), and each flow in that queue has a lock with the key (event loop, queue name, flow).
_locks: Final[WeakValueDictionary[tuple[object, ...], asyncio.Lock]] = WeakValueDictionary()


async def compute_in_thread(work: Callable[[], T], queue_name: str) -> T:
    """Runs `work` in a thread, and charges its time to the current request's flow.

    Calls with the same `queue_name` run one at a time, so that the thread pool keeps threads free for disk
    I/O. Flows are served round-robin, so one flow's backlog delays another flow by only one call.
    """
    key = (asyncio.get_running_loop(), queue_name)
    account = CURRENT_FLOW_ACCOUNT.get()
    async with (
        # A call first waits for the earlier calls of its flow, so each flow has one call in the shared queue.
        _locks.setdefault((*key, account.caller), asyncio.Lock()),
        _locks.setdefault(key, asyncio.Lock()),
    ):
        began = time.monotonic()
        try:
            return await in_thread(_run_with_pauses, work, threading.get_ident())
        finally:
            account.charge(began)
            release_memory_soon()


def _run_with_pauses(work: Callable[[], T], loop_thread: int) -> T:
    """Runs `work`, and lets it sleep from time to time so that the event loop gets the GIL."""
    since = time.thread_time()

    def pause() -> None:
        nonlocal since
        if time.thread_time() - since > _THREAD_PAUSE_SECONDS and threading.get_ident() != loop_thread:
            time.sleep(_THREAD_PAUSE_SECONDS)
            since = time.thread_time()

    # `work` has to cooperate: between its steps it calls `base.offloading.yield_to_loop_thread`, which calls
    # the function in this context variable.
    YIELD_HOOK.set(pause)
    return work()


async def compute_in_thread_if(is_long: bool, work: Callable[[], T], queue_name: str) -> T:
    """Runs `work` with `compute_in_thread` if `is_long`, and otherwise directly on the event loop."""
    return await compute_in_thread(work, queue_name) if is_long else work()
