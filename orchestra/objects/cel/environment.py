"""Compiles expressions, and evaluates them within a budget."""

from collections.abc import Callable, Mapping
from typing import Any

from orchestra.base.records import dataclass
from orchestra.objects.cel.budget import CALL_COST_MAX, WORK_PER_COST, Budget, Exhausted, Run
from orchestra.objects.cel.errors import CompileError, CostLimitExceeded, EvalError, OutOfBudget, located
from orchestra.objects.cel.types import OPTIONAL_NAME, Type
from orchestra.objects.cel.values import ABSENT, NONE, Optional


@dataclass(frozen=True, slots=True)
class Program:
    """A compiled expression. It never changes, so that threads may share it."""

    # Compare it with ==. An expression of the type DYN can give any value.
    result_type: Type
    # The most that an evaluation can cost, by the bounds in the schema of the variable `self`.
    estimated_cost: int
    # The declared variables that the expression names.
    variables: Mapping[str, Type]
    _slots: int
    _run: Callable[[Run], Any]

    def evaluate(self, values: Mapping[str, Any], budget: Budget | None = None) -> Any:
        """The value of the expression. Booleans, strings, numbers and null are Python's own.

        values: plain JSON for each of `variables`, which is read by the variable's type and not changed.
        budget: is charged the cost, also if the evaluation fails.
        Raises: EvalError, or its subclasses CostLimitExceeded and OutOfBudget.
        """
        budget = budget or Budget()
        cost = min(CALL_COST_MAX, budget.left)
        work = min(CALL_COST_MAX * WORK_PER_COST, budget.work_left)
        slots = [_read(of_type, values.get(name, ABSENT)) for name, of_type in self.variables.items()]
        run = Run(slots + [None] * self._slots, cost, work, budget.patterns)
        try:
            return self._run(run)
        except Exhausted:
            raise CostLimitExceeded from None
        except OverflowError:
            raise EvalError("a number of the object is too large for a double") from None
        except RecursionError:
            raise EvalError("the values or variables are nested too deeply") from None
        finally:
            # A step that was refused has not been taken, however much it would have cost.
            budget.left -= cost - max(run.left, -1)
            budget.work_left -= work - max(run.work_left, -1)
            if budget.left < 0 or budget.work_left < 0:
                budget.left = -1
                raise OutOfBudget from None


def _read(of_type: Type, value: Any) -> Any:
    if value is ABSENT or value is NONE:
        return value
    if of_type.name == OPTIONAL_NAME:
        return Optional(of_type.params[0].read(value.value))
    return of_type.read(value)


class Environment:
    """Kubernetes' functions, and variables with their types. Making one costs nothing.

    A variable's name may have dots: `authorizer.requestResource`.
    """

    def __init__(self, variables: Mapping[str, Type]) -> None:
        self.variables = variables

    def compile(self, expression: str) -> Program:
        """Parses and checks an expression, in about 0.7 ms for a usual one. Raises: CompileError."""
        from orchestra.objects.cel.compiler import checker, estimator, literals, parser, planner

        try:
            tree = parser.parse(expression)
            if issues := checker.check(tree, self.variables) or list(literals.literal_issues(tree)):
                raise located(expression, issues)
            cost = estimator.estimate(tree, self.variables.get("self"))
            plan = planner.plan(tree, self.variables)
        except RecursionError:
            raise CompileError("expression is too complex: it or its schema is nested too deeply") from None
        return Program(tree.type, cost, plan.variables, plan.locals, plan.run)
