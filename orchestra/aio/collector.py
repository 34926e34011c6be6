"""Runs Python's cycle collector in pauses whose length does not depend on the size of the heap.

A collection stops all threads while it visits the objects of its generations. So these are kept small: what
has survived is frozen, and no later collection visits it. Reference counting still frees a frozen object, but
not a cycle of them. To bound that leak, one full pass runs when the heap has stayed larger by half than new
keys, connections and tasks explain. A large heap has to triple, because its pass takes seconds and deposes
a leader. A process whose old objects die without cycles never has one.
"""

import asyncio
import gc
import os
import sys
import time
from collections.abc import Callable
from typing import Any, Final, Self

from orchestra.aio.memory import collect_all
from orchestra.base.log import get_logger

log = get_logger("collector")

# Python's threshold counts new objects minus freed ones. It misses new objects that replace old ones, so a
# timer collects too.
_YOUNG_MAX: Final = 5000
_INTERVAL_SECONDS: Final = 0.25
# The processor time below which an interval has made too few objects for a collection.
_WORK_SECONDS: Final = 0.01
_OLD_MAX: Final = 10_000
_NEVER: Final = 2**31 - 1
# The heap is measured in blocks of Python's allocator, after this many collections by the timer.
_MEASURE_EVERY: Final = 20
_GROWTH: Final = 1.5
# Even a small heap's pass takes a tenth of a second, which less than about 50 MB of garbage is not worth.
_GROWTH_BLOCKS_MIN: Final = 600_000
# A large request fills the heap for some seconds. So the pass waits for this many measurements in a row that
# are too high, unless one is too high by more than the largest request explains.
_HIGH_MEASUREMENTS: Final = 8
_REQUEST_BLOCKS: Final = 1_500_000
_LARGE_BLOCKS: Final = 2_000_000
_LARGE_GROWTH: Final = 3.0
_BLOCKS_PER_RECORD: Final = 12
_BLOCKS_PER_CONNECTION: Final = 400
# A session that another master relays has tasks, and no connection of its own.
_BLOCKS_PER_TASK: Final = 100


class CycleCollector:
    """Takes over the process's collections during a `with` block."""

    def __init__(self) -> None:
        # Returns how many records the process holds for good reason, such as the keys of a store.
        self.count_records: Callable[[], int] = lambda: 0
        self.full_passes = 0
        self._loop = asyncio.get_running_loop()
        self._thresholds = gc.get_threshold()
        self._worked = time.process_time()
        self._collections = 0
        self._connections = self._tasks = 0
        self._high_measurements = 0
        # The heap after the last full pass, and how much of it was explained.
        self._blocks = self._explained_then = 0

    def __enter__(self) -> Self:
        gc.freeze()
        gc.set_threshold(_YOUNG_MAX, 0, _NEVER)
        gc.callbacks.append(_freeze_burst)
        self._timer = self._loop.call_later(_INTERVAL_SECONDS, self._tick)
        return self

    def __exit__(self, *_: object) -> None:
        self._timer.cancel()
        gc.callbacks.remove(_freeze_burst)
        gc.set_threshold(*self._thresholds)

    def _tick(self) -> None:
        self._timer = self._loop.call_later(_INTERVAL_SECONDS, self._tick)
        if time.process_time() - self._worked >= _WORK_SECONDS:
            self.step()
            self._worked = time.process_time()

    def step(self) -> None:
        """Collects young objects, freezes old ones if they are many, and sometimes looks for a leak."""
        gc.collect(1)
        if _count_old() > _OLD_MAX:
            gc.collect(2)
            if _count_old() > _OLD_MAX // 2:
                gc.freeze()
        self._collections += 1
        if self._collections % _MEASURE_EVERY == 0:
            self._bound_leak()

    def _bound_leak(self) -> None:
        blocks = sys.getallocatedblocks()
        if self._blocks and blocks <= self._allowed():
            self._high_measurements = 0
            return
        self._connections = len(os.listdir("/proc/self/fd"))
        self._tasks = len(asyncio.all_tasks())
        if self._blocks:
            excess = blocks - self._allowed()
            self._high_measurements = self._high_measurements + 1 if excess > 0 else 0
            if self._high_measurements < _HIGH_MEASUREMENTS and excess < _REQUEST_BLOCKS:
                return
            self._high_measurements = 0
            began = time.monotonic()
            found = collect_all()
            self.full_passes += 1
            log.info("collected old cycles", objects=found, ms=round((time.monotonic() - began) * 1000))
        self._blocks, self._explained_then = sys.getallocatedblocks(), self._explained()

    def _explained(self) -> int:
        sessions = self._connections * _BLOCKS_PER_CONNECTION + self._tasks * _BLOCKS_PER_TASK
        return self.count_records() * _BLOCKS_PER_RECORD + sessions

    def _allowed(self) -> float:
        expected = self._blocks + max(self._explained() - self._explained_then, 0)
        growth = _LARGE_GROWTH if expected > _LARGE_BLOCKS else _GROWTH
        return max(expected * growth, expected + _GROWTH_BLOCKS_MIN)


def _count_old() -> int:
    """Counts the objects of the oldest generation within one instruction, so no other thread runs meanwhile.

    The list of them refers to any tuple that a thread is still building, and that thread would then fail with
    a SystemError when it resizes the tuple.
    """
    return next(map(len, map(gc.get_objects, (2,))))


def _freeze_burst(phase: str, info: dict[str, Any]) -> None:
    """Freezes what a burst of work has built between two firings of the timer."""
    if phase == "stop" and info["generation"] == 1 and _count_old() > 2 * _OLD_MAX:
        gc.freeze()
