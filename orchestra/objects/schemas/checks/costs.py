"""Checks that the CEL rules of a CustomResourceDefinition compile, and are within Kubernetes' cost limits.

A rule's estimated cost is multiplied by the number of times that it can run on one object. The error messages
follow Kubernetes' wording.

The argument `budget` is unrelated to those costs. It limits the CPU time that this check itself may take.
"""

from typing import Final

from orchestra.objects import cel
from orchestra.objects.schemas.field_paths import resolve_field_path
from orchestra.objects.schemas.nodes import CompiledValidationRule, SchemaNode
from orchestra.objects.schemas.paths import property_path
from orchestra.objects.schemas.programs import compiled_rules, self_type, steps_to_compile
from orchestra.objects.schemas.work_limit import ValidationBudget
from orchestra.objects.validation.field_checks import with_paths
from orchestra.objects.validation.violations import FieldErrors

RULE_COST_MAX: Final = 10_000_000
SCHEMA_COST_MAX: Final = 100_000_000
# If the total is too high, this many of the most expensive expressions are reported.
_REPORTED_MAX: Final = 4
_ADVICE: Final = (
    "try simplifying the rule, or adding maxItems, maxProperties, and maxLength "
    "where arrays, maps, and strings are declared"
)


def check_rules(errors: FieldErrors, root: SchemaNode, path: str, budget: ValidationBudget) -> None:
    """Checks all rules of a structural schema."""
    # Fail at once if compiling all rules would exceed the budget.
    budget.require(steps_to_compile(root))
    check = _RuleChecker(errors, root, budget)
    check.visit(root, path, max_count=1, uncorrelatable_path="")
    total = sum(cost for cost, _ in check.costs)
    if total > SCHEMA_COST_MAX:
        scope = "for entire OpenAPIv3 schema"
        for cost, expression_path in sorted(check.costs, key=lambda entry: -entry[0])[:_REPORTED_MAX]:
            if cost >= SCHEMA_COST_MAX // 100:
                errors.forbidden(
                    expression_path, f"contributed to estimated rule cost total exceeding cost limit {scope}"
                )
        what = f"x-kubernetes-validations estimated rule cost total {scope}"
        errors.forbidden(path, _over_budget_message(what, total, SCHEMA_COST_MAX))


def _over_budget_message(what: str, cost: int, limit: int) -> str:
    factor = "more than 100" if cost > 100 * limit else f"{cost / limit:.{6 if cost < 1.5 * limit else 1}f}"
    return f"{what} exceeds budget by factor of {factor}x ({_ADVICE})"


class _RuleChecker:
    """Checks the rules of one schema, and collects their costs."""

    def __init__(self, errors: FieldErrors, root: SchemaNode, budget: ValidationBudget) -> None:
        self._errors = errors
        self._root = root
        self._budget = budget
        # The estimated cost and the path of each expression.
        self.costs: list[tuple[int, str]] = []

    def visit(
        self, node: SchemaNode | None, path: str, max_count: int | None, uncorrelatable_path: str
    ) -> None:
        """Checks the rules of a node and its descendants.

        `max_count` is how often the node's value can occur in one object, or None if an enclosing list or map
        has no size limit.
        `uncorrelatable_path` is the path of the outermost enclosing list whose x-kubernetes-list-type is not
        "map", or "". The items of such a list cannot be matched with their old values, so no rule within an
        item can use `oldSelf`.
        """
        # `has_rules` also covers the descendants, whereas `rules` are only the node's own.
        if node is None or not node.has_rules:
            return
        max_children: int | None = 1
        if node.type == "array":
            max_children = node.constraints.maxItems
        elif node.allows_additional is not None:
            # The schema has `additionalProperties`, so the value is a map.
            max_children = node.constraints.maxProperties
        child_count = None if max_count is None or max_children is None else max_count * max(max_children, 0)
        self.visit(node.map_values, f"{path}.additionalProperties", child_count, uncorrelatable_path)
        for name, child in node.properties.items():
            self.visit(child, property_path(path, name), child_count, uncorrelatable_path)
        own_list_path = "" if node.list_type == "map" else path
        self.visit(node.items, f"{path}.items", child_count, uncorrelatable_path or own_list_path)
        if node.rules:
            self._check_node_rules(node, f"{path}.x-kubernetes-validations", max_count, uncorrelatable_path)

    def _check_node_rules(
        self, node: SchemaNode, path: str, max_count: int | None, uncorrelatable_path: str
    ) -> None:
        is_root = node is self._root
        cel_type = self_type(node, is_root)
        if cel_type is None:
            self._errors.forbidden(
                path, "rules need a schema that states the type of the value, and of its items"
            )
            return
        if max_count is None:
            # No size limit is declared, so use the worst case: how often the shortest JSON of this type, plus
            # a comma, fits into the largest allowed request.
            max_count = cel.REQUEST_BYTES_MAX // (cel_type.min_json_size + 1)
        for rule_path, compiled in with_paths(path, compiled_rules(node, is_root, self._budget)):
            entry = compiled.rule
            self._check_field_path(node, entry.field_path, f"{rule_path}.fieldPath")
            self._check_program(compiled.program, entry.rule, rule_path, "rule", max_count)
            if compiled.message is not None:
                # As in Kubernetes, a messageExpression's cost counts once, however often its rule can run.
                self._check_program(
                    compiled.message, entry.message_expression, rule_path, "messageExpression", max_count=1
                )
            self._check_old_self(compiled, rule_path, uncorrelatable_path)

    def _check_field_path(self, node: SchemaNode, text: str, path: str) -> None:
        try:
            resolve_field_path(node, text)
        except ValueError as problem:
            self._errors.invalid(path, text, f"must be a valid path: {problem}")

    def _check_program(
        self, program: cel.Program | str, text: str, path: str, field: str, max_count: int
    ) -> None:
        """Checks one expression. `program` is the error message if the expression has failed to compile."""
        expression_path = f"{path}.{field}"
        if isinstance(program, str):
            self._errors.invalid(expression_path, text, program)
            return
        cost = program.estimated_cost * max_count
        self.costs.append((cost, expression_path))
        if cost > RULE_COST_MAX:
            self._errors.forbidden(
                expression_path, _over_budget_message(f"estimated {field} cost", cost, RULE_COST_MAX)
            )

    def _check_old_self(self, compiled: CompiledValidationRule, path: str, uncorrelatable_path: str) -> None:
        rule = compiled.rule
        if compiled.uses_old_self and uncorrelatable_path:
            detail = (
                "oldSelf cannot be used on the uncorrelatable portion of the schema "
                f"within {uncorrelatable_path}"
            )
            self._errors.invalid(f"{path}.rule", rule.rule, detail)
        elif rule.optional_old_self is not None and not (
            compiled.uses_old_self or isinstance(compiled.program, str)
        ):
            detail = "may not be set if oldSelf is not used in rule"
            self._errors.invalid(f"{path}.optionalOldSelf", rule.optional_old_self, detail)
