"""Limits the CPU time of validating a custom resource, or of checking a CustomResourceDefinition's schemas.

Time is counted in "steps" of about a microsecond. CEL rules have a separate budget, in Kubernetes' cost
units.

The API server first validates an object "inline", on the event loop, where both budgets are small. Exceeding
one there raises TooSlowForInline, and the server repeats the validation in a thread with the full budgets.
"""

from typing import Final

from orchestra.objects import cel
from orchestra.objects.inline_validation import IS_INLINE, TooSlowForInline

STEPS_MAX: Final = 2_000_000
_INLINE_STEPS_MAX: Final = 30_000


class TooManySteps(Exception):
    """A validation has exceeded its full budget of steps. The caller reports the object as invalid."""


class ValidationBudget:
    """The steps and the CEL cost that one validation may still spend."""

    __slots__ = ("_is_inline", "_steps_left", "cel_budget")

    def __init__(self, steps: int = STEPS_MAX) -> None:
        self._is_inline = IS_INLINE.get()
        self._steps_left = _INLINE_STEPS_MAX if self._is_inline else steps
        self.cel_budget = cel.CostBudget(cel.QUICK_COST if self._is_inline else cel.REQUEST_COST_MAX)

    def spend(self, steps: int) -> None:
        """Charges steps. Call it before doing the work. Raises: TooSlowForInline, TooManySteps."""
        self._steps_left -= steps
        if self._steps_left < 0:
            self.raise_if_inline()
            raise TooManySteps

    def require(self, steps: int) -> None:
        """Fails like `spend` if fewer steps are left, but otherwise charges nothing."""
        if steps > self._steps_left:
            self.spend(steps)

    def spend_on_pattern(self, instructions: int) -> None:
        """Charges for compiling a regular expression with this many RE2 instructions. Raises like `spend`."""
        self.spend(10 + instructions // 2)

    def raise_if_inline(self) -> None:
        """Raises TooSlowForInline if this validation runs on the event loop. Call it when out of budget."""
        if self._is_inline:
            raise TooSlowForInline
