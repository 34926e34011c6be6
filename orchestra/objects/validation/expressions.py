"""Reports the CEL expressions of an admission policy or of webhooks that do not compile.

It is a separate module because loading CEL is slow. `webhooks.validate_expressions` imports it on demand.
"""

from collections.abc import Sequence
from typing import Any

from orchestra.objects.expressions.compiling import Expression, TooMuch, compile_all
from orchestra.objects.validation.violations import Findings


def validate_cel_expressions(found: Findings, obj: Any) -> None:
    """Compiles the expressions of a ValidatingAdmissionPolicy or of a webhook configuration."""
    is_policy = not hasattr(obj, "webhooks")
    try:
        programs = compile_all(obj)
    except TooMuch as error:
        # The object as a whole exceeds a limit on compilation.
        found.forbidden("spec" if is_policy else "webhooks", f"{error}: split it up")
        return
    # A policy has one set of compiled expressions, and a webhook configuration has one for each webhook.
    for index, compiled in programs.items():
        path = "spec" if is_policy else f"webhooks[{index}]"
        _report_compile_errors(found, compiled.conditions, f"{path}.matchConditions", "expression")
        _report_compile_errors(found, compiled.variables, f"{path}.variables", "expression")
        _report_compile_errors(found, compiled.validations, f"{path}.validations", "expression")
        _report_compile_errors(found, compiled.messages, f"{path}.validations", "messageExpression")
        _report_compile_errors(found, compiled.annotations, f"{path}.auditAnnotations", "valueExpression")


def _report_compile_errors(found: Findings, expressions: Sequence[Expression], path: str, field: str) -> None:
    for index, compiled in enumerate(expressions):
        if compiled.problem:
            found.invalid(f"{path}[{index}].{field}", compiled.text, compiled.problem)
