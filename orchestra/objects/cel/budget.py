"""Bounds on evaluation.

Cost is counted as Kubernetes counts it. Some steps cost little or nothing there although they take time or
memory, such as comparing two large objects. They count as work, which has a bound of its own.
"""

from typing import Any, Final

# Kubernetes' limits for one expression, and for all expressions of one object or one policy.
CALL_COST_MAX: Final = 1_000_000
REQUEST_COST_MAX: Final = 10_000_000
# So much takes some ten milliseconds. An event loop evaluates with this budget first, and after OutOfBudget
# again in a thread: the full budget takes seconds.
QUICK_COST: Final = 30_000

# A unit of work is one value that is visited, or this many characters that are made.
CHARACTERS_PER_WORK: Final = 8
WORK_PER_COST: Final = 2


class Budget:
    """What several evaluations may cost together. After OutOfBudget, `left` is negative."""

    __slots__ = ("left", "patterns", "work_left")

    def __init__(self, cost: int = REQUEST_COST_MAX) -> None:
        self.left = cost
        self.work_left = cost * WORK_PER_COST
        # Some of the patterns whose compiling has been charged.
        self.patterns: dict[str, Any] = {}


class Exhausted(Exception):
    """Ends an evaluation. It is no EvalError, which `||` and `&&` may absorb."""


class Run:
    """One evaluation: the values of its variables, and what it may still spend."""

    __slots__ = ("left", "patterns", "slots", "work_left")

    def __init__(self, slots: list[Any], cost: int, work: int, patterns: dict[str, Any]) -> None:
        self.slots = slots
        self.left = cost
        self.work_left = work
        self.patterns = patterns

    def charge(self, cost: int) -> None:
        """Spends cost. Raises: Exhausted."""
        self.left -= cost
        if self.left < 0:
            raise Exhausted

    def work(self, units: int) -> None:
        """Spends work, before it is done. Raises: Exhausted."""
        self.work_left -= units
        if self.work_left < 0:
            raise Exhausted

    def allocate(self, characters: int) -> None:
        """Spends the work of a string, before it is made. Raises: Exhausted."""
        self.work(characters // CHARACTERS_PER_WORK)
