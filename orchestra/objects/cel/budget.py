"""Limits the time and memory that the evaluation of CEL expressions can take.

There are two measures. "Cost" is counted exactly as Kubernetes counts it. Some operations have little or no
cost although they take time or memory, such as comparing two large objects. Those are also counted as "work",
which is Orchestra's own measure and has its own limit.
"""

from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from orchestra.objects.cel.patterns import Pattern

# Kubernetes' limit for one evaluation of one expression.
CALL_COST_MAX: Final = 1_000_000
# Kubernetes' limit for all expressions of one object or one admission policy together.
REQUEST_COST_MAX: Final = 10_000_000
# This much cost takes about ten milliseconds. To avoid blocking the event loop, callers first evaluate with a
# budget of this size. If it runs out, they evaluate again in a thread with the full budget.
QUICK_COST: Final = 30_000

# One unit of work is visiting one value, or creating this many characters of a string.
CHARACTERS_PER_WORK: Final = 8
# The limit on work is the limit on cost times this factor.
WORK_PER_COST: Final = 2


class CostBudget:
    """The cost and work that several evaluations may spend in total.

    `Program.evaluate` sets `cost_left` to -1 when either runs out, so callers need to check only that field.
    """

    __slots__ = ("cost_left", "patterns", "work_left")

    def __init__(self, cost: int = REQUEST_COST_MAX) -> None:
        self.cost_left = cost
        self.work_left = cost * WORK_PER_COST
        # A cache of compiled regular expressions, by their text, so that the budget pays only once for
        # compiling each.
        self.patterns: dict[str, Pattern] = {}


class EvalLimitReached(Exception):
    """Aborts an evaluation that has no cost or work left. It never gets past `Program.evaluate`.

    It is not an EvalError, because `||` and `&&` ignore those if the other operand decides the result.
    """


class EvalRun:
    """The state of one evaluation: the values of its variables, and the cost and work it may still spend."""

    __slots__ = ("cost_left", "patterns", "slots", "work_left")

    def __init__(self, slots: list[Any], cost: int, work: int, patterns: "dict[str, Pattern]") -> None:
        # The values of the variables, at the indexes that the planner has assigned.
        self.slots = slots
        self.cost_left = cost
        self.work_left = work
        # Shared with the CostBudget.
        self.patterns = patterns

    def charge_cost(self, cost: int) -> None:
        """Spends cost. Raises: EvalLimitReached."""
        self.cost_left -= cost
        if self.cost_left < 0:
            raise EvalLimitReached

    def charge_work(self, units: int) -> None:
        """Spends work. Call it before doing the work. Raises: EvalLimitReached."""
        self.work_left -= units
        if self.work_left < 0:
            raise EvalLimitReached

    def charge_string(self, characters: int) -> None:
        """Spends the work of creating a string. Call it before creating it. Raises: EvalLimitReached."""
        self.charge_work(characters // CHARACTERS_PER_WORK)
