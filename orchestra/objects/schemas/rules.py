"""Evaluates the CEL validation rules (`x-kubernetes-validations`) of a schema on a custom object.

`CustomSchema.validate` calls it after the other checks of the schema. A `node` is the compiled schema of a
value, and its `map_values` is the schema in `additionalProperties`. A `link` is the value's path, as a pair
of the parent's link and the last key or index; the root's link is None. `old` is the value before the update
(or ABSENT). A "fault" is an error that is not formatted yet. It consists of a link, Kubernetes' cause type
(such as INVALID), the value to show (here the name of the schema's type), and a message.

CEL has two limits on cost. CostLimitExceeded means that one expression has cost too much, and OutOfBudget
that all expressions together have.

Failures are "ratcheted" as in Kubernetes: if a value has not changed in an update, a failed rule is only a
warning, unless the rule uses `oldSelf`. The messages are Kubernetes'.
"""

from typing import Any, Final, TypeAlias

from orchestra.objects import cel
from orchestra.objects.codec.problems import INVALID, REQUIRED, MapKey
from orchestra.objects.schemas.correlation import ABSENT, ChangeDetector, old_field, old_items
from orchestra.objects.schemas.faults import DUPLICATE, FAULTS_MAX, FORBIDDEN, SchemaFault
from orchestra.objects.schemas.nodes import SchemaNode, ValidationRule
from orchestra.objects.schemas.paths import PathLink
from orchestra.objects.schemas.programs import CompiledValidationRule, compiled_rules
from orchestra.objects.schemas.work_limit import ValidationBudget

_MESSAGE_BYTES_MAX: Final = 5 * 1024
_NO_FURTHER: Final = "no further validation rules will be run"
# What each rule is charged to the `ValidationBudget`, which counts steps of about a microsecond.
_STEPS_PER_RULE: Final = 4

# The (node, new value, old value) that is compared to decide whether a failed rule is ratcheted. It is that
# of the rule's own value or, if that has no old value, of the nearest ancestor below the root that has one.
# It is None if there is no such value, as for a rule on the root. Then a failure is never ratcheted.
_Correlated: TypeAlias = tuple[SchemaNode, Any, Any] | None


class _StopEvaluation(Exception):
    """Ends the evaluation of all remaining rules."""


class RuleRunner:
    """Evaluates all rules on one value, which must already match the types in its schema."""

    __slots__ = ("_budget", "_comparison", "faults", "ratcheted")

    def __init__(self, budget: ValidationBudget, comparison: ChangeDetector) -> None:
        self.faults: list[SchemaFault] = []
        # The faults of values that have not changed, which are only warnings.
        self.ratcheted: list[SchemaFault] = []
        self._budget = budget
        self._comparison = comparison

    def run(self, node: SchemaNode, value: Any, link: PathLink, old: Any = ABSENT) -> None:
        """Evaluates the rules of a node and its descendants, up to the cost limit or FAULTS_MAX."""
        try:
            self._walk(node, value, link, old, None)
        except _StopEvaluation:
            return

    def _walk(self, node: SchemaNode, value: Any, link: PathLink, old: Any, correlated: _Correlated) -> None:
        # `python_types` is empty if the schema does not declare a type.
        if value is None or not node.python_types:
            return
        if old is not ABSENT and link is not None:
            correlated = node, value, old
        if node.rules:
            # Charge each rule, because one that is constant, or is skipped for lack of `oldSelf`, takes time
            # but has no CEL cost.
            self._budget.spend(_STEPS_PER_RULE * len(node.rules))
            is_root = link is None
            for compiled in compiled_rules(node, is_root, self._budget):
                self._evaluate(compiled, node, value, link, old, correlated)
        if type(value) is dict:
            properties = node.properties
            map_values = node.map_values
            for key, item in value.items():
                child = properties.get(key, map_values)
                if child is not None and child.has_rules:
                    # A MapKey is printed as `labels[app]`, and a plain string as `labels.app`.
                    child_link = (link, key if properties else MapKey(key))
                    self._walk(child, item, child_link, old_field(old, key), correlated)
        elif type(value) is list and node.items is not None and node.items.has_rules:
            # Only the items of a list with `x-kubernetes-list-type: map` have old values.
            for index, old_item in enumerate(old_items(node, value, old)):
                self._walk(node.items, value[index], (link, index), old_item, correlated)

    def _evaluate(
        self,
        compiled: CompiledValidationRule,
        node: SchemaNode,
        value: Any,
        link: PathLink,
        old: Any,
        correlated: _Correlated,
    ) -> None:
        rule = compiled.rule
        program = compiled.program
        # For a rule that does not compile, `program` is the error message.
        if isinstance(program, str):
            self._add(SchemaFault(link, INVALID, node.type, f"rule compile error: {program}"))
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
            if program.evaluate(values, self._budget.cel_budget) is True:
                return
        except cel.EvalError as error:
            self._report_eval_error(error, rule, node, link)
            return
        # As in Kubernetes, a messageExpression gets oldSelf if any rule of the node uses it.
        if has_old and any(each.uses_old_self for each in compiled_rules(node, link is None, self._budget)):
            values.setdefault("oldSelf", old)
        # The failure is reported at the rule's `fieldPath`, which is relative to this value.
        for step in compiled.field_path_steps:
            link = (link, step)
        reason = rule.reason if rule.reason in (DUPLICATE, FORBIDDEN, REQUIRED) else INVALID
        message = self._message(compiled, values, node, link)
        fault = SchemaFault(link, reason, node.type, "" if reason == DUPLICATE else message)
        if compiled.uses_old_self or correlated is None or not self._comparison.is_unchanged(*correlated):
            self._add(fault)
        elif len(self.ratcheted) < FAULTS_MAX:
            self.ratcheted.append(fault)

    def _report_eval_error(
        self, error: cel.EvalError, rule: ValidationRule, node: SchemaNode, link: PathLink
    ) -> None:
        """Reports a rule whose evaluation ended with an error."""
        name = (rule.message or rule.rule).strip()
        if isinstance(error, cel.OutOfBudget):
            self._report_and_stop(node, link, str(error))
        if isinstance(error, cel.CostLimitExceeded):
            self._report_and_stop(
                node, link, f"'{error}': {_NO_FURTHER} due to call cost exceeds limit for rule: {name}"
            )
        detail = f"{error} evaluating rule: {name}"
        if str(error).startswith("no such overload"):
            mismatch = "call arguments did not match a supported operator, function or macro signature"
            detail = f"'{error}': {mismatch} for rule: {name}"
        self._add(SchemaFault(link, INVALID, node.type, detail))

    def _message(
        self, compiled: CompiledValidationRule, values: dict[str, Any], node: SchemaNode, link: PathLink
    ) -> str:
        """Returns the result of the messageExpression if it is one short line, else the rule's message."""
        rule = compiled.rule
        text = ""
        try:
            if isinstance(compiled.message, cel.Program):
                result = compiled.message.evaluate(values, self._budget.cel_budget)
                # An expression of type string can still return null, or any value that passed through dyn().
                text = result.strip() if isinstance(result, str) else ""
        except cel.OutOfBudget:
            why = "messageExpression evaluation failed due to running out of cost budget"
            self._report_and_stop(node, link, f"{why}, {_NO_FURTHER}")
        except cel.CostLimitExceeded:
            why = "due to call cost exceeds limit for messageExpression"
            self._report_and_stop(node, link, f'{_NO_FURTHER} {why}: "{rule.message_expression}"')
        except cel.EvalError:
            text = ""
        if text and "\n" not in text and len(text.encode(errors="replace")) <= _MESSAGE_BYTES_MAX:
            return text
        return rule.message.strip() or f"failed rule: {rule.rule.strip()}"

    def _add(self, fault: SchemaFault) -> None:
        self.faults.append(fault)
        if len(self.faults) >= FAULTS_MAX:
            raise _StopEvaluation

    def _report_and_stop(self, node: SchemaNode, link: PathLink, detail: str) -> None:
        """Reports an exceeded cost limit and stops.

        A validation is first tried on the event loop, with a small budget. There `raise_if_inline` raises
        instead, so that the validation is repeated in a thread with the full budget.
        """
        self._budget.raise_if_inline()
        self._add(SchemaFault(link, INVALID, node.type, detail))
        raise _StopEvaluation
