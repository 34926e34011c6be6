"""The entry point of CEL: an Environment compiles an expression to a Program, which can then be evaluated.

One evaluation may cost CALL_COST_MAX, and do WORK_PER_COST times as much work; beyond that it raises
CostLimitExceeded. A `CostBudget` also limits the total of several evaluations, and raises OutOfBudget.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from orchestra.objects.cel.budget import CALL_COST_MAX, WORK_PER_COST, CostBudget, EvalLimitReached, EvalRun
from orchestra.objects.cel.errors import (
    CompileError,
    CostLimitExceeded,
    EvalError,
    OutOfBudget,
    compile_error_at,
)
from orchestra.objects.cel.extensions import Extension
from orchestra.objects.cel.types import OPTIONAL_NAME, CelType
from orchestra.objects.cel.values import ABSENT, NONE, Optional


@dataclass(frozen=True, slots=True)
class Program:
    """A compiled expression. It never changes, so that threads may share it."""

    # The static type of the result. Compare it with ==. An expression of type DYN can return any value.
    result_type: CelType
    # The worst-case cost of an evaluation. For `self`, the value that a CRD's validation rule checks, the
    # estimate uses the limits in its schema, such as maxItems.
    estimated_cost: int
    # The declared variables that the expression uses, in the order of their slots in an EvalRun.
    variables: Mapping[str, CelType]
    # The number of additional slots, for the local variables of macros such as `all` and `map`.
    _local_slot_count: int
    _function: Callable[[EvalRun], Any]

    def evaluate(self, values: Mapping[str, Any], budget: CostBudget | None = None) -> Any:
        """Returns the value of the expression. Booleans, strings, numbers and null are Python's own types.

        `values` has plain JSON for each of `variables`. It is interpreted by the variable's type, and not
        changed. For a variable of CEL's optional type, pass `Optional(json)`, or NONE for `optional.none()`.
        The cost is deducted from `budget`, even if the evaluation fails.

        Raises: EvalError, or its subclasses CostLimitExceeded and OutOfBudget.
        """
        budget = budget or CostBudget()
        cost_limit = min(CALL_COST_MAX, budget.cost_left)
        work_limit = min(CALL_COST_MAX * WORK_PER_COST, budget.work_left)
        slots = [
            _read_variable(of_type, values.get(name, ABSENT)) for name, of_type in self.variables.items()
        ]
        run = EvalRun(slots + [None] * self._local_slot_count, cost_limit, work_limit, budget.patterns)
        try:
            return self._function(run)
        except EvalLimitReached:
            raise CostLimitExceeded from None
        except OverflowError:
            raise EvalError("a number of the object is too large for a double") from None
        except RecursionError:
            raise EvalError("the values or variables are nested too deeply") from None
        finally:
            # Deduct what the run has spent. The operation that exceeds a limit is not carried out, but can
            # make `run.cost_left` or `run.work_left` very negative. So count at most 1 beyond the limit.
            budget.cost_left -= cost_limit - max(run.cost_left, -1)
            budget.work_left -= work_limit - max(run.work_left, -1)
            if budget.cost_left < 0 or budget.work_left < 0:
                # Also if only the work has run out, so that callers need to check only `cost_left`.
                budget.cost_left = -1
                raise OutOfBudget from None


def _read_variable(of_type: CelType, value: Any) -> Any:
    """Converts a variable's JSON to a CEL value. ABSENT is a missing variable, and NONE an empty optional."""
    if value is ABSENT or value is NONE:
        return value
    if of_type.name == OPTIONAL_NAME:
        return Optional(of_type.params[0].read(value.value))
    return of_type.read(value)


class Environment:
    """The variables that expressions may use, with their types. Creating an Environment is cheap.

    A variable's name may have dots: `authorizer.requestResource`.

    The type of `sized_variable` has the size limits for the estimate of an expression's cost. `has_bind`
    enables the macro `cel.bind`, which Kubernetes offers only to the selectors of devices.
    """

    def __init__(
        self,
        variables: Mapping[str, CelType],
        *,
        sized_variable: str = "self",
        has_bind: bool = False,
        extensions: Extension = Extension.NONE,
    ) -> None:
        self.variables = variables
        self._sized_variable = sized_variable
        self._has_bind = has_bind
        self._extensions = extensions

    def compile(self, expression: str) -> Program:
        """Parses and type-checks an expression, which typically takes 0.7 ms. Raises: CompileError."""
        from orchestra.objects.cel.compiler import checker, estimator, literals, parser, planner

        try:
            tree = parser.parse(expression, has_bind=self._has_bind)
            issues = checker.check(tree, self.variables, self._extensions)
            if issues := issues or list(literals.literal_issues(tree)):
                raise compile_error_at(expression, issues)
            cost = estimator.estimate(tree, self.variables.get(self._sized_variable))
            plan = planner.plan(tree, self.variables)
        except RecursionError:
            raise CompileError("expression is too complex: it or its schema is nested too deeply") from None
        return Program(tree.type, cost, plan.variables, plan.local_slot_count, plan.run)
