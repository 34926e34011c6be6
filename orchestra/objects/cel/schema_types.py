"""The CEL type of an OpenAPI schema, and JSON values as that type shows them.

A type looks into its schema only as far as expressions do, and a value is never copied: views read its parts
when they are asked for.

Source: https://kubernetes.io/docs/reference/using-api/cel/#type-system-integration
"""

import re
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from typing import Any, Final

from orchestra.objects.cel import string_formats
from orchestra.objects.cel.budget import Run
from orchestra.objects.cel.errors import EvalError
from orchestra.objects.cel.types import STRING, Type
from orchestra.objects.cel.values import (
    ABSENT,
    Duration,
    ListView,
    MapView,
    equal,
    equal_lists,
    equal_maps,
    kind_of,
    shown,
    utf8,
)

Json = Mapping[str, Any]

# Estimates assume that a value without a stated bound fills a request of this size.
REQUEST_BYTES_MAX: Final = 3 * 1024 * 1024

_RESERVED: Final = frozenset(
    "true false null in as break const continue else for function if import let loop package namespace "  # noqa: SIM905
    "return var void while".split()
)
_ESCAPES: Final = {"__": "__underscores__", ".": "__dot__", "-": "__dash__", "/": "__slash__"}
_UNESCAPES: Final = {escaped: plain for plain, escaped in _ESCAPES.items()}
_ESCAPABLE: Final = re.compile(r"[a-zA-Z_./-][a-zA-Z0-9_./-]*")

_TEXT: Final = {"type": "string"}
_METADATA: Final = {"type": "object", "properties": {"name": _TEXT, "generateName": _TEXT}}
_PRIMITIVES: Final = {"boolean": "bool", "integer": "int", "number": "double", "string": "string"}
_FORMATS: Final[dict[str, tuple[str, Callable[[str], Any]]]] = {
    "byte": ("bytes", string_formats.decoded_bytes),
    "duration": ("duration", lambda text: Duration(string_formats.duration_ns(text))),
    "date": ("timestamp", string_formats.date),
    "date-time": ("timestamp", string_formats.date_time),
}
# The fewest and the most bytes in JSON.
_FORMAT_SIZES: Final = {"duration": (3, 32), "date": (12, 12), "date-time": (21, 32)}
_PYTHON_TYPES: Final[dict[str, tuple[type, ...]]] = {
    "bool": (bool,),
    "int": (int,),
    "string": (str,),
    "double": (float,),
    "dyn": (int, str),
}


def escape(name: str) -> str | None:
    """A property's name in expressions, or None if they cannot name it."""
    if name in _RESERVED:
        return f"__{name}__"
    if not _ESCAPABLE.fullmatch(name):
        return None
    return re.sub(r"__|[-./]", lambda found: _ESCAPES[found[0]], name)


def _unescape(name: str) -> str:
    if "__" not in name:
        return name
    if name[2:-2] in _RESERVED and name.startswith("__") and name.endswith("__"):
        return name[2:-2]
    return re.sub(r"__(?:underscores|dot|dash|slash)__", lambda found: _UNESCAPES[found[0]], name)


def type_of_schema(
    schema: Json,
    *,
    resource_root: bool = False,
    name: str = "selfType",
    resolve: Callable[[Json], Json] | None = None,
) -> "SchemaType | None":
    """The type of a schema's values, or None if expressions cannot see them because it states no type.

    resource_root: the value is a whole object, so `apiVersion`, `kind`, `metadata.name` and
        `metadata.generateName` are there. `x-kubernetes-embedded-resource` has the same effect.
    name: of the type in messages. Objects of the same name are of the same type.
    resolve: is given each schema before it is read, and may replace a `$ref` with its target.
    The schema must be well-formed, of bounded depth, and not change afterwards.
    """
    if resolve:
        schema = resolve(schema)
    stated = schema.get("type")
    if schema.get("x-kubernetes-int-or-string"):
        return SchemaType("dyn", schema)
    if stated == "string" and schema.get("format") in _FORMATS:
        return SchemaType(_FORMATS[schema["format"]][0], schema)
    if stated in _PRIMITIVES:
        return SchemaType(_PRIMITIVES[stated], schema)
    if stated == "array" and isinstance(schema.get("items"), Mapping):
        item = type_of_schema(schema["items"], name=f"{name}.@idx", resolve=resolve)
        return item and SchemaType("list", schema, params=(item,))
    if stated != "object":
        return None
    if isinstance(schema.get("additionalProperties"), Mapping):
        value = type_of_schema(schema["additionalProperties"], name=f"{name}.@elem", resolve=resolve)
        return value and SchemaType("map", schema, params=(STRING, value))
    properties = schema.get("properties") or {}
    if resource_root or schema.get("x-kubernetes-embedded-resource"):
        metadata = properties.get("metadata") or {}
        described = (resolve(metadata) if resolve else metadata).get("properties") or {}
        if not ({"apiVersion", "kind"} <= properties.keys() and {"name", "generateName"} <= described.keys()):
            properties = {**properties, "apiVersion": _TEXT, "kind": _TEXT, "metadata": _METADATA}
    return _ObjectType(name, schema, properties, resolve)


class SchemaType(Type):
    """A type that knows the bounds of its values, and how their JSON is read."""

    __slots__ = ("_as_is", "schema")

    def __init__(self, kind: str, schema: Json, name: str = "", params: tuple[Type, ...] = ()) -> None:
        super().__init__(kind, name, params)
        self.schema = schema
        self._as_is = _PYTHON_TYPES.get(kind, ())

    @property
    def min_json_size(self) -> int:
        """The fewest bytes that a value takes in a request."""
        if self.kind in ("duration", "timestamp"):
            return _FORMAT_SIZES[self.schema["format"]][0]
        return {"bool": 4, "int": 1, "double": 1, "dyn": 1}.get(self.kind, 2)

    @property
    def max_size(self) -> int:
        """The most bytes, items or entries of a value, as Kubernetes estimates it."""
        schema = self.schema
        room = REQUEST_BYTES_MAX - 2
        if self.kind in ("list", "map"):
            bound, overhead = ("maxItems", 1) if self.kind == "list" else ("maxProperties", 6)
            if schema.get(bound) is not None:
                return max(int(schema[bound]), 0)
            element = self.params[-1]
            assert isinstance(element, SchemaType)
            return room // (element.min_json_size + overhead)
        if self.kind in ("duration", "timestamp"):
            return _FORMAT_SIZES[schema["format"]][1]
        if self.kind not in ("string", "bytes", "dyn"):
            return 0
        if schema.get("maxLength") is not None:
            # maxLength counts characters, which have up to four bytes.
            return max(int(schema["maxLength"]), 0) * (1 if self.kind == "bytes" else 4)
        if self.kind == "string" and schema.get("enum"):
            return max((len(utf8(one)) for one in schema["enum"] if isinstance(one, str)), default=0)
        return room

    def read(self, value: Any) -> Any:
        found = type(value)
        if found in self._as_is:
            return value
        kind = self.kind
        if found is dict and kind in ("object", "map"):
            return _Object(value, self) if isinstance(self, _ObjectType) else _Map(value, self.params[1])
        if found is list and kind == "list":
            return _List(value, self)
        if found is int and kind == "double" and value.bit_length() < 1024:
            return float(value)
        if found is float and kind in ("int", "dyn") and value.is_integer():
            return int(value)
        if found is str and kind in ("bytes", "duration", "timestamp"):
            form = self.schema["format"]
            try:
                return _FORMATS[form][1](value)
            except ValueError as problem:
                raise EvalError(f"Invalid {form} formatted string {shown(value)}: {problem}") from None
        if value is None:
            if self.schema.get("nullable"):
                return None
            raise EvalError("invalid data, got null for schema with nullable=false")
        raise EvalError(
            f"invalid data, expected {self.schema.get('type') or 'int or string'}, got {kind_of(value)}"
        )


class _ObjectType(SchemaType):
    __slots__ = ("_min_json_size", "_resolve", "_types", "properties")

    def __init__(
        self, name: str, schema: Json, properties: Json, resolve: Callable[[Json], Json] | None
    ) -> None:
        super().__init__("object", schema, name)
        self.properties = properties
        self._resolve = resolve
        self._types: dict[str, SchemaType | None] = {}
        self._min_json_size = 0

    def property_type(self, key: str) -> SchemaType | None:
        """The type of a property, by its name in JSON."""
        if key not in self._types and key in self.properties:
            name = f"{self.name}.{escape(key) or key}"
            self._types[key] = type_of_schema(self.properties[key], name=name, resolve=self._resolve)
        return self._types.get(key)

    def field(self, name: str) -> Type | None:
        key = _unescape(name)
        return self.property_type(key) if name in _RESERVED or escape(key) == name else None

    @property
    def min_json_size(self) -> int:
        if not self._min_json_size:
            size = 2
            for key in set(self.schema.get("required") or ()):
                found = self.property_type(key)
                if found and found.schema.get("default") is None:
                    size += len(key) + found.min_json_size + 4
            self._min_json_size = size
        return self._min_json_size


class _Map(MapView):
    __slots__ = ("_value_type", "json")

    def __init__(self, json: Json, value_type: Type) -> None:
        self.json = json
        self._value_type = value_type

    def get(self, key: Any, default: Any = None) -> Any:
        found = self.json.get(key, ABSENT)
        return default if found is ABSENT else self._value_type.read(found)

    def __iter__(self) -> Iterator[str]:
        return iter(self.json)

    def __len__(self) -> int:
        return len(self.json)


class _Object(MapView):
    """Shows the properties that have a type and are not null."""

    __slots__ = ("_type", "json")

    def __init__(self, json: Json, of_type: _ObjectType) -> None:
        self.json = json
        self._type = of_type

    def get(self, key: Any, default: Any = None) -> Any:
        if type(key) is not str:
            return default
        if "__" in key:
            key = _unescape(key)
        found = self.json.get(key)
        of_type = None if found is None else self._type.property_type(key)
        return default if of_type is None else of_type.read(found)

    def __iter__(self) -> Iterator[str]:
        return (escape(key) or key for key in self.json if key in self._type.properties)

    def __len__(self) -> int:
        return len(self.json)

    def equals(self, run: Run, other: Mapping[Any, Any]) -> bool:
        if not isinstance(other, _Object):
            return equal_maps(run, self, other)
        if len(self.json) != len(other.json):
            return False
        run.work(2 * len(self.json))
        for key, one in self.json.items():
            two = other.json.get(key, ABSENT)
            if two is ABSENT:
                return False
            # What the schema preserves without describing it counts, too.
            if one is not None and two is not None and (of_type := self._type.property_type(key)):
                one = of_type.read(one)
                two = of_type.read(two)
            if not equal(run, one, two):
                return False
        return True


class _List(ListView):
    """A list. With the list type `set` or `map` it has no order for `==`, and `+` merges."""

    __slots__ = ("_items", "_read", "_type")

    def __init__(self, items: list[Any], of_type: SchemaType, *, are_read: bool = False) -> None:
        self._items = items
        self._type = of_type
        self._read = _itself if are_read else of_type.params[0].read

    def __getitem__(self, index: Any) -> Any:
        if isinstance(index, slice):
            return [self._read(item) for item in self._items[index]]
        return self._read(self._items[index])

    def __iter__(self) -> Iterator[Any]:
        return map(self._read, self._items)

    def __len__(self) -> int:
        return len(self._items)

    def equals(self, run: Run, other: Sequence[Any]) -> bool:
        if not self._is_keyed() or len(self) != len(other):
            return equal_lists(run, self, other)
        mine = {self._key(run, item): item for item in self}
        return all(
            (found := mine.get(self._key(run, item), ABSENT)) is not ABSENT and equal(run, found, item)
            for item in other
        )

    def plus(self, run: Run, other: Sequence[Any]) -> Sequence[Any]:
        if not self._is_keyed():
            return [*self, *other]
        merged = {self._key(run, item): item for items in (self, other) for item in items}
        return _List(list(merged.values()), self._type, are_read=True)

    def _is_keyed(self) -> bool:
        return self._type.schema.get("x-kubernetes-list-type") in ("set", "map")

    def _key(self, run: Run, item: Any) -> Hashable:
        names = self._type.schema.get("x-kubernetes-list-map-keys")
        if names and kind_of(item) == "map":
            fields = item.json if isinstance(item, _Object) else item
            return tuple(_frozen(run, fields.get(name)) for name in names)
        return _frozen(run, item)


def _itself(value: Any) -> Any:
    return value


def _frozen(run: Run, value: Any) -> Hashable:
    run.work(2)
    kind = kind_of(value)
    if kind == "list":
        return tuple(_frozen(run, item) for item in value)
    if kind == "map":
        entries = value.json if isinstance(value, _Object | _Map) else value
        return frozenset((key, _frozen(run, item)) for key, item in entries.items())
    hashable: Hashable = value
    return hashable
