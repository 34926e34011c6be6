"""Keeps a single scheduling decision from blocking the event loop.

Choosing a node is synchronous and usually quick, but it may first have to fill a cache for thousands of nodes
or pods. Such code reports its work to a WorkBudget, which raises DecisionPaused when the budget is used up.
The scheduler then yields to the event loop and retries the pod. The caches keep their partial results.
"""

import math
from collections.abc import Iterator
from contextlib import contextmanager


class DecisionPaused(Exception):
    """A scheduling decision has used up its work budget. Repeating the call continues the work."""


class WorkBudget:
    """Counts work. The budget is unlimited outside a `limited` block.

    No clock is read: callers estimate their work, and one unit stands for about a microsecond of CPU time.
    """

    def __init__(self) -> None:
        self._units_left = math.inf

    def spend(self, units: int) -> None:
        """Counts work. Call it only after storing the work's result, because it may raise DecisionPaused."""
        self._units_left -= units
        if self._units_left < 0:
            raise DecisionPaused

    @contextmanager
    def limited(self, units: float) -> Iterator[None]:
        """Makes `spend` raise DecisionPaused once the block has spent more than `units`."""
        before, self._units_left = self._units_left, units
        try:
            yield
        finally:
            self._units_left = before
