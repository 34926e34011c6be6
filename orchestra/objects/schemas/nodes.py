"""A schema as a tree of small nodes without descriptions. Equal subtrees are one object, across all kinds."""

from collections.abc import Mapping
from hashlib import blake2b
from sys import intern
from types import MappingProxyType
from typing import Any, Final, NamedTuple, TypeAlias
from weakref import WeakValueDictionary

from orchestra.objects.codec.json_schema import value_of
from orchestra.objects.schemas.values import identity, normalized, weight
from orchestra.pb import apiextensions

Props: TypeAlias = apiextensions.JSONSchemaProps

TYPES: Final[dict[str, tuple[type, ...]]] = {
    "array": (list,),
    "boolean": (bool,),
    "integer": (int,),
    "number": (int, float),
    "object": (dict,),
    "string": (str,),
}
_NO_PROPERTIES: Final[Mapping[str, "Node"]] = MappingProxyType({})


class Rule(NamedTuple):
    """An item of x-kubernetes-validations."""

    rule: str
    message: str
    message_expression: str
    reason: str
    field_path: str
    optional_old_self: bool | None


class Limits:
    """The keywords that restrict a value beyond its type, by their names in OpenAPI. Most nodes have none."""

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
    # The identity() of each value of the enum.
    allowed: frozenset[Any] = frozenset()
    allOf: tuple["Node", ...] = ()
    anyOf: tuple["Node", ...] = ()
    oneOf: tuple["Node", ...] = ()
    negated: "Node | None" = None


NO_LIMITS: Final = Limits()
_PLAIN_LIMITS: Final = frozenset(Limits.__dict__) & frozenset(Props.DESCRIPTOR.fields_by_name)


class Node:
    """The schema of one value. Callers only read it, because many places share it."""

    __slots__ = (
        "__weakref__",
        "accepted",
        "additional",
        "default",
        "default_weight",
        "defaulted",
        "embedded",
        "has_defaults",
        "has_rules",
        "int_or_string",
        "items",
        "limits",
        "list_keys",
        "list_type",
        "map_type",
        "nullable",
        "preserves",
        "programs",
        "properties",
        "required",
        "rules",
        "type",
        "values",
    )

    def __init__(self) -> None:
        # object, array, string, integer, number, boolean, or "" for any value.
        self.type = ""
        # The Python types of its values; none stands for all.
        self.accepted: tuple[type, ...] = ()
        self.nullable = False
        self.int_or_string = False
        # x-kubernetes-preserve-unknown-fields and x-kubernetes-embedded-resource.
        self.preserves = False
        self.embedded = False
        self.properties = _NO_PROPERTIES
        self.required: tuple[str, ...] = ()
        # additionalProperties: whether they are allowed, or None if it is absent; and their schema, if any.
        self.additional: bool | None = None
        self.values: Node | None = None
        self.items: Node | None = None
        # atomic, set or map; and the fields that identify an item of a map.
        self.list_type = "atomic"
        self.list_keys: tuple[str, ...] = ()
        # granular or atomic.
        self.map_type = "granular"
        # None if it has no default. Callers copy it.
        self.default: Any = None
        self.default_weight = 0
        # The properties that have a default or have one below them.
        self.defaulted: tuple[tuple[str, Node], ...] = ()
        # Whether a node below this one has a default, and whether this one or one below it has rules.
        self.has_defaults = False
        self.has_rules = False
        self.limits = NO_LIMITS
        self.rules: tuple[Rule, ...] = ()
        # The rules, once a value has needed them.
        self.programs: Any = None

    def child(self, name: str) -> "Node | None":
        """The schema of a property or of a map's value; None if there is none."""
        return self.properties.get(name) or self.values


_SHARED: Final[WeakValueDictionary[bytes, Node]] = WeakValueDictionary()


def digest(props: Props) -> bytes:
    """A short name that only equal schemas share."""
    return blake2b(props.SerializeToString(deterministic=True), digest_size=16).digest()


def compile_node(props: Props) -> Node:
    """The node of a schema, in time that is linear in the part of it that no living node has."""
    key = digest(props)
    node = _SHARED.get(key)
    if node is None:
        node = _SHARED[key] = _build(props)
    return node


def _build(props: Props) -> Node:
    node = Node()
    limits = dict[str, Any]()
    for field, value in props.ListFields():
        match field.name:
            case "description":
                pass
            case "type":
                node.type, node.accepted = intern(value), TYPES.get(value, ())
            case "properties":
                node.properties = {intern(name): compile_node(value[name]) for name in sorted(value)}
            case "required":
                node.required = tuple(map(intern, dict.fromkeys(value)))
            case "items" if value.HasField("schema"):
                node.items = compile_node(value.schema)
            case "additionalProperties":
                node.values = compile_node(value.schema) if value.HasField("schema") else None
                node.additional = value.allows or node.values is not None
            case "default":
                node.default = normalized(value_of(value))
                node.default_weight = weight(node.default)
            case "nullable":
                node.nullable = value
            case "xKubernetesPreserveUnknownFields":
                node.preserves = value
            case "xKubernetesEmbeddedResource":
                node.embedded = value
            case "xKubernetesIntOrString":
                node.int_or_string = True
                node.accepted = (int, str)
            case "xKubernetesListType":
                node.list_type = intern(value)
            case "xKubernetesListMapKeys":
                node.list_keys = tuple(value)
            case "xKubernetesMapType":
                node.map_type = intern(value)
            case "xKubernetesValidations":
                node.rules = tuple(map(_rule, value))
            case "enum":
                limits["enum"] = tuple(normalized(value_of(one)) for one in value)
                limits["allowed"] = frozenset(identity(one) for one in limits["enum"] if one is not None)
            case "allOf" | "anyOf" | "oneOf":
                limits[field.name] = tuple(map(compile_node, value))
            case "not":
                limits["negated"] = compile_node(value)
            case name if name in _PLAIN_LIMITS:
                limits[name] = value
    if limits:
        node.limits = Limits()
        vars(node.limits).update(limits)
    _sum_up(node)
    return node


def _rule(given: apiextensions.ValidationRule) -> Rule:
    return Rule(
        given.rule,
        given.message,
        given.messageExpression,
        given.reason,
        given.fieldPath,
        given.optionalOldSelf if given.HasField("optionalOldSelf") else None,
    )


def _sum_up(node: Node) -> None:
    """Notes what the nodes below have, so that a walk can leave out the rest."""
    node.has_rules = bool(node.rules)
    for child in (*node.properties.values(), node.values, node.items):
        if child is not None:
            node.has_rules |= child.has_rules
            node.has_defaults |= child.has_defaults or child.default is not None
    if node.has_defaults:
        node.defaulted = tuple(
            (name, child)
            for name, child in node.properties.items()
            if child.has_defaults or child.default is not None
        )
