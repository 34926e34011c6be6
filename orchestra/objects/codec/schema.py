"""Describes the Kubernetes JSON form of each protobuf message type.

`schema_of` derives a `Schema` from the message's descriptor and from our `(k8s)` field options, which are
defined in `protos/orchestra/pb/options.proto`. These schemas have nothing to do with the OpenAPI schemas of
custom resources.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import Enum
from typing import Any

from google.protobuf import message_factory
from google.protobuf.descriptor import Descriptor, EnumDescriptor, FieldDescriptor
from google.protobuf.message import Message

from orchestra.base.memo import RecursiveMemo
from orchestra.pb import meta, options_pb2


class Shape(Enum):
    """The JSON form of one value."""

    STRING = "string"
    INT32 = "int32"
    INT64 = "int64"
    BOOL = "bool"
    BYTES = "bytes"
    ENUM = "enum"
    TIME = "time"
    MICRO_TIME = "microtime"
    QUANTITY = "quantity"
    INT_OR_STRING = "int-or-string"
    DURATION = "duration"
    STRINGS = "list of strings"
    RAW = "raw JSON"
    JSON_SCHEMA = "schema of a custom kind"
    OBJECT = "object"

    # Enum's own hash is written in Python, and the codec looks up a shape for each value.
    __hash__ = object.__hash__


# The messages whose JSON is not an object of their fields, by full name.
_SPECIAL: Mapping[str, Shape] = {
    meta.Time.DESCRIPTOR.full_name: Shape.TIME,
    meta.MicroTime.DESCRIPTOR.full_name: Shape.MICRO_TIME,
    meta.Quantity.DESCRIPTOR.full_name: Shape.QUANTITY,
    meta.IntOrString.DESCRIPTOR.full_name: Shape.INT_OR_STRING,
    meta.Duration.DESCRIPTOR.full_name: Shape.DURATION,
    meta.ExtraValue.DESCRIPTOR.full_name: Shape.STRINGS,
    meta.FieldsV1.DESCRIPTOR.full_name: Shape.RAW,
    meta.RawExtension.DESCRIPTOR.full_name: Shape.RAW,
    "orchestra.apiextensions.v1.JSONSchemaProps": Shape.JSON_SCHEMA,
}
_SCALAR: Mapping[int, Shape] = {
    FieldDescriptor.CPPTYPE_STRING: Shape.STRING,
    FieldDescriptor.CPPTYPE_INT32: Shape.INT32,
    FieldDescriptor.CPPTYPE_INT64: Shape.INT64,
    FieldDescriptor.CPPTYPE_BOOL: Shape.BOOL,
    FieldDescriptor.CPPTYPE_ENUM: Shape.ENUM,
}
# The shapes whose JSON value can be assigned to the protobuf field without conversion, with its Python type.
_DIRECTLY_ASSIGNABLE: Mapping[Shape, type] = {
    Shape.STRING: str,
    Shape.INT32: int,
    Shape.INT64: int,
    Shape.BOOL: bool,
}


@dataclass(frozen=True, slots=True, eq=False)
class Field:
    """One field of a JSON object."""

    name: str
    # The protobuf field number.
    number: int
    # The form of the value, or of each item of a list or a map.
    shape: Shape
    is_list: bool
    # Whether the field is a map with string keys.
    is_map: bool
    # For a field of an inlined sub-message, the attributes that lead to that sub-message. Otherwise empty.
    inline_path: tuple[str, ...]
    # The schema of the value for Shape.OBJECT, and the enum type for Shape.ENUM. Otherwise None.
    schema: "Schema | None"
    enum: EnumDescriptor | None
    # Whether Kubernetes' JSON has the field even when it is unset.
    always_written: bool

    # The rest are the field's `(k8s)` options.
    # Kubernetes' OpenAPI schema requires the field.
    required: bool
    # The sub-message's fields appear directly in the parent's JSON, as those of an embedded Go struct do.
    inline: bool
    # Strategic merge patch: the field that identifies an item of this list, or "".
    merge_key: str
    # Strategic merge patch: this list of scalars is merged as a set.
    merge_set: bool
    # Strategic merge patch: $retainKeys can be used on this field.
    retain_keys: bool
    # Strategic merge patch: the value is replaced as a whole.
    replace: bool
    # Server-side apply: the fields that identify an item of this list.
    map_keys: tuple[str, ...]
    # Server-side apply: this list of scalars is a set.
    list_set: bool
    # The values are secret, so error messages do not show them.
    sensitive: bool
    # In Kubernetes' Go type, the field is not a pointer, so its zero value means the same as no value.
    plain: bool
    # Server-side apply: one manager owns the whole message or map. In a list with `map_keys`, this applies to
    # each item.
    atomic: bool
    # Server-side apply: for a field that is one of its list's `map_keys`, the value to assume if an item
    # leaves the field out, such as "TCP" for a port's protocol.
    key_default: str

    def holder(self, message: Any) -> Any:
        """Returns the message, or its inlined sub-message, that has this field as an attribute."""
        for attribute in self.inline_path:
            message = getattr(message, attribute)
        return message


class Schema:
    """The fields of one message type, indexed by protobuf field number and by JSON name."""

    __slots__ = ("by_name", "direct", "is_custom", "message_type", "name", "scalars")

    def __init__(self, message_type: type[Message], name: str) -> None:
        self.message_type = message_type
        self.name = name
        # Whether this is CustomObject, the one message type in which Orchestra keeps all custom resources.
        self.is_custom = name == "CustomObject"
        # The message's own protobuf fields, by number. An inlined sub-message counts as one field here.
        self.direct: dict[int, Field] = {}
        # The JSON fields by name, including those of inlined sub-messages.
        self.by_name: dict[str, Field] = {}
        # The Python types of the protobuf fields that take a JSON value without conversion, by name.
        self.scalars: dict[str, type] = {}

    def __repr__(self) -> str:
        return f"Schema({self.name})"

    def __iter__(self) -> Iterator[Field]:
        return iter(self.by_name.values())


def schema_of(message_type: type[Message] | Descriptor) -> Schema:
    """Returns the schema of a message type. It is cached."""
    descriptor: Any = message_type.DESCRIPTOR if isinstance(message_type, type) else message_type
    return _schemas[descriptor]


def _new_schema(descriptor: Descriptor) -> Schema:
    return Schema(message_factory.GetMessageClass(descriptor), descriptor.name)


def _add_fields(descriptor: Descriptor, schema: Schema) -> None:
    for field_descriptor in descriptor.fields:
        field = _field(field_descriptor)
        schema.direct[field.number] = field
        if field.shape in _DIRECTLY_ASSIGNABLE and not field.is_list and not field.is_map:
            schema.scalars[field.name] = _DIRECTLY_ASSIGNABLE[field.shape]
        if field.inline and field.schema is not None:
            for inner in field.schema:
                schema.by_name[inner.name] = _inlined(inner, field.name)
        else:
            schema.by_name[field.name] = field


# The cache of schemas. It first creates a missing schema empty and then adds its fields, so that the schema
# of a recursive message type can refer to itself.
_schemas = RecursiveMemo(_new_schema, _add_fields)


def _field(descriptor: Any) -> Field:
    options = descriptor.GetOptions().Extensions[options_pb2.k8s]
    value_descriptor = descriptor
    is_map = descriptor.message_type is not None and descriptor.message_type.GetOptions().map_entry
    if is_map:
        value_descriptor = descriptor.message_type.fields_by_name["value"]
    shape = _shape(value_descriptor)
    is_go_struct_value = options.plain and descriptor.message_type is not None
    return Field(
        name=descriptor.name,
        number=descriptor.number,
        shape=shape,
        is_list=descriptor.is_repeated and not is_map,
        is_map=is_map,
        inline_path=(),
        schema=schema_of(value_descriptor.message_type) if shape is Shape.OBJECT else None,
        enum=value_descriptor.enum_type,
        # Kubernetes' JSON normally includes an unset field only if it is required, or is a non-pointer struct
        # in Go. Two field options override that: `always` includes the field, and `omitted` leaves it out.
        always_written=options.always or ((options.required or is_go_struct_value) and not options.omitted),
        required=options.required,
        inline=options.inline,
        merge_key=options.merge_key,
        merge_set=options.merge_set,
        retain_keys=options.retain_keys,
        replace=options.replace,
        map_keys=tuple(options.map_keys),
        list_set=options.list_set,
        sensitive=options.sensitive,
        plain=options.plain or options.inline,
        atomic=options.atomic,
        key_default=options.key_default,
    )


def _shape(descriptor: Any) -> Shape:
    if descriptor.message_type is not None:
        return _SPECIAL.get(descriptor.message_type.full_name, Shape.OBJECT)
    if descriptor.type == FieldDescriptor.TYPE_BYTES:
        return Shape.BYTES
    return _SCALAR[descriptor.cpp_type]


def _inlined(field: Field, parent: str) -> Field:
    """Returns a field of the inlined sub-message `parent` as a field of the enclosing message."""
    values = {name: getattr(field, name) for name in Field.__slots__}
    return Field(**{**values, "inline_path": (parent, *field.inline_path)})
