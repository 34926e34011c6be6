"""Cooperative time slicing, so that no event loop iteration grows with the size of the cluster.

Bulk work is work that grows with the cluster, such as a controller's loop over all pods. It calls
`yield_if_due` between small steps. All tasks of an event loop share a time budget for each iteration. Once
the budget is spent, `yield_if_due` waits for a later iteration. There are three separate budgets:

- one for bulk work in general;
- one for informer caches and the scheduler, because all other work depends on them;
- one for long responses to API calls, so that they do not queue behind controllers.

A busy controller can write objects faster than the informer caches can process the resulting watch events.
The caches would then fall further and further behind. So general bulk work almost stops while they are
behind.
"""

import asyncio
import time
from collections import deque
from collections.abc import AsyncIterator, Iterable
from typing import Final, NamedTuple, TypeVar
from weakref import WeakKeyDictionary

from orchestra.base.steps import Steps

T = TypeVar("T")

# Each budget's time in one iteration. It is this short because the three budgets add up, and because a step
# that writes to the cluster's database causes about as much work again when the response arrives.
SLICE_SECONDS: Final = 0.003
# Until `use_timed_budgets` is called, each budget allows this many steps per iteration instead. Tests that
# simulate a cluster never call it, so that their order of execution does not depend on the clock.
SLICE_STEPS: Final = 64
# The most waiting tasks that are woken in one iteration. A task that finds the budget spent keeps its place
# in line, but waking it was wasted. So the number adapts to how many tasks have fitted into the budget.
_WAKE_MAX: Final = 32
# The caches count as behind once their budget has run out in this many consecutive iterations.
BEHIND_ITERATIONS: Final = 20


class _Budget:
    """One budget: how much of it the current iteration has used, and the tasks that wait for a later one.

    `caches` is given only to the general budget, and is the budget of the informer caches. While those are
    behind, the general budget allows only one step per iteration.
    """

    def __init__(self, caches: "_Budget | None" = None) -> None:
        self._caches = caches
        # The number of consecutive iterations in which the budget has run out.
        self.exhausted_iterations = 0
        # Whether the budget is SLICE_SECONDS, and not SLICE_STEPS.
        self.is_timed = False
        self.waiting: deque[asyncio.Future[None]] = deque()
        # Tasks that were woken in this iteration but found the budget spent. `_renew` puts them back at the
        # front of `waiting`.
        self.woken_too_late: list[asyncio.Future[None]] = []
        # How many waiting tasks `_renew` has last woken.
        self._woken = 0
        # How many it may wake next.
        self._wake_limit = _WAKE_MAX
        # The steps that were requested in this iteration.
        self._steps = 0
        # The `time.monotonic()` at which this iteration's timed budget is spent.
        self._deadline = 0.0
        # Whether a call of `_renew` is scheduled.
        self._is_renewal_due = False

    def take_step(self) -> bool:
        """Counts a step, and returns whether the budget allows it. The first step is always allowed."""
        self._steps += 1
        if self._steps == 1:
            self._deadline = time.monotonic() + SLICE_SECONDS if self.is_timed else 0.0
            self.renew_soon()
            return True
        if self._caches is not None and self._caches.exhausted_iterations >= BEHIND_ITERATIONS:
            return False
        return time.monotonic() < self._deadline if self.is_timed else self._steps <= SLICE_STEPS

    def renew_soon(self) -> None:
        """Schedules the reset of the budget for the next iteration."""
        if not self._is_renewal_due:
            self._is_renewal_due = True
            asyncio.get_running_loop().call_soon(self._renew)

    def _renew(self) -> None:
        self._steps = 0
        self._is_renewal_due = False
        if self.woken_too_late:
            # Flow control may delay a woken request, so these may include tasks of earlier iterations.
            fitted = max(self._woken - len(self.woken_too_late), 0)
            self._wake_limit = fitted + 1
        else:
            self._wake_limit = min(2 * self._wake_limit, _WAKE_MAX)
        self.waiting.extendleft(reversed(self.woken_too_late))
        self.woken_too_late.clear()
        self.exhausted_iterations = self.exhausted_iterations + 1 if self.waiting else 0
        self._woken = min(self._wake_limit, len(self.waiting))
        for _ in range(self._woken):
            waiter = self.waiting.popleft()
            if not waiter.done():
                waiter.set_result(None)
        if self.exhausted_iterations:
            self.renew_soon()


class _Budgets(NamedTuple):
    general: _Budget
    caches: _Budget
    responses: _Budget


_budgets_by_loop: Final[WeakKeyDictionary[asyncio.AbstractEventLoop, _Budgets]] = WeakKeyDictionary()


def _current_budgets() -> _Budgets:
    loop = asyncio.get_running_loop()
    if (budgets := _budgets_by_loop.get(loop)) is None:
        caches = _Budget()
        budgets = _budgets_by_loop[loop] = _Budgets(_Budget(caches), caches, _Budget())
    return budgets


def use_timed_budgets() -> None:
    """Makes this event loop's budgets count time instead of steps."""
    for budget in _current_budgets():
        budget.is_timed = True


async def yield_if_due(*, for_cache: bool = False, for_response: bool = False) -> None:
    """Returns when the caller may take a small step: at once, unless this iteration's budget is spent.

    `for_cache` and `for_response` select the budget of the caches, or that of long responses to API calls.
    """
    budgets = _current_budgets()
    if for_response:
        budget = budgets.responses
    elif for_cache:
        budget = budgets.caches
    else:
        budget = budgets.general
    queue: deque[asyncio.Future[None]] | list[asyncio.Future[None]] = budget.waiting
    while not budget.take_step():
        waiter = asyncio.get_running_loop().create_future()
        queue.append(waiter)
        await waiter
        # If the budget is spent again, this task goes back to the front of the line.
        queue = budget.woken_too_late


def is_bulk_work_waiting() -> bool:
    """Whether the general budget, which controllers use, ran out in the last iteration."""
    return _current_budgets().general.exhausted_iterations > 0


async def iterate_time_sliced(items: Iterable[T]) -> AsyncIterator[T]:
    """Yields the items, and calls `yield_if_due` before each. Pass a copy of a collection that may change."""
    for item in items:
        await yield_if_due()
        yield item


async def run_time_sliced(steps: Steps[T]) -> T:
    """Runs the generator `steps` to its end, with `yield_if_due` at each yield. Returns its return value."""
    while True:
        try:
            next(steps)
        except StopIteration as end:
            result: T = end.value
            return result
        await yield_if_due()
