"""Defines `Layout`, the schema by which server-side apply divides a kind's JSON into separately owned fields.

A layout tells which values are atomic, and which fields identify the items of a list. It corresponds to a
schema of Kubernetes' structured-merge-diff. `layout_of` derives the layout of a built-in kind from its
protobuf message, and `objects.custom.layouts` derives that of a custom kind from its OpenAPI schema.
"""

from dataclasses import dataclass, field
from functools import cache
from typing import Any, Final

from google.protobuf.message import Message

from orchestra.base.memo import RecursiveMemo
from orchestra.objects.codec import Field, Schema, Shape, schema_of
from orchestra.objects.ownership.field_sets import canonical_json


@dataclass(slots=True, eq=False)
class Layout:
    """The type of one value: an object, a list, or a scalar."""

    # The Python types that the parsed JSON may have here.
    types: tuple[type, ...]
    # The name of the type in Kubernetes' error messages, such as "map", "list" or "string". `is_whole` also
    # recognizes the layout of a list by it.
    expected: str
    # Whether the value has a single owner, and is replaced as a whole. Scalars are atomic.
    atomic: bool = True
    # The declared fields of an object.
    fields: dict[str, "Layout"] = field(default_factory=dict)
    # The layout of a list's items, or of an object's undeclared members. With None, those are not allowed.
    items: "Layout | None" = None
    # The fields that identify a list's item, each with its default or None. A list that has no keys and is
    # not atomic is a set.
    keys: dict[str, Any] = field(default_factory=dict)

    def member(self, name: str) -> "Layout":
        """Returns the layout of an object's member, or ANYTHING if the object does not allow that member.

        For a list, any name gives the layout of its items.
        """
        return self.fields.get(name) or self.items or ANYTHING

    def is_whole(self, value: Any) -> bool:
        """Whether a value is owned as a whole: its layout is atomic, or it is not of the declared type."""
        return self.atomic or not (
            value is None or isinstance(value, list if self.expected == "list" else dict)
        )

    def step(self, item: Any) -> str:
        """Returns the FieldsV1 path element for a list item: `k:` and its keys, or `v:` and its value."""
        if not self.keys or not isinstance(item, dict):
            return f"v:{canonical_json(item)}"
        key = {
            name: item.get(name, default)
            for name, default in self.keys.items()
            if name in item or default is not None
        }
        return f"k:{canonical_json(key)}"


# Arbitrary JSON that is owned as a whole.
ANYTHING: Final = Layout((dict, list, str, int, float, bool), "any value")
ANYTHING.items = ANYTHING
# For the parts of a custom kind without a schema: each member of an object has its own owner, and lists are
# atomic. Kubernetes calls this type "deduced".
DEDUCED: Final = Layout(ANYTHING.types, ANYTHING.expected, atomic=False)
DEDUCED.items = DEDUCED

STRING: Final = Layout((str,), "string")
NUMBER: Final = Layout((int, float), "numeric (int or float)")
BOOLEAN: Final = Layout((bool,), "boolean")
SCALAR: Final = Layout((str, int, float, bool), "any scalar")
# The layouts of fields without nested fields. All shapes that are not listed are strings in JSON.
_LEAVES: Final = {
    Shape.INT32: NUMBER,
    Shape.INT64: NUMBER,
    Shape.BOOL: BOOLEAN,
    Shape.QUANTITY: SCALAR,
    Shape.INT_OR_STRING: SCALAR,
    # A message that is written as a list of strings, such as an ExtraValue.
    Shape.STRINGS: Layout((list,), "list", items=STRING),
    # Arbitrary JSON, such as a RawExtension.
    Shape.RAW: ANYTHING,
    # The OpenAPI schema in a CustomResourceDefinition.
    Shape.JSON_SCHEMA: ANYTHING,
}


@cache
def layout_of(message_type: type[Message]) -> Layout:
    """Returns the layout of a message's JSON, without apiVersion and kind."""
    return Layout((dict,), "map", atomic=False, fields=_fields[schema_of(message_type)])


def _fill_fields(schema: Schema, fields: dict[str, Layout]) -> None:
    if schema.name == "PersistentVolumeClaim":
        # A StatefulSet's volumeClaimTemplates are complete objects, which may have an apiVersion and a kind.
        fields.update(apiVersion=STRING, kind=STRING)
    fields.update({message_field.name: _field_layout(message_field) for message_field in schema})


# Schema -> the layouts of its fields, computed at the first lookup. The cache stores an empty dictionary
# before `_fill_fields` fills it, so that a message that contains itself causes no endless recursion.
_fields: Final = RecursiveMemo[Schema, dict[str, Layout]](lambda schema: {}, _fill_fields)


def _field_layout(message_field: Field) -> Layout:
    # `element` is the layout of the field's value, or of one item if the field is a list or a map.
    if message_field.schema is None:
        element = _LEAVES.get(message_field.shape, STRING)
    else:
        element = Layout((dict,), "map", atomic=message_field.atomic, fields=_fields[message_field.schema])
    if message_field.is_map:
        return Layout((dict,), "map", atomic=message_field.atomic, items=element)
    if not message_field.is_list:
        return element
    keys = (
        {name: _key_default(message_field.schema.by_name[name]) for name in message_field.map_keys}
        if message_field.schema
        else {}
    )
    return Layout((list,), "list", atomic=not (keys or message_field.list_set), items=element, keys=keys)


def _key_default(key: Field) -> str | int | None:
    """Returns the value that a list's key field has in an item that omits it, or None if it has none."""
    # A field without `omitempty` in Kubernetes' Go type (`always_written`) defaults to "" or 0.
    if key.key_default or key.always_written:
        return key.key_default if key.shape is Shape.STRING else 0
    return None
