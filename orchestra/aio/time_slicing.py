"""Cuts bulk work into slices, so that no turn of the loop grows with the size of the cluster.

All tasks of a loop share one allowance for each turn. A task calls `yield_if_due` between two small steps,
and waits there for a later turn once the allowance is spent. Caches have a second allowance, because all
other work depends on them, and long answers to calls have a third.

A write may cost the caches more than its writer. So bulk work almost stops while they are behind: otherwise
they would fall back for as long as it lasts.
"""

import asyncio
import time
from collections import deque
from collections.abc import AsyncIterator, Iterable
from typing import Final, TypeVar
from weakref import WeakKeyDictionary

from orchestra.base.steps import Steps

T = TypeVar("T")

# There are three allowances, and a step that writes takes as long again when its answer comes.
SLICE_SECONDS: Final = 0.003
# The allowance of a loop that reads no clock, so that a simulation repeats exactly.
SLICE_STEPS: Final = 64
# How many waiting tasks wake in one turn. Those for which the allowance does not suffice stay first in line.
_WAKE_AT_ONCE: Final = 32
# Caches are behind once their allowance has run out in so many turns in a row.
BEHIND_ITERATIONS: Final = 20


class _Allowance:
    """What bulk work has used of the current turn, and the tasks that wait for a later one.

    caches: an allowance that comes first. While that one is behind, this one has a single step in a turn.
    """

    def __init__(self, caches: "_Allowance | None" = None) -> None:
        self._caches = caches
        # The turns in a row in which it has run out.
        self.exhausted_iterations = 0
        self.is_timed = False
        self.waiting: deque[asyncio.Future[None]] = deque()
        self.woken: list[asyncio.Future[None]] = []
        self._steps = 0
        self._ends = 0.0
        self._is_renewal_due = False

    def take_step(self) -> bool:
        """Counts a step if the allowance has room for it."""
        self._steps += 1
        if self._steps == 1:
            self._ends = time.monotonic() + SLICE_SECONDS if self.is_timed else 0.0
            self.renew_soon()
            return True
        if self._caches is not None and self._caches.exhausted_iterations >= BEHIND_ITERATIONS:
            return False
        return time.monotonic() < self._ends if self.is_timed else self._steps <= SLICE_STEPS

    def renew_soon(self) -> None:
        if not self._is_renewal_due:
            self._is_renewal_due = True
            asyncio.get_running_loop().call_soon(self._renew)

    def _renew(self) -> None:
        self._steps = 0
        self._is_renewal_due = False
        self.waiting.extendleft(reversed(self.woken))
        self.woken.clear()
        self.exhausted_iterations = self.exhausted_iterations + 1 if self.waiting else 0
        for _ in range(min(_WAKE_AT_ONCE, len(self.waiting))):
            waiter = self.waiting.popleft()
            if not waiter.done():
                waiter.set_result(None)
        if self.exhausted_iterations:
            self.renew_soon()


_allowances: Final[WeakKeyDictionary[asyncio.AbstractEventLoop, tuple[_Allowance, ...]]] = WeakKeyDictionary()


def _of_loop() -> tuple[_Allowance, ...]:
    loop = asyncio.get_running_loop()
    if (found := _allowances.get(loop)) is None:
        caches = _Allowance()
        found = _allowances[loop] = _Allowance(caches), caches, _Allowance()
    return found


def use_timed_budgets() -> None:
    """Measures the allowances of this loop in SLICE_SECONDS from now on. A daemon calls it at its start."""
    for allowance in _of_loop():
        allowance.is_timed = True


async def yield_if_due(*, for_cache: bool = False, for_response: bool = False) -> None:
    """Returns when the caller may take a small step, which is at once while this turn has room for it.

    Long answers to calls have an allowance of their own, so that they do not wait in line with controllers.
    """
    allowance = _of_loop()[2 if for_response else for_cache]
    line: deque[asyncio.Future[None]] | list[asyncio.Future[None]] = allowance.waiting
    while not allowance.take_step():
        waiter = asyncio.get_running_loop().create_future()
        line.append(waiter)
        await waiter
        line = allowance.woken


def is_bulk_work_waiting() -> bool:
    """Whether the last turn had too little room for the bulk work of controllers and their like."""
    return _of_loop()[0].exhausted_iterations > 0


async def iterate_time_sliced(items: Iterable[T]) -> AsyncIterator[T]:
    """Yields the items, and calls `yield_if_due` before each. Pass a copy of a collection that may change."""
    for item in items:
        await yield_if_due()
        yield item


async def run_time_sliced(steps: Steps[T]) -> T:
    """Runs a computation, calls `yield_if_due` wherever it yields, and returns its result."""
    while True:
        try:
            next(steps)
        except StopIteration as end:
            result: T = end.value
            return result
        await yield_if_due()
