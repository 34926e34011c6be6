"""Evaluates match conditions and a policy's expressions for one request."""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from orchestra.objects.cel import REQUEST_COST_MAX, Budget, EvalError, Lazy, OutOfBudget
from orchestra.objects.expressions.compiling import Compiled, Expression

_CONDITIONS_COST_MAX: Final = 2_500_000
_MESSAGE_BYTES_MAX: Final = 5 << 10
_ANNOTATION_CHARS_MAX: Final = 10 << 10
# What an evaluation takes of a trial's budget beside its cost, which may be 0.
_EVALUATION_COST: Final = 20


class TooCostly(Exception):
    """A trial has used up its budget, which says nothing about Kubernetes' budgets."""


class Failure(NamedTuple):
    """A validation that is false, or an error. `index` is the validation's, and 0 for any other error."""

    message: str
    index_: int = 0
    reason: str = "Invalid"
    is_error: bool = True


class Verdict(NamedTuple):
    """What a policy says of a request with one parameter. The failure policy is not applied yet."""

    failures: Sequence[Failure] = ()
    # The keys and values of audit annotations, and the error of each annotation without a value.
    annotations: Sequence[tuple[str, str]] = ()
    annotation_errors: Sequence[str] = ()


class Evaluation:
    """The expressions of one policy or webhook on the values of one request.

    With `trial`, all of them share that small budget, and raise TooCostly beyond it.
    """

    def __init__(self, compiled: Compiled, values: Mapping[str, Any], trial: Budget | None = None) -> None:
        self._compiled = compiled
        self._values = dict(values)
        self._trial = trial
        self._budget = trial or Budget()

    def _begin(self, cost: int) -> None:
        self._budget = self._trial or Budget(cost)

    def _value(self, expression: Expression) -> Any:
        """Returns the expression's value, or the EvalError that says why it has none. Raises: OutOfBudget."""
        if expression.program is None:
            return EvalError(f"compilation error: {expression.problem}")
        if self._trial is not None:
            self._trial.left = max(self._trial.left - _EVALUATION_COST, -1)
        try:
            return expression.program.evaluate(self._values, self._budget)
        except OutOfBudget:
            if self._trial is not None:
                raise TooCostly from None
            raise
        except EvalError as error:
            return EvalError(f"expression '{expression.text}' resulted in error: {error}")

    def _variable(self, name: str, expression: Expression) -> Any:
        if expression.program is None:
            raise EvalError(f'composited variable "{name}" fails to compile: {expression.problem}')
        try:
            return expression.program.evaluate(self._values, self._budget)
        except EvalError as error:
            raise EvalError(f'composited variable "{name}" fails to evaluate: {error}') from None

    def match(self) -> bool | str:
        """Returns whether all conditions hold, or the text of their errors. A false one outweighs errors."""
        self._begin(_CONDITIONS_COST_MAX)
        # As in Kubernetes, conditions do not see the namespace.
        values = self._values
        errors = []
        self._values = values | {"namespaceObject": None}
        try:
            for condition in self._compiled.conditions:
                value = self._value(condition)
                if value is False:
                    return False
                if isinstance(value, EvalError):
                    errors.append(str(value))
        except OutOfBudget as error:
            return str(error)
        finally:
            self._values = values
        errors = list(dict.fromkeys(errors))
        return f"[{', '.join(errors)}]" if len(errors) > 1 else errors[0] if errors else True

    def verdict(self, spec: Any) -> Verdict:
        """Evaluates the whole policy, whose spec has the texts and reasons of its failures."""
        if (matches := self.match()) is not True:
            return Verdict([Failure(matches)] if matches else ())
        self._values["variables"] = Lazy(
            {name: partial(self._variable, name, each) for name, each in self._compiled.by_name.items()}
        )
        try:
            return Verdict(self._failures(spec.validations), *self._annotations(spec.auditAnnotations))
        except OutOfBudget as error:
            return Verdict([Failure(str(error))])
        finally:
            # The variables refer back to this object, and so would keep the request's objects alive.
            del self._values["variables"]

    def _failures(self, validations: Sequence[Any]) -> list[Failure]:
        self._begin(REQUEST_COST_MAX)
        failures = []
        for index, value in enumerate([self._value(each) for each in self._compiled.validations]):
            if isinstance(value, EvalError):
                failures.append(Failure(str(value), index))
            elif value is not True:
                failures.append(self._failure(index, validations[index]))
        return failures

    def _failure(self, index: int, validation: Any) -> Failure:
        try:
            made = self._value(self._compiled.messages[index]) if validation.messageExpression else ""
        except OutOfBudget as error:
            return Failure(f"failed messageExpression: {error}", index)
        made = made.strip() if isinstance(made, str) else ""
        if len(made.encode(errors="replace")) > _MESSAGE_BYTES_MAX or "\n" in made:
            made = ""
        message = made or validation.message.strip() or f"failed expression: {validation.expression.strip()}"
        return Failure(message, index, validation.reason or "Invalid", is_error=False)

    def _annotations(self, annotations: Sequence[Any]) -> tuple[list[tuple[str, str]], list[str]]:
        self._begin(REQUEST_COST_MAX)
        found = []
        errors = []
        for annotation, expression in zip(annotations, self._compiled.annotations, strict=True):
            value = self._value(expression)
            if isinstance(value, EvalError):
                errors.append(str(value))
            elif isinstance(value, str) and value.strip():
                found.append((annotation.key, value.strip()[:_ANNOTATION_CHARS_MAX]))
        return found, errors
