"""CEL's types."""

from collections.abc import Mapping
from typing import Any, Final

_VALUE_KINDS: Final = {
    "duration": "google.protobuf.Duration",
    "timestamp": "google.protobuf.Timestamp",
    "null": "null_type",
}


class Type:
    """A type. Its text is as in cel-go's messages: `list(string)`.

    kind: a primitive's name, or list, map, object, opaque, type, dyn, null, error or parameter.
    name: tells objects, opaque types and type parameters apart.
    """

    __slots__ = ("_fields", "is_generic", "kind", "name", "params", "parts")

    def __init__(
        self,
        kind: str,
        name: str = "",
        params: tuple["Type", ...] = (),
        fields: Mapping[str, "Type"] | None = None,
    ) -> None:
        self.kind = kind
        self.name = name or kind
        self.params = params
        self._fields = fields
        # How many types its text names, and whether one of them is a type parameter.
        self.parts = 1
        self.is_generic = kind == "parameter"
        for one in params:
            self.parts += one.parts
            self.is_generic |= one.is_generic

    @property
    def value_kind(self) -> str:
        """What `values.kind_of` says of its values."""
        return _VALUE_KINDS.get(self.kind, self.name)

    def field(self, name: str) -> "Type | None":
        """The type of an object's field, by its name in expressions."""
        return self._fields.get(name) if self._fields else None

    def read(self, value: Any) -> Any:
        """What an expression sees of a JSON value of this type. Raises: EvalError."""
        return value

    def __eq__(self, other: object) -> bool:
        return self is other or (
            isinstance(other, Type)
            and (self.kind, self.name, self.params) == (other.kind, other.name, other.params)
        )

    def __hash__(self) -> int:
        return hash(self.name)

    def __repr__(self) -> str:
        return f"{self.name}({', '.join(map(repr, self.params))})" if self.params else self.name


BOOL: Final = Type("bool")
BYTES: Final = Type("bytes")
DOUBLE: Final = Type("double")
DURATION: Final = Type("duration")
DYN: Final = Type("dyn")
INT: Final = Type("int")
NULL: Final = Type("null")
STRING: Final = Type("string")
TIMESTAMP: Final = Type("timestamp")
UINT: Final = Type("uint")
# The type of a part that has a mistake already. It fits everywhere, so that one mistake gives one message.
ERROR: Final = Type("error", "!error!")

OPTIONAL_NAME: Final = "optional_type"


def list_of(item: Type) -> Type:
    """The type of lists."""
    return Type("list", params=(item,))


def map_of(key: Type, value: Type) -> Type:
    """The type of maps."""
    return Type("map", params=(key, value))


def optional_of(value: Type) -> Type:
    """The type of values that may be absent. A variable of it takes `Optional(json)` or `NONE`."""
    return Type("opaque", OPTIONAL_NAME, (value,))


def object_type(name: str, fields: Mapping[str, Type]) -> Type:
    """A type with fields. Its values are dicts or `Lazy`, and their keys are not escaped."""
    return Type("object", name, fields=fields)
