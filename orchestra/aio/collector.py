"""Runs Python's cycle collector in pauses whose length does not depend on the size of the heap.

A master needs short pauses, or it misses Raft heartbeats. A collection stops all threads while it visits the
objects of its generations. So the generations are kept small: surviving objects are frozen with
`gc.freeze()`, and no later collection visits them.

Reference counting still frees a frozen object, but not a cycle of frozen objects. To bound that leak, one
full pass over the heap runs when the heap stays 50% larger than expected from the number of network
connections, asyncio tasks and keys in the master's key-value store. For a large heap, the limit is three
times the expected size, because its full pass takes seconds and costs a Raft leader its leadership. A process
whose old objects form no garbage cycles never needs a full pass.
"""

import asyncio
import gc
import os
import sys
import time
from collections.abc import Callable
from typing import Final, Self

from orchestra.aio.memory import collect_all, release_memory_soon
from orchestra.base.log import get_logger

log = get_logger("collector")

# Python's threshold for collecting young objects. It counts new objects minus freed ones, and so misses new
# objects that replace old ones. Therefore a timer also collects, every _INTERVAL_SECONDS.
_YOUNG_OBJECTS_MAX: Final = 5000
_INTERVAL_SECONDS: Final = 0.25
# The timer skips its collection until the process has used this much CPU time since the previous one.
_MIN_CPU_SECONDS: Final = 0.01
# The timer's interval after it has skipped a collection, which means that the process is idle.
_IDLE_INTERVAL_SECONDS: Final = 1.0
# An idle process returns its free memory to the system, if it has used this much CPU time since it last did.
_RELEASE_CPU_SECONDS: Final = 0.5
# The same for a busy process. A leader that serves a few operators is never idle.
_BUSY_RELEASE_CPU_SECONDS: Final = 5.0
# The oldest generation is collected, and its survivors may be frozen, when it may be larger than this.
_OLD_OBJECTS_MAX: Final = 10_000
# A threshold that is never reached.
_NEVER: Final = 2**31 - 1
# The heap is measured once in this many calls of `step`. Its size is in blocks (`sys.getallocatedblocks()`).
_MEASURE_EVERY: Final = 20
# The factor by which the heap may exceed its expected size before a full pass.
_GROWTH_FACTOR: Final = 1.5
# Even on a small heap a full pass takes 0.1 s, which is not worth it for less than about 50 MB of garbage.
_GROWTH_BLOCKS_MIN: Final = 600_000
# A large API request fills the heap for some seconds. So a full pass waits for this many consecutive
# measurements above the limit.
_HIGH_MEASUREMENTS: Final = 8
# About the most blocks that one API request needs. If the heap is this far above the limit, a request cannot
# be the cause, and the full pass starts immediately.
_REQUEST_BLOCKS: Final = 1_500_000
# A heap that is expected to have more blocks than this may grow by the larger factor.
_LARGE_HEAP_BLOCKS: Final = 2_000_000
_LARGE_GROWTH_FACTOR: Final = 3.0
# Estimates of heap growth that is no leak, in blocks. A record is an item that `count_records` counts.
_BLOCKS_PER_RECORD: Final = 12
_BLOCKS_PER_CONNECTION: Final = 400
# Tasks count too, because one connection may carry the gRPC streams of many clients.
_BLOCKS_PER_TASK: Final = 100


class CycleCollector:
    """Takes over the scheduling of the process's garbage collections during a `with` block."""

    def __init__(self) -> None:
        # Returns how many data items the process holds. A master replaces this function with one that counts
        # the current keys of its store, and the past changes that the store keeps in memory.
        self.count_records: Callable[[], int] = lambda: 0
        self.full_passes = 0
        self._loop = asyncio.get_running_loop()
        self._original_thresholds = gc.get_threshold()
        self._cpu_time_at_last_step = time.process_time()
        self._cpu_time_at_last_release = 0.0
        self._step_count = 0
        # An upper bound on the size of the oldest generation: its last count, plus all objects that have
        # moved there since. Counting it after every collection would cost more than the collections do.
        self._old_objects_bound = 0
        self._connections = self._tasks = 0
        self._high_measurements = 0
        # The heap size after the last full pass (or at the first measurement; 0 before that), and the result
        # of `_explained_blocks()` at that time.
        self._baseline_blocks = self._baseline_explained_blocks = 0

    def __enter__(self) -> Self:
        gc.freeze()
        # Python's automatic collections then cover the generations 0 and 1, but never the oldest, 2.
        gc.set_threshold(_YOUNG_OBJECTS_MAX, 0, _NEVER)
        gc.callbacks.append(self._on_collection)
        self._timer = self._loop.call_later(_INTERVAL_SECONDS, self._tick)
        return self

    def __exit__(self, *_: object) -> None:
        self._timer.cancel()
        gc.callbacks.remove(self._on_collection)
        gc.set_threshold(*self._original_thresholds)

    def _tick(self) -> None:
        cpu_time = time.process_time()
        is_idle = cpu_time - self._cpu_time_at_last_step < _MIN_CPU_SECONDS
        self._timer = self._loop.call_later(
            _IDLE_INTERVAL_SECONDS if is_idle else _INTERVAL_SECONDS, self._tick
        )
        if not is_idle:
            self.step()
            self._cpu_time_at_last_step = time.process_time()
        release_after = _RELEASE_CPU_SECONDS if is_idle else _BUSY_RELEASE_CPU_SECONDS
        if cpu_time - self._cpu_time_at_last_release >= release_after:
            self._cpu_time_at_last_release = cpu_time
            release_memory_soon()

    def step(self) -> None:
        """Collects young objects, and freezes old ones if they are many. Every few calls, checks the heap."""
        gc.collect(1)
        if self._old_objects_bound > _OLD_OBJECTS_MAX:
            gc.collect(2)
            self._freeze_if_above(_OLD_OBJECTS_MAX // 2)
        self._step_count += 1
        if self._step_count % _MEASURE_EVERY == 0:
            self._bound_leak()

    def _on_collection(self, phase: str, info: dict[str, int]) -> None:
        """A `gc` callback. It freezes the objects that a burst of work builds between two timer ticks."""
        if info["generation"] != 1:
            return
        if phase == "start":
            # This count is cheap, because the collection loads these objects into the CPU's cache anyway.
            self._old_objects_bound += _count_objects(0, 1)
            return
        self._old_objects_bound -= info["collected"]
        if self._old_objects_bound > 2 * _OLD_OBJECTS_MAX:
            self._freeze_if_above(3 * _OLD_OBJECTS_MAX // 2)

    def _freeze_if_above(self, objects_max: int) -> None:
        """Counts the oldest generation, and freezes it if it is larger than `objects_max`."""
        self._old_objects_bound = _count_objects(2)
        if self._old_objects_bound > objects_max:
            gc.freeze()
            self._old_objects_bound = 0

    def _bound_leak(self) -> None:
        """Measures the heap, and runs a full pass if the heap has stayed above its allowed size."""
        blocks = sys.getallocatedblocks()
        if self._baseline_blocks and blocks <= self._allowed_blocks():
            self._high_measurements = 0
            return
        # Every open file descriptor counts as a connection.
        self._connections = len(os.listdir("/proc/self/fd"))
        self._tasks = len(asyncio.all_tasks())
        if self._baseline_blocks:
            excess = blocks - self._allowed_blocks()
            self._high_measurements = self._high_measurements + 1 if excess > 0 else 0
            if self._high_measurements < _HIGH_MEASUREMENTS and excess < _REQUEST_BLOCKS:
                return
            self._high_measurements = 0
            began = time.monotonic()
            # The full pass, which also visits the frozen objects.
            found = collect_all()
            self.full_passes += 1
            log.info("collected old cycles", objects=found, ms=round((time.monotonic() - began) * 1000))
        self._baseline_blocks = sys.getallocatedblocks()
        self._baseline_explained_blocks = self._explained_blocks()

    def _explained_blocks(self) -> int:
        """Estimates the heap blocks that the current records, connections and tasks need."""
        client_blocks = self._connections * _BLOCKS_PER_CONNECTION + self._tasks * _BLOCKS_PER_TASK
        return self.count_records() * _BLOCKS_PER_RECORD + client_blocks

    def _allowed_blocks(self) -> float:
        expected = self._baseline_blocks + max(self._explained_blocks() - self._baseline_explained_blocks, 0)
        growth = _LARGE_GROWTH_FACTOR if expected > _LARGE_HEAP_BLOCKS else _GROWTH_FACTOR
        return max(expected * growth, expected + _GROWTH_BLOCKS_MIN)


def _count_objects(*generations: int) -> int:
    """Counts the objects of these generations, without letting another thread run meanwhile.

    `gc.get_objects` returns a list of the objects, which may include a tuple that another thread is still
    building. CPython raises SystemError if that thread resizes the tuple while the list refers to it. The
    nested `map` calls create and free the list within one bytecode instruction, so the GIL is held meanwhile.
    """
    return sum(map(len, map(gc.get_objects, generations)))
