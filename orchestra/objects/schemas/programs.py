"""Compiles the rules of a node (x-kubernetes-validations), once."""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from orchestra.objects import cel
from orchestra.objects.cel import patterns
from orchestra.objects.codec.problems import Path
from orchestra.objects.schemas.field_paths import follow
from orchestra.objects.schemas.nodes import Node, Rule
from orchestra.objects.schemas.work_limit import Effort

_STEPS_PER_EXPRESSION: Final = 100
_STEPS_PER_CHARACTER: Final = 5


class Compiled(NamedTuple):
    """A rule with its programs. In the place of a program is a text if the expression cannot be used."""

    rule: Rule
    program: cel.Program | str
    message: cel.Program | str | None
    # Where a fault is reported, below the node.
    steps: Path

    @property
    def uses_old_self(self) -> bool:
        """Whether it is a transition rule."""
        return not isinstance(self.program, str) and "oldSelf" in self.program.variables


def self_type(node: Node, is_root: bool) -> cel.SchemaType | None:
    """The type of `self` in a node's rules; None if CEL cannot see its values."""
    return cel.type_of_schema({"node": node}, resource_root=is_root, resolve=_described)


def compiled_rules(node: Node, is_root: bool, effort: Effort) -> tuple[Compiled, ...]:
    """The rules of a node; none if it has no self_type(). is_root: the node is that of a whole object."""
    known: dict[bool, tuple[Compiled, ...]] = node.programs or {}
    if is_root not in known:
        of_type = self_type(node, is_root)
        effort.spend(_steps(node))
        rules = tuple(_compile(node, rule, of_type, effort) for rule in node.rules) if of_type else ()
        node.programs = known = {**known, is_root: rules}
    return known[is_root]


def steps_to_compile(root: Node) -> int:
    """The steps that the rules of a schema still need, so that too many are refused before the first."""
    seen = {root}
    pending = [root]
    for node in pending:
        below = {
            each for each in (*node.properties.values(), node.values, node.items) if each and each.has_rules
        }
        pending += below - seen
        seen |= below
    return sum(_steps(node) for node in pending if not node.programs)


def _steps(node: Node) -> int:
    texts = (text for rule in node.rules for text in (rule.rule, rule.message_expression) if text)
    return sum(_STEPS_PER_EXPRESSION + _STEPS_PER_CHARACTER * len(text) for text in texts)


def _compile(node: Node, rule: Rule, of_type: cel.Type, effort: Effort) -> Compiled:
    old_type = cel.optional_of(of_type) if rule.optional_old_self else of_type
    environment = cel.Environment({"self": of_type, "oldSelf": old_type})

    def program(expression: str, wanted: cel.Type, failed: str, mistyped: str) -> cel.Program | str:
        try:
            with patterns.charged_to(effort.compile):
                result = environment.compile(expression)
        except cel.CompileError as error:
            return f"{failed}: {error}"
        return result if result.result_type == wanted else mistyped

    check = program(rule.rule, cel.BOOL, "compilation failed", "cel expression must evaluate to a bool")
    message = None
    if rule.message_expression and not isinstance(check, str):
        failed = "messageExpression compilation failed"
        message = program(
            rule.message_expression, cel.STRING, failed, "messageExpression must evaluate to a string"
        )
    try:
        steps, _ = follow(node, rule.field_path)
    except ValueError:
        # The check of the definition reports it.
        steps = ()
    return Compiled(rule, check, message, steps)


def _described(schema: Mapping[str, Any]) -> Mapping[str, Any]:
    """One level of a node as the JSON that CEL's types read. The levels below stay nodes."""
    node: Node | None = schema.get("node")
    if node is None:
        return schema
    texts = [one for one in node.limits.enum if isinstance(one, str)]
    return {
        **vars(node.limits),
        # Each estimate looks for the longest value.
        "enum": texts and [max(texts, key=lambda text: len(text.encode(errors="replace")))],
        "type": node.type,
        "nullable": node.nullable,
        "default": node.default,
        "required": node.required,
        "properties": {name: {"node": child} for name, child in node.properties.items()},
        "items": node.items and {"node": node.items},
        "additionalProperties": {"node": node.values} if node.values else node.additional,
        "x-kubernetes-int-or-string": node.int_or_string,
        "x-kubernetes-embedded-resource": node.embedded,
        "x-kubernetes-preserve-unknown-fields": node.preserves,
        "x-kubernetes-list-type": node.list_type,
        "x-kubernetes-list-map-keys": node.list_keys,
    }
