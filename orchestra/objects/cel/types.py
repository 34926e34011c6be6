"""The static types of CEL, with which callers declare variables and the type checker annotates
expressions.
"""

from collections.abc import Mapping
from typing import Any, Final

# The run-time type name of values, by `CelType.kind`, where the two differ.
_VALUE_KINDS: Final = {
    "duration": "google.protobuf.Duration",
    "timestamp": "google.protobuf.Timestamp",
    "null": "null_type",
}


class CelType:
    """A static CEL type. It is printed as in cel-go's messages: `list(string)`.

    kind: a primitive's name, or one of list, map, object, opaque (a library's type without fields), type (the
        type of a type), dyn (any value), null, error, and parameter (a type variable).
    name: distinguishes objects, opaque types and type variables. It defaults to the kind.
    params: the type arguments, such as the item type of a list.
    fields: the types of an object's fields.
    """

    __slots__ = ("_fields", "depth", "is_generic", "kind", "name", "params", "size")

    def __init__(
        self,
        kind: str,
        name: str = "",
        params: tuple["CelType", ...] = (),
        fields: Mapping[str, "CelType"] | None = None,
    ) -> None:
        self.kind = kind
        self.name = name or kind
        self.params = params
        self._fields = fields
        # The number of types that this one consists of, including itself: 3 for `map(string, int)`. The type
        # checker rejects an expression for which it gets too large.
        self.size = 1
        # The levels of its type arguments: 2 for `list(list(int))`.
        self.depth = 0
        # Whether it is or contains a type variable.
        self.is_generic = kind == "parameter"
        for param in params:
            self.size += param.size
            self.depth = max(self.depth, param.depth + 1)
            self.is_generic |= param.is_generic

    @property
    def value_kind(self) -> str:
        """The name that `values.kind_of` returns for values of this type."""
        return _VALUE_KINDS.get(self.kind, self.name)

    def field(self, name: str) -> "CelType | None":
        """Returns the type of an object's field, or None. `name` is spelled as in expressions."""
        return self._fields.get(name) if self._fields else None

    def read(self, value: Any) -> Any:
        """Converts a JSON value of this type to the value that expressions see.

        Here it is returned unchanged. `SchemaType` converts it, and may raise EvalError.
        """
        return value

    def __eq__(self, other: object) -> bool:
        return self is other or (
            isinstance(other, CelType)
            and (self.kind, self.name, self.params) == (other.kind, other.name, other.params)
        )

    def __hash__(self) -> int:
        return hash(self.name)

    def __repr__(self) -> str:
        return f"{self.name}({', '.join(map(repr, self.params))})" if self.params else self.name


BOOL: Final = CelType("bool")
BYTES: Final = CelType("bytes")
DOUBLE: Final = CelType("double")
DURATION: Final = CelType("duration")
DYN: Final = CelType("dyn")
INT: Final = CelType("int")
NULL: Final = CelType("null")
STRING: Final = CelType("string")
TIMESTAMP: Final = CelType("timestamp")
UINT: Final = CelType("uint")
# The type of a subexpression with a reported error. It matches every type, to avoid follow-up errors.
ERROR: Final = CelType("error", "!error!")

# The `name` of all types that `optional_of` returns.
OPTIONAL_NAME: Final = "optional_type"


def list_of(item: CelType) -> CelType:
    return CelType("list", params=(item,))


def map_of(key: CelType, value: CelType) -> CelType:
    return CelType("map", params=(key, value))


def optional_of(value: CelType) -> CelType:
    """Returns the type of an optional value.

    To evaluate an expression with a variable of this type, bind the variable to `values.Optional(json_value)`
    or, if it has no value, to `values.NONE`.
    """
    return CelType("opaque", OPTIONAL_NAME, (value,))


class _OpenObjectType(CelType):
    """An object that may have any field, of any type."""

    __slots__ = ()

    def field(self, name: str) -> CelType:
        return DYN


def object_type(name: str, fields: Mapping[str, CelType]) -> CelType:
    """Returns a type with fields.

    Its values are keyed by these field names. They are dicts, or `values.Lazy` objects, which compute each
    field at its first use.
    """
    return CelType("object", name, fields=fields)


# The results of a MutatingAdmissionPolicy's expressions are an OBJECT, or a list of JSON_PATCH.
OBJECT: Final = _OpenObjectType("object", "Object")
JSON_PATCH: Final = object_type("JSONPatch", {"op": STRING, "path": STRING, "from": STRING, "value": DYN})


def patch_type(name: str) -> CelType | None:
    """Returns the type that a mutation's initializer names: `JSONPatch`, `Object` or `Object.<path>`."""
    if name == JSON_PATCH.name:
        return JSON_PATCH
    return _OpenObjectType("object", name) if name.partition(".")[0] == OBJECT.name else None
