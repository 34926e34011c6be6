"""Compiles the CEL validation rules (`x-kubernetes-validations`) of a custom resource's schema.

Each node caches its own compiled rules. Compilation is charged to the validation's budget.
"""

from collections.abc import Mapping
from typing import Any, Final

from orchestra.objects import cel
from orchestra.objects.cel import patterns
from orchestra.objects.schemas.field_paths import resolve_field_path
from orchestra.objects.schemas.nodes import CompiledValidationRule, SchemaNode, ValidationRule
from orchestra.objects.schemas.work_limit import ValidationBudget

_STEPS_PER_EXPRESSION: Final = 100
_STEPS_PER_CHARACTER: Final = 5


def self_type(node: SchemaNode, is_root: bool) -> cel.SchemaType | None:
    """Returns the type of `self` in a node's rules, or None if the schema gives its values no CEL type."""
    # `cel` reads JSON schemas, not nodes. It calls `_expand_node` to convert each `{"node": ...}` to one.
    return cel.type_of_schema({"node": node}, resource_root=is_root, resolve=_expand_node)


def compiled_rules(
    node: SchemaNode, is_root: bool, budget: ValidationBudget
) -> tuple[CompiledValidationRule, ...]:
    """Returns the compiled rules of a node, or no rules if it has no `self_type`.

    With `is_root`, the node is the custom object's root schema, so `self` also has apiVersion, kind and
    metadata.
    """
    # A dict, so that the rules can be cached for both values of `is_root`.
    cache: dict[bool, tuple[CompiledValidationRule, ...]] = node.compiled_rules or {}
    if is_root not in cache:
        of_type = self_type(node, is_root)
        budget.spend(_steps_for_node(node))
        rules = tuple(_compile(node, rule, of_type, budget) for rule in node.rules) if of_type else ()
        node.compiled_rules = cache = {**cache, is_root: rules}
    return cache[is_root]


def steps_to_compile(root: SchemaNode) -> int:
    """Returns the cost of compiling a schema's uncompiled rules, so that too many can be refused up front."""
    seen = {root}
    pending = [root]
    for node in pending:
        children = (*node.properties.values(), node.map_values, node.items)
        below = {child for child in children if child and child.has_rules}
        pending += below - seen
        seen |= below
    return sum(_steps_for_node(node) for node in pending if not node.compiled_rules)


def _steps_for_node(node: SchemaNode) -> int:
    texts = (text for rule in node.rules for text in (rule.rule, rule.message_expression) if text)
    return sum(_STEPS_PER_EXPRESSION + _STEPS_PER_CHARACTER * len(text) for text in texts)


def _compile(
    node: SchemaNode, rule: ValidationRule, of_type: cel.CelType, budget: ValidationBudget
) -> CompiledValidationRule:
    old_type = cel.optional_of(of_type) if rule.optional_old_self else of_type
    environment = cel.Environment({"self": of_type, "oldSelf": old_type})

    def program(
        expression: str, result_type: cel.CelType, error_prefix: str, type_error: str
    ) -> cel.Program | str:
        try:
            # The literal regular expressions in the expression are compiled too, and charged to the budget.
            with patterns.charged_to(budget.spend_on_pattern):
                result = environment.compile(expression)
        except cel.CompileError as error:
            return f"{error_prefix}: {error}"
        return result if result.result_type == result_type else type_error

    check = program(rule.rule, cel.BOOL, "compilation failed", "cel expression must evaluate to a bool")
    message = None
    if rule.message_expression and not isinstance(check, str):
        error_prefix = "messageExpression compilation failed"
        message = program(
            rule.message_expression, cel.STRING, error_prefix, "messageExpression must evaluate to a string"
        )
    try:
        field_path, _field_schema = resolve_field_path(node, rule.field_path)
    except ValueError:
        # `checks/costs.py` reports an invalid fieldPath when the definition is written.
        field_path = ()
    return CompiledValidationRule(rule, check, message, field_path)


def _expand_node(schema: Mapping[str, Any]) -> Mapping[str, Any]:
    """Expands the placeholder `{"node": node}` to the JSON schema that `cel.type_of_schema` reads.

    It expands one level: the children become placeholders again.
    """
    node: SchemaNode | None = schema.get("node")
    if node is None:
        return schema
    texts = [value for value in node.constraints.enum if isinstance(value, str)]
    return {
        **vars(node.constraints),
        # CEL's cost estimate uses `enum` only for an upper bound on the length of a string. Passing just the
        # longest value gives the same bound, and is faster for a long enum.
        "enum": [max(texts, key=lambda text: len(text.encode(errors="replace")))] if texts else [],
        "type": node.type,
        "nullable": node.nullable,
        "default": node.default,
        "required": node.required,
        "properties": {name: {"node": child} for name, child in node.properties.items()},
        "items": node.items and {"node": node.items},
        "additionalProperties": {"node": node.map_values} if node.map_values else node.allows_additional,
        "x-kubernetes-int-or-string": node.int_or_string,
        "x-kubernetes-embedded-resource": node.is_embedded_resource,
        "x-kubernetes-preserve-unknown-fields": node.preserves_unknown,
        "x-kubernetes-list-type": node.list_type,
        "x-kubernetes-list-map-keys": node.list_keys,
    }
