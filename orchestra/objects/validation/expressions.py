"""Refuses the expressions of a policy or of webhooks that do not compile."""

from collections.abc import Sequence
from typing import Any

from orchestra.objects.expressions.compiling import Expression, TooMuch, compile_all
from orchestra.objects.validation.violations import Findings


def report_problems(found: Findings, obj: Any) -> None:
    """Checks a ValidatingAdmissionPolicy, or a configuration of webhooks."""
    is_policy = not hasattr(obj, "webhooks")
    try:
        programs = compile_all(obj)
    except TooMuch as error:
        found.forbidden("spec" if is_policy else "webhooks", f"{error}: split it up")
        return
    for index, each in programs.items():
        path = "spec" if is_policy else f"webhooks[{index}]"
        _report(found, each.conditions, f"{path}.matchConditions", "expression")
        _report(found, each.variables, f"{path}.variables", "expression")
        _report(found, each.validations, f"{path}.validations", "expression")
        _report(found, each.messages, f"{path}.validations", "messageExpression")
        _report(found, each.annotations, f"{path}.auditAnnotations", "valueExpression")


def _report(found: Findings, expressions: Sequence[Expression], path: str, field: str) -> None:
    for index, each in enumerate(expressions):
        if each.problem:
            found.invalid(f"{path}[{index}].{field}", each.text, each.problem)
