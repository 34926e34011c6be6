"""Bounds the work of one validation."""

from typing import Final

from orchestra.objects import cel
from orchestra.objects.inline_validation import IS_INLINE, TooSlowForInline

# A step takes about a microsecond.
STEPS_MAX: Final = 2_000_000
_QUICK_STEPS: Final = 30_000


class TooManySteps(Exception):
    """A validation has exceeded its bound."""


class Effort:
    """What one validation may still spend: steps of its own, and the cost of rules in CEL."""

    __slots__ = ("_is_hurried", "_left", "budget")

    def __init__(self, steps: int = STEPS_MAX) -> None:
        self._is_hurried = IS_INLINE.get()
        self._left = _QUICK_STEPS if self._is_hurried else steps
        self.budget = cel.Budget(cel.QUICK_COST if self._is_hurried else cel.REQUEST_COST_MAX)

    def spend(self, steps: int) -> None:
        """Counts work, before it is done. Raises: TooSlowForInline, TooManySteps."""
        self._left -= steps
        if self._left < 0:
            self.ask_for_time()
            raise TooManySteps

    def expect(self, steps: int) -> None:
        """Gives up at once if so many steps are not left. Raises: TooSlowForInline, TooManySteps."""
        if steps > self._left:
            self.spend(steps)

    def compile(self, instructions: int) -> None:
        """Counts the compiling of a pattern. Raises: TooSlowForInline, TooManySteps."""
        self.spend(10 + instructions // 2)

    def ask_for_time(self) -> None:
        """Raises TooSlowForInline inside run_inline(), where no bound is final."""
        if self._is_hurried:
            raise TooSlowForInline
