"""Validates a container's restartPolicy and restartPolicyRules.

Source: Kubernetes' validateContainerRestartPolicy.
"""

from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core

_POLICIES = ("Always", "OnFailure", "Never")
_ACTIONS = ("Restart", "RestartAllContainers")
_OPERATORS = ("In", "NotIn")
_RULES_MAX = 20
_EXIT_CODES_MAX = 255


def validate_restart_policy(errors: FieldErrors, container: core.Container, path: str) -> None:
    errors.one_of_if_set(path, container, "restartPolicy", _POLICIES)
    rules = container.restartPolicyRules
    if rules and not container.restartPolicy:
        errors.required(
            f"{path}.restartPolicy", "must specify restartPolicy when restartPolicyRules are specified"
        )
    if len(rules) > _RULES_MAX:
        errors.too_many(f"{path}.restartPolicyRules", len(rules), _RULES_MAX)
    for index, rule in enumerate(rules[:_RULES_MAX]):
        item_path = f"{path}.restartPolicyRules[{index}]"
        errors.one_of(f"{item_path}.action", rule.action, _ACTIONS, optional=False)
        if not rule.HasField("exitCodes"):
            errors.required(f"{item_path}.exitCodes", "must be specified")
            continue
        errors.one_of(f"{item_path}.exitCodes.operator", rule.exitCodes.operator, _OPERATORS, optional=False)
        if len(rule.exitCodes.values) > _EXIT_CODES_MAX:
            errors.too_many(f"{item_path}.exitCodes.values", len(rule.exitCodes.values), _EXIT_CODES_MAX)
