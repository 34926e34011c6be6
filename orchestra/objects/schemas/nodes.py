"""Compiles the OpenAPI schema of a custom resource to a tree of compact nodes, one for each subschema.

Pruning, defaulting and validation walk this tree instead of the protobuf message. To save memory, nodes omit
the keyword `description`, and equal subtrees are one shared object, even across kinds.
"""

from collections.abc import Callable, Iterable, Mapping
from hashlib import blake2b
from sys import intern
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias
from weakref import WeakValueDictionary

from orchestra.objects.codec.json_schema import value_of
from orchestra.objects.codec.problems import Path
from orchestra.objects.schemas.values import hashable_key, normalized, weight
from orchestra.pb import apiextensions

if TYPE_CHECKING:
    from orchestra.objects.cel import Program

Props: TypeAlias = apiextensions.JSONSchemaProps
# A validation rule in Python. It yields a message for each problem of a value.
Check: TypeAlias = Callable[[Any], Iterable[str]]
# The same for a transition rule. It gets the value and the old value, and runs only if both exist.
UpdateCheck: TypeAlias = Callable[[Any, Any], Iterable[str]]

# For each OpenAPI type: the Python types of its values.
PYTHON_TYPES: Final[dict[str, tuple[type, ...]]] = {
    "array": (list,),
    "boolean": (bool,),
    "integer": (int,),
    "number": (int, float),
    "object": (dict,),
    "string": (str,),
}
_NO_PROPERTIES: Final[Mapping[str, "SchemaNode"]] = MappingProxyType({})


class ValidationRule(NamedTuple):
    """A CEL validation rule: an item of `x-kubernetes-validations`."""

    rule: str
    message: str
    message_expression: str
    reason: str
    field_path: str
    # None if the rule does not set it.
    optional_old_self: bool | None


class CompiledValidationRule(NamedTuple):
    """A rule with its compiled expressions."""

    rule: ValidationRule
    # The compiled `rule`, or the error message if it does not compile.
    program: "Program | str"
    # The same for `messageExpression`. None if the rule has none, or if `program` is an error.
    message: "Program | str | None"
    # The rule's `fieldPath` as a tuple of field names: where a failure is reported, relative to the node.
    # These steps of a path are unrelated to the steps of the budget.
    field_path_steps: Path

    @property
    def uses_old_self(self) -> bool:
        """Whether it is a transition rule, which compares a value with its old value."""
        return not isinstance(self.program, str) and "oldSelf" in self.program.variables


class Constraints:
    """The keywords that restrict a value beyond its type, with their OpenAPI names.

    The class attributes are the defaults. Most nodes have no such keyword, and share NO_CONSTRAINTS.
    """

    format = ""
    pattern = ""
    maximum: float | None = None
    minimum: float | None = None
    exclusiveMaximum = False
    exclusiveMinimum = False
    multipleOf: float | None = None
    maxLength: int | None = None
    minLength: int | None = None
    maxItems: int | None = None
    minItems: int | None = None
    maxProperties: int | None = None
    minProperties: int | None = None
    enum: tuple[Any, ...] = ()
    # The non-null values of `enum`, each converted by `hashable_key`, for fast lookup.
    enum_keys: frozenset[Any] = frozenset()
    allOf: tuple["SchemaNode", ...] = ()
    anyOf: tuple["SchemaNode", ...] = ()
    oneOf: tuple["SchemaNode", ...] = ()
    # The keyword `not`.
    negated: "SchemaNode | None" = None


NO_CONSTRAINTS: Final = Constraints()
# The constraints that have the same name in the protobuf message.
_PLAIN_CONSTRAINTS: Final = frozenset(Constraints.__dict__) & frozenset(Props.DESCRIPTOR.fields_by_name)


class SchemaNode:
    """The compiled schema of one value. Do not modify it, because many schemas may share it."""

    __slots__ = (
        "__weakref__",
        "allows_additional",
        "checks",
        "compiled_rules",
        "constraints",
        "default",
        "default_weight",
        "has_defaults",
        "has_rules",
        "int_or_string",
        "is_embedded_resource",
        "items",
        "list_keys",
        "list_type",
        "map_type",
        "map_values",
        "nullable",
        "preserves_unknown",
        "properties",
        "properties_with_defaults",
        "python_types",
        "required",
        "rules",
        "type",
        "update_checks",
    )

    def __init__(self) -> None:
        # object, array, string, integer, number, boolean, or "" for any value.
        self.type = ""
        # The Python types that its values may have. Empty if any type is allowed.
        self.python_types: tuple[type, ...] = ()
        self.nullable = False
        self.int_or_string = False
        # x-kubernetes-preserve-unknown-fields and x-kubernetes-embedded-resource.
        self.preserves_unknown = False
        self.is_embedded_resource = False
        self.properties = _NO_PROPERTIES
        self.required: tuple[str, ...] = ()
        # Whether `additionalProperties` allows unlisted properties, or None if that keyword is absent.
        self.allows_additional: bool | None = None
        # The schema in `additionalProperties`, if any. It makes the object a map.
        self.map_values: SchemaNode | None = None
        self.items: SchemaNode | None = None
        # x-kubernetes-list-type: atomic, set or map.
        self.list_type = "atomic"
        # x-kubernetes-list-map-keys: the fields that identify an item in a list of the type map.
        self.list_keys: tuple[str, ...] = ()
        # x-kubernetes-map-type: granular or atomic.
        self.map_type = "granular"
        # None if it has no default. Copy it before adding it to an object.
        self.default: Any = None
        # The size of the default: the number of JSON values in it, plus one for every 32 characters of text.
        self.default_weight = 0
        # The name and node of each property that has a default, or has a descendant with one.
        self.properties_with_defaults: tuple[tuple[str, SchemaNode], ...] = ()
        # Whether any descendant has a default. The node's own default does not count.
        self.has_defaults = False
        # Whether this node or any descendant has CEL validation rules or checks.
        self.has_rules = False
        self.constraints = NO_CONSTRAINTS
        self.rules: tuple[ValidationRule, ...] = ()
        # Only a schema that is declared in Python has these.
        self.checks: tuple[Check, ...] = ()
        self.update_checks: tuple[UpdateCheck, ...] = ()
        # `rules` as CEL programs, which are compiled at first use. The key is True if the node is the schema
        # of a whole API object, where `self` in CEL also has apiVersion, kind and metadata, and False if it
        # is the schema of an ordinary field. A shared node may be used in both ways.
        self.compiled_rules: dict[bool, tuple[CompiledValidationRule, ...]] | None = None

    def child(self, name: str) -> "SchemaNode | None":
        """Returns the schema of the property `name`, or else that in `additionalProperties`, or None."""
        return self.properties.get(name) or self.map_values


# All nodes that are in use, by the digest of their schemas.
_NODES_BY_DIGEST: Final[WeakValueDictionary[bytes, SchemaNode]] = WeakValueDictionary()


def digest(props: Props) -> bytes:
    """Returns a hash of a schema's content."""
    return blake2b(props.SerializeToString(deterministic=True), digest_size=16).digest()


def compile_node(props: Props) -> SchemaNode:
    """Returns the node of a schema. Subschemas for which a node already exists are not compiled again."""
    key = digest(props)
    node = _NODES_BY_DIGEST.get(key)
    if node is None:
        node = _NODES_BY_DIGEST[key] = _build(props)
    return node


def _build(props: Props) -> SchemaNode:
    node = SchemaNode()
    constraints = dict[str, Any]()
    for field, value in props.ListFields():
        match field.name:
            case "description":
                pass
            case "type":
                node.type = intern(value)
                node.python_types = PYTHON_TYPES.get(value, ())
            case "properties":
                node.properties = {intern(name): compile_node(value[name]) for name in sorted(value)}
            case "required":
                node.required = tuple(map(intern, dict.fromkeys(value)))
            case "items" if value.HasField("schema"):
                node.items = compile_node(value.schema)
            case "additionalProperties":
                node.map_values = compile_node(value.schema) if value.HasField("schema") else None
                # `allows` is true for `additionalProperties: true`.
                node.allows_additional = value.allows or node.map_values is not None
            case "default":
                node.default = normalized(value_of(value))
                node.default_weight = weight(node.default)
            case "nullable":
                node.nullable = value
            case "xKubernetesPreserveUnknownFields":
                node.preserves_unknown = value
            case "xKubernetesEmbeddedResource":
                node.is_embedded_resource = value
            case "xKubernetesIntOrString":
                node.int_or_string = True
                node.python_types = (int, str)
            case "xKubernetesListType":
                node.list_type = intern(value)
            case "xKubernetesListMapKeys":
                node.list_keys = tuple(value)
            case "xKubernetesMapType":
                node.map_type = intern(value)
            case "xKubernetesValidations":
                node.rules = tuple(map(_read_rule, value))
            case "enum":
                constraints["enum"] = tuple(normalized(value_of(item)) for item in value)
                constraints["enum_keys"] = frozenset(
                    hashable_key(item) for item in constraints["enum"] if item is not None
                )
            case "allOf" | "anyOf" | "oneOf":
                constraints[field.name] = tuple(map(compile_node, value))
            case "not":
                constraints["negated"] = compile_node(value)
            case name if name in _PLAIN_CONSTRAINTS:
                constraints[name] = value
    if constraints:
        node.constraints = Constraints()
        vars(node.constraints).update(constraints)
    _summarize_descendants(node)
    return node


def _read_rule(message: apiextensions.ValidationRule) -> ValidationRule:
    return ValidationRule(
        message.rule,
        message.message,
        message.messageExpression,
        message.reason,
        message.fieldPath,
        message.optionalOldSelf if message.HasField("optionalOldSelf") else None,
    )


def _summarize_descendants(node: SchemaNode) -> None:
    """Records which subtrees have rules or defaults, so that walks over an object can skip the others."""
    node.has_rules = bool(node.rules)
    for child in (*node.properties.values(), node.map_values, node.items):
        if child is not None:
            node.has_rules |= child.has_rules
            node.has_defaults |= child.has_defaults or child.default is not None
    if node.has_defaults:
        node.properties_with_defaults = tuple(
            (name, child)
            for name, child in node.properties.items()
            if child.has_defaults or child.default is not None
        )
