"""Lets the scheduler interrupt a decision that first has to fill a cache for thousands of nodes or pods."""

import math
from collections.abc import Iterator
from contextlib import contextmanager


class DecisionPaused(Exception):
    """Raised when a decision has used up its effort. It goes on where it was when it is asked for again."""


class WorkBudget:
    """Counts the work of filling caches, in units of about a microsecond. Only `limited` ever pauses it."""

    def __init__(self) -> None:
        self._units_left = math.inf

    def spend(self, units: int) -> None:
        """Counts work whose result is stored already. Raises: Paused."""
        self._units_left -= units
        if self._units_left < 0:
            raise DecisionPaused

    @contextmanager
    def limited(self, units: float) -> Iterator[None]:
        """Pauses the decision in the block once it has spent this much."""
        before, self._units_left = self._units_left, units
        try:
            yield
        finally:
            self._units_left = before
