"""Lets the scheduler interrupt a decision that first has to fill a cache for thousands of nodes or pods."""

import math
from collections.abc import Iterator
from contextlib import contextmanager


class Paused(Exception):
    """Raised when a decision has used up its effort. It goes on where it was when it is asked for again."""


class Effort:
    """Counts the work of filling caches, in units of about a microsecond. Only `limited` ever pauses it."""

    def __init__(self) -> None:
        self._left = math.inf

    def spend(self, units: int) -> None:
        """Counts work whose result is stored already. Raises: Paused."""
        self._left -= units
        if self._left < 0:
            raise Paused

    @contextmanager
    def limited(self, units: float) -> Iterator[None]:
        """Pauses the decision in the block once it has spent this much."""
        before, self._left = self._left, units
        try:
            yield
        finally:
            self._left = before
