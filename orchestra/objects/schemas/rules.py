"""Evaluates the rules in CEL (x-kubernetes-validations) on a value."""

from typing import Any, Final, TypeAlias

from orchestra.objects import cel
from orchestra.objects.codec.problems import INVALID, REQUIRED, MapKey
from orchestra.objects.schemas.correlation import ABSENT, Comparison, old_field, old_items
from orchestra.objects.schemas.faults import DUPLICATE, FAULTS_MAX, FORBIDDEN, Fault
from orchestra.objects.schemas.nodes import Node, Rule
from orchestra.objects.schemas.paths import Link
from orchestra.objects.schemas.programs import Compiled, compiled_rules
from orchestra.objects.schemas.work_limit import Effort

_MESSAGE_BYTES_MAX: Final = 5 * 1024
_NO_FURTHER: Final = "no further validation rules will be run"
_STEPS_PER_RULE: Final = 4

# The nearest value around a rule that has an old value, as its node, itself and the old one.
_Correlated: TypeAlias = tuple[Node, Any, Any] | None


class _Stop(Exception):
    """No further rule is evaluated."""


class RuleRunner:
    """One walk over a value that has the types of its schema."""

    __slots__ = ("_comparison", "_effort", "excused", "faults")

    def __init__(self, effort: Effort, comparison: Comparison) -> None:
        self.faults: list[Fault] = []
        # The faults of values that have not changed.
        self.excused: list[Fault] = []
        self._effort = effort
        self._comparison = comparison

    def run(self, node: Node, value: Any, link: Link, old: Any = ABSENT) -> None:
        """Evaluates the rules of a node and of all below it, until a bound on cost or faults is reached."""
        try:
            self._walk(node, value, link, old, None)
        except _Stop:
            return

    def _walk(self, node: Node, value: Any, link: Link, old: Any, around: _Correlated) -> None:
        if value is None or not node.accepted:
            return
        if old is not ABSENT and link is not None:
            around = node, value, old
        if node.rules:
            # A rule that is skipped, or that is a constant, has no cost in CEL.
            self._effort.spend(_STEPS_PER_RULE * len(node.rules))
            for compiled in compiled_rules(node, link is None, self._effort):
                self._evaluate(compiled, node, value, link, old, around)
        if type(value) is dict:
            properties = node.properties
            other = node.values
            for key, item in value.items():
                child = properties.get(key, other)
                if child is not None and child.has_rules:
                    at = (link, key if properties else MapKey(key))
                    self._walk(child, item, at, old_field(old, key), around)
        elif type(value) is list and node.items is not None and node.items.has_rules:
            for index, before in enumerate(old_items(node, value, old)):
                self._walk(node.items, value[index], (link, index), before, around)

    def _evaluate(
        self, compiled: Compiled, node: Node, value: Any, link: Link, old: Any, around: _Correlated
    ) -> None:
        rule = compiled.rule
        program = compiled.program
        if isinstance(program, str):
            self._add(Fault(link, INVALID, node.type, f"rule compile error: {program}"))
            return
        values = {"self": value}
        has_old = old is not ABSENT and old is not None
        if rule.optional_old_self:
            values["oldSelf"] = cel.Optional(old) if has_old else cel.NONE
        elif "oldSelf" in program.variables:
            if not has_old:
                return
            values["oldSelf"] = old
        try:
            if program.evaluate(values, self._effort.budget) is True:
                return
        except cel.EvalError as error:
            self._failed(error, rule, node, link)
            return
        for step in compiled.steps:
            link = (link, step)
        reason = rule.reason if rule.reason in (DUPLICATE, FORBIDDEN, REQUIRED) else INVALID
        message = self._message(compiled, values, node, link)
        fault = Fault(link, reason, node.type, "" if reason == DUPLICATE else message)
        if compiled.uses_old_self or around is None or not self._comparison.unchanged(*around):
            self._add(fault)
        elif len(self.excused) < FAULTS_MAX:
            self.excused.append(fault)

    def _failed(self, error: cel.EvalError, rule: Rule, node: Node, link: Link) -> None:
        """Reports a rule that has no value."""
        name = (rule.message or rule.rule).strip()
        if isinstance(error, cel.OutOfBudget):
            self._stop(node, link, str(error))
        if isinstance(error, cel.CostLimitExceeded):
            self._stop(
                node, link, f"'{error}': {_NO_FURTHER} due to call cost exceeds limit for rule: {name}"
            )
        detail = f"{error} evaluating rule: {name}"
        if str(error).startswith("no such overload"):
            mismatch = "call arguments did not match a supported operator, function or macro signature"
            detail = f"'{error}': {mismatch} for rule: {name}"
        self._add(Fault(link, INVALID, node.type, detail))

    def _message(self, compiled: Compiled, values: dict[str, Any], node: Node, link: Link) -> str:
        """The result of the messageExpression if that is one line, else the rule's message."""
        rule = compiled.rule
        text = ""
        try:
            if isinstance(compiled.message, cel.Program):
                result = compiled.message.evaluate(values, self._effort.budget)
                # An expression of type string can still return null, or any value that passed through dyn().
                text = result.strip() if isinstance(result, str) else ""
        except cel.OutOfBudget:
            why = "messageExpression evaluation failed due to running out of cost budget"
            self._stop(node, link, f"{why}, {_NO_FURTHER}")
        except cel.CostLimitExceeded:
            why = "due to call cost exceeds limit for messageExpression"
            self._stop(node, link, f'{_NO_FURTHER} {why}: "{rule.message_expression}"')
        except cel.EvalError:
            text = ""
        if text and "\n" not in text and len(text.encode(errors="replace")) <= _MESSAGE_BYTES_MAX:
            return text
        return rule.message.strip() or f"failed rule: {rule.rule.strip()}"

    def _add(self, fault: Fault) -> None:
        self.faults.append(fault)
        if len(self.faults) >= FAULTS_MAX:
            raise _Stop

    def _stop(self, node: Node, link: Link, detail: str) -> None:
        self._effort.ask_for_time()
        self._add(Fault(link, INVALID, node.type, detail))
        raise _Stop
