"""How the modules of this package declare CEL functions.

Each module has a tuple `OVERLOADS`, built with `function` and `method`. Their arguments are the CEL name, the
parameter types, the result type, the Python implementation, and optionally a function that computes the cost.

An implementation's first argument, `run`, is the state of the evaluation.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from orchestra.objects.cel.budget import EvalLimitReached, EvalRun
from orchestra.objects.cel.types import CelType

# An implementation. It takes the EvalRun and the CEL arguments, and may raise EvalError. Before a step that
# is slow or allocates much, it must call `run.charge_work(units)`, which raises if the work budget runs out.
Function = Callable[..., Any]
# Takes the CEL arguments, and returns the cost of the call.
Cost = Callable[..., int]

# The type variables for generic signatures, such as `list(A)`.
A: Final = CelType("parameter", "A")
B: Final = CelType("parameter", "B")


@dataclass(frozen=True, slots=True, eq=False)
class Overload:
    """One signature of a function. A method's receiver is its first parameter."""

    name: str
    is_method: bool
    params: tuple[CelType, ...]
    result: CelType
    function: Function
    # None means that a call costs 1.
    cost: Cost | None

    def accepts(self, type_names: Sequence[str]) -> bool:
        """Whether it accepts arguments whose run-time types have these names, such as "int" or "list".

        The elements of lists and maps are not considered: the implementation must check those.
        """
        pairs = zip(self.params, type_names, strict=True)
        # A type variable, like `dyn`, accepts every value.
        return all(param.kind in ("parameter", "dyn") or param.value_kind == name for param, name in pairs)

    def with_cost(self) -> Function:
        """Returns the implementation, wrapped to charge its cost beyond the 1 that every call is charged."""
        function = self.function
        cost = self.cost
        if cost is None:
            return function

        def charged(run: EvalRun, *values: Any) -> Any:
            run.cost_left -= cost(*values) - 1
            if run.cost_left < 0:
                raise EvalLimitReached
            return function(run, *values)

        return charged


def function(
    name: str, params: Sequence[CelType], result: CelType, implementation: Function, cost: Cost | None = None
) -> Overload:
    """Declares `name(a, b)`, or an operator."""
    return Overload(name, False, tuple(params), result, implementation, cost)


def method(
    name: str, params: Sequence[CelType], result: CelType, implementation: Function, cost: Cost | None = None
) -> Overload:
    """Declares `a.name(b)`."""
    return Overload(name, True, tuple(params), result, implementation, cost)
