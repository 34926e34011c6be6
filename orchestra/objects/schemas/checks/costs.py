"""Checks that the rules of a schema compile, and that their estimated cost is within Kubernetes' limits."""

from typing import Final

from orchestra.objects import cel
from orchestra.objects.schemas.field_paths import follow
from orchestra.objects.schemas.nodes import Node
from orchestra.objects.schemas.paths import property_path
from orchestra.objects.schemas.programs import Compiled, compiled_rules, self_type, steps_to_compile
from orchestra.objects.schemas.work_limit import Effort
from orchestra.objects.validation.field_checks import with_paths
from orchestra.objects.validation.violations import FieldErrors

RULE_COST_MAX: Final = 10_000_000
SCHEMA_COST_MAX: Final = 100_000_000
_NAMED_MAX: Final = 4
_ADVICE: Final = (
    "try simplifying the rule, or adding maxItems, maxProperties, and maxLength "
    "where arrays, maps, and strings are declared"
)


def check_rules(errors: FieldErrors, root: Node, path: str, effort: Effort) -> None:
    """Checks all rules of a structural schema."""
    effort.expect(steps_to_compile(root))
    check = _Check(errors, root, effort)
    check.visit(root, path, 1, "")
    total = sum(cost for cost, _ in check.costs)
    if total > SCHEMA_COST_MAX:
        whole = "for entire OpenAPIv3 schema"
        for cost, at in sorted(check.costs, key=lambda one: -one[0])[:_NAMED_MAX]:
            if cost >= SCHEMA_COST_MAX // 100:
                errors.forbidden(at, f"contributed to estimated rule cost total exceeding cost limit {whole}")
        what = f"x-kubernetes-validations estimated rule cost total {whole}"
        errors.forbidden(path, _exceeds(what, total, SCHEMA_COST_MAX))


def _exceeds(what: str, cost: int, limit: int) -> str:
    factor = "more than 100" if cost > 100 * limit else f"{cost / limit:.{6 if cost < 1.5 * limit else 1}f}"
    return f"{what} exceeds budget by factor of {factor}x ({_ADVICE})"


class _Check:
    """One walk over a schema."""

    def __init__(self, errors: FieldErrors, root: Node, effort: Effort) -> None:
        self._errors = errors
        self._root = root
        self._effort = effort
        # Of each expression, with its path.
        self.costs: list[tuple[int, str]] = []

    def visit(self, node: Node | None, path: str, count: int | None, unkeyed: str) -> None:
        """Checks the rules of a node and below it.

        count: the most values of this node in one object; None if a list or a map around it has no bound.
        unkeyed: the path of the outermost list around it whose items have no old values.
        """
        if node is None or not node.has_rules:
            return
        is_map = node.additional is not None
        size = node.limits.maxItems if node.type == "array" else node.limits.maxProperties if is_map else 1
        below = None if count is None or size is None else count * max(size, 0)
        self.visit(node.values, f"{path}.additionalProperties", below, unkeyed)
        for name, child in node.properties.items():
            self.visit(child, property_path(path, name), below, unkeyed)
        self.visit(node.items, f"{path}.items", below, unkeyed or ("" if node.list_type == "map" else path))
        if node.rules:
            self._rules(node, f"{path}.x-kubernetes-validations", count, unkeyed)

    def _rules(self, node: Node, path: str, count: int | None, unkeyed: str) -> None:
        is_root = node is self._root
        of_type = self_type(node, is_root)
        if of_type is None:
            self._errors.forbidden(
                path, "rules need a schema that states the type of the value, and of its items"
            )
            return
        if count is None:
            # Each value takes a comma too.
            count = cel.REQUEST_BYTES_MAX // (of_type.min_json_size + 1)
        for at, compiled in with_paths(path, compiled_rules(node, is_root, self._effort)):
            self._field_path(node, compiled.rule.field_path, f"{at}.fieldPath")
            self._program(compiled.program, compiled.rule.rule, at, "rule", count)
            if compiled.message is not None:
                self._program(compiled.message, compiled.rule.message_expression, at, "messageExpression", 1)
            self._old_self(compiled, at, unkeyed)

    def _field_path(self, node: Node, text: str, path: str) -> None:
        try:
            follow(node, text)
        except ValueError as problem:
            self._errors.invalid(path, text, f"must be a valid path: {problem}")

    def _program(self, program: cel.Program | str, text: str, path: str, field: str, count: int) -> None:
        at = f"{path}.{field}"
        if isinstance(program, str):
            self._errors.invalid(at, text, program)
            return
        cost = program.estimated_cost * count
        self.costs.append((cost, at))
        if cost > RULE_COST_MAX:
            self._errors.forbidden(at, _exceeds(f"estimated {field} cost", cost, RULE_COST_MAX))

    def _old_self(self, compiled: Compiled, path: str, unkeyed: str) -> None:
        rule = compiled.rule
        if compiled.uses_old_self and unkeyed:
            detail = f"oldSelf cannot be used on the uncorrelatable portion of the schema within {unkeyed}"
            self._errors.invalid(f"{path}.rule", rule.rule, detail)
        elif rule.optional_old_self is not None and not (
            compiled.uses_old_self or isinstance(compiled.program, str)
        ):
            detail = "may not be set if oldSelf is not used in rule"
            self._errors.invalid(f"{path}.optionalOldSelf", rule.optional_old_self, detail)
