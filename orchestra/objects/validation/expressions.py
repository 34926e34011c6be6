"""Reports the CEL expressions of an admission policy or of webhooks that do not compile.

It is a separate module because loading CEL is slow. `webhooks.validate_expressions` imports it on demand.
"""

from collections.abc import Sequence
from typing import Any

from orchestra.objects.expressions.compiling import Expression, TooMuch, compile_all
from orchestra.objects.validation.violations import Findings


def report_problems(found: Findings, obj: Any) -> None:
    """Compiles the expressions of a ValidatingAdmissionPolicy or of a webhook configuration."""
    is_policy = not hasattr(obj, "webhooks")
    try:
        programs = compile_all(obj)
    except TooMuch as error:
        # The object as a whole exceeds a limit on compilation.
        found.forbidden("spec" if is_policy else "webhooks", f"{error}: split it up")
        return
    # A policy has one set of compiled expressions, and a webhook configuration has one for each webhook.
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
