"""How a function of CEL is declared."""

from collections.abc import Callable, Sequence
from typing import Any, Final

from orchestra.base.records import dataclass
from orchestra.objects.cel.budget import Exhausted, Run
from orchestra.objects.cel.types import Type

# Takes the Run and the arguments. It raises EvalError, and spends work before it takes time or memory.
Function = Callable[..., Any]
# Takes the arguments, and gives the cost of the call.
Cost = Callable[..., int]

A: Final = Type("parameter", "A")
B: Final = Type("parameter", "B")


@dataclass(frozen=True, slots=True, eq=False)
class Overload:
    """One signature of a function. A method's receiver is its first parameter."""

    name: str
    is_method: bool
    params: tuple[Type, ...]
    result: Type
    function: Function
    # Without it a call costs 1.
    cost: Cost | None

    def takes(self, kinds: Sequence[str]) -> bool:
        """Whether it is for values of these kinds. The items of lists and maps are its own to check."""
        pairs = zip(self.params, kinds, strict=True)
        return all(param.kind in ("parameter", "dyn") or param.value_kind == kind for param, kind in pairs)

    def charging(self) -> Function:
        """The function, which first charges what it costs beyond the 1 of every call."""
        function = self.function
        cost = self.cost
        if cost is None:
            return function

        def charged(run: Run, *values: Any) -> Any:
            run.left -= cost(*values) - 1
            if run.left < 0:
                raise Exhausted
            return function(run, *values)

        return charged


def function(
    name: str, params: Sequence[Type], result: Type, does: Function, cost: Cost | None = None
) -> Overload:
    """Declares `name(a, b)`, or an operator."""
    return Overload(name, False, tuple(params), result, does, cost)


def method(
    name: str, params: Sequence[Type], result: Type, does: Function, cost: Cost | None = None
) -> Overload:
    """Declares `a.name(b)`."""
    return Overload(name, True, tuple(params), result, does, cost)
