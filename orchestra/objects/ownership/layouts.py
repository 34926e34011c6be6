"""Says how the JSON values of a kind fall into fields that managers can own.

The rest of the package knows a kind only by its Layout. `layout_of` makes one from a message's schema,
and a custom kind brings its own.
"""

from dataclasses import field
from functools import cache
from typing import Any, Final

from google.protobuf.message import Message

from orchestra.base.memo import RecursiveMemo
from orchestra.base.records import dataclass
from orchestra.objects.codec import Field, Schema, Shape, schema_of
from orchestra.objects.ownership.field_sets import compact


@dataclass(slots=True, eq=False)
class Layout:
    """The type of one value: an object, a list, or a scalar."""

    # What JSON may have here, as Python's types, and Kubernetes' word for that.
    types: tuple[type, ...]
    expected: str
    # One manager owns the value as a whole. Scalars are atomic.
    atomic: bool = True
    # The declared fields of an object.
    fields: dict[str, "Layout"] = field(default_factory=dict)
    # Of a list's items, or of an object's members that are not declared. None: there may be none.
    items: "Layout | None" = None
    # The fields that identify an item, each with its default or None. A list without keys is a set.
    keys: dict[str, Any] = field(default_factory=dict)

    def member(self, name: str) -> "Layout":
        """The layout of an object's member."""
        return self.fields.get(name) or self.items or ANYTHING

    def is_whole(self, value: Any) -> bool:
        """Whether one manager owns all of a value. That is also so with one of another type than declared."""
        return self.atomic or not (
            value is None or isinstance(value, list if self.expected == "list" else dict)
        )

    def step(self, item: Any) -> str:
        """The step of a path that leads from a list to this item."""
        if not self.keys or not isinstance(item, dict):
            return f"v:{compact(item)}"
        key = {
            name: item.get(name, default)
            for name, default in self.keys.items()
            if name in item or default is not None
        }
        return f"k:{compact(key)}"


ANYTHING: Final = Layout((dict, list, str, int, float, bool), "any value")
ANYTHING.items = ANYTHING
# What a custom kind's schema leaves open: each member of an object has its own owner, and a list has one.
DEDUCED: Final = Layout(ANYTHING.types, ANYTHING.expected, False)
DEDUCED.items = DEDUCED

STRING: Final = Layout((str,), "string")
NUMBER: Final = Layout((int, float), "numeric (int or float)")
BOOLEAN: Final = Layout((bool,), "boolean")
SCALAR: Final = Layout((str, int, float, bool), "any scalar")
_LEAVES: Final = {
    Shape.INT32: NUMBER,
    Shape.INT64: NUMBER,
    Shape.BOOL: BOOLEAN,
    Shape.QUANTITY: SCALAR,
    Shape.INT_OR_STRING: SCALAR,
    Shape.STRINGS: Layout((list,), "list", items=STRING),
    Shape.RAW: ANYTHING,
    Shape.JSON_SCHEMA: ANYTHING,
}


@cache
def layout_of(message_type: type[Message]) -> Layout:
    """The layout of a message's JSON, without apiVersion and kind."""
    return Layout((dict,), "map", False, _fields[schema_of(message_type)])


def _fill_fields(schema: Schema, fields: dict[str, Layout]) -> None:
    if schema.name == "PersistentVolumeClaim":
        # A StatefulSet's claim templates are whole objects, which may state their type.
        fields.update(apiVersion=STRING, kind=STRING)
    fields.update({one.name: _layout(one) for one in schema})


_fields: Final = RecursiveMemo[Schema, dict[str, Layout]](lambda schema: {}, _fill_fields)


def _layout(one: Field) -> Layout:
    if one.schema is None:
        single = _LEAVES.get(one.shape, STRING)
    else:
        single = Layout((dict,), "map", one.atomic, _fields[one.schema])
    if one.is_map:
        return Layout((dict,), "map", one.atomic, items=single)
    if not one.is_list:
        return single
    keys = {name: _default(one.schema.by_name[name]) for name in one.map_keys} if one.schema else {}
    return Layout((list,), "list", not (keys or one.list_set), items=single, keys=keys)


def _default(key: Field) -> Any:
    if key.key_default or key.always_written:
        return key.key_default if key.shape is Shape.STRING else 0
    return None
