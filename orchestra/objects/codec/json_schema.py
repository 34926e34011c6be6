"""Encodes and decodes the OpenAPI schema in a CustomResourceDefinition (the message JSONSchemaProps).

A schema's JSON does not follow the rules of other protobuf messages: it has floating-point numbers, values of
any type, names that are not identifiers (`$ref`), and fields that hold either a schema or something else. So
the general encoder and decoder leave the whole schema to this module. A value of any type, such as a
`default`, is stored as text in the field `raw` of a message named JSON.
"""

import math
from collections.abc import Callable
from functools import cache
from typing import Any, Final, TypeAlias

from google.protobuf.descriptor import FieldDescriptor

from orchestra.base import large_json
from orchestra.objects.codec.problems import TYPE_INVALID, UNKNOWN, MapKey, describe_value

# How deep the protobuf messages of a schema may nest. Protobuf's parsers reject more than 100 levels, and a
# schema is sent inside other messages. Each level of `properties` nests two: a map entry, and its schema.
DEPTH_MAX: Final = 80
TOO_DEEP: Final = f"is nested too deeply: a schema has at most {DEPTH_MAX // 2} levels"

# The path to a value as a linked list: (the parent's path, the last component). A component is a field name,
# a list index, or a MapKey: a string that errors show in brackets, like `size` in `properties[size]`.
_PathLink: TypeAlias = Any
# A callback that takes a problem's path, text and reason. The reason is TYPE_INVALID for a bad value, or
# UNKNOWN for a field name that does not exist.
ReportProblem: TypeAlias = Callable[[_PathLink, str, str], None]

# The union messages, which hold either a `schema` or a list or boolean. Each maps to the name of its field
# for the list or boolean.
_ALTERNATIVE_FIELDS: Final = {
    "JSONSchemaPropsOrArray": "jSONSchemas",
    "JSONSchemaPropsOrBool": "allows",
    "JSONSchemaPropsOrStringArray": "property",
}
# By protobuf type: the Python types that are accepted, and their description in errors.
_EXPECTED: Final[dict[int, tuple[tuple[type, ...], str]]] = {
    FieldDescriptor.TYPE_STRING: ((str,), "a string"),
    FieldDescriptor.TYPE_BOOL: ((bool,), "true or false"),
    FieldDescriptor.TYPE_INT64: ((int,), "a whole number"),
    FieldDescriptor.TYPE_DOUBLE: ((int, float), "a number"),
}


def schema_to_json(message: Any) -> Any:
    """Returns a schema, or a part of one, as a JSON value."""
    name = message.DESCRIPTOR.name
    if name == "JSON":
        return value_of(message)
    if name in _ALTERNATIVE_FIELDS:
        if message.HasField("schema"):
            return schema_to_json(message.schema)
        return field_to_json(
            message.DESCRIPTOR.fields_by_name[_ALTERNATIVE_FIELDS[name]],
            getattr(message, _ALTERNATIVE_FIELDS[name]),
        )
    return {field.json_name: field_to_json(field, value) for field, value in message.ListFields()}


def value_of(message: Any) -> Any:
    """Returns the value in an apiextensions.JSON message, or None if its text is not valid JSON."""
    try:
        return large_json.loads(message.raw, parse_constant=lambda _: None)
    except (ValueError, RecursionError):
        return None


def field_to_json(field: Any, value: Any) -> Any:
    """Returns the value of one field of a schema as JSON. `field` is the field's descriptor."""
    if field.message_type is None:
        if field.is_repeated:
            return list(value)
        if field.type == FieldDescriptor.TYPE_DOUBLE:
            # Go writes a whole number without a fraction.
            return int(value) if value.is_integer() and abs(value) < 1e21 else _finite(value)
        return value
    if _is_map(field):
        return {key: schema_to_json(value[key]) for key in sorted(value)}
    return [schema_to_json(item) for item in value] if field.is_repeated else schema_to_json(value)


def _finite(number: float) -> float | None:
    return number if math.isfinite(number) else None


@cache
def _is_map(field: Any) -> bool:
    return field.message_type is not None and bool(field.message_type.GetOptions().map_entry)


@cache
def _by_json_name(descriptor: Any) -> dict[str, Any]:
    return {field.json_name: field for field in descriptor.fields}


class SchemaReader:
    """Decodes JSON into schemas, and reports each problem. Unknown keywords are ignored unless `strict`."""

    def __init__(self, report: ReportProblem, strict: bool) -> None:
        self._report = report
        self._strict = strict

    def fill(self, message: Any, value: Any, path: _PathLink, depth: int = 1) -> None:
        """Decodes a schema, or a part of one, into an empty message."""
        name = message.DESCRIPTOR.name
        if depth > DEPTH_MAX:
            self._report(path, TOO_DEEP, TYPE_INVALID)
            return
        message.SetInParent()
        if name == "JSON":
            self._fill_json_value(message, value, path)
        elif name in _ALTERNATIVE_FIELDS:
            fields = message.DESCRIPTOR.fields_by_name
            is_schema = isinstance(value, dict)
            self._fill_field(
                message, fields["schema" if is_schema else _ALTERNATIVE_FIELDS[name]], value, path, depth
            )
            if is_schema and "allows" in fields:
                # As in Kubernetes, a JSONSchemaPropsOrBool with a schema also has its boolean set.
                message.allows = True
        elif isinstance(value, dict):
            fields = _by_json_name(message.DESCRIPTOR)
            for key, item in value.items():
                if key not in fields:
                    if self._strict:
                        self._report((path, str(key)), "unknown field", UNKNOWN)
                elif item is not None:
                    self._fill_field(message, fields[key], item, (path, key), depth)
        elif value is not None:
            self._report_wrong_type(path, "an object", value)

    def _fill_field(self, message: Any, field: Any, value: Any, path: _PathLink, depth: int) -> None:
        target = getattr(message, field.name)
        if _is_map(field):
            if not isinstance(value, dict):
                self._report_wrong_type(path, "an object", value)
                return
            for key, item in value.items():
                if isinstance(key, str) and _is_unicode(key):
                    self.fill(target[key], item, (path, MapKey(key)), depth + 2)
                else:
                    self._report_wrong_type(path, "a string as key", key)
        elif field.is_repeated:
            if not isinstance(value, list):
                self._report_wrong_type(path, "a list", value)
                return
            for index, item in enumerate(value):
                if field.message_type is not None:
                    self.fill(target.add(), item, (path, index), depth + 1)
                else:
                    self._store_scalar(field, item, (path, index), target.append)
        elif field.message_type is not None:
            self.fill(target, value, path, depth + 1)
        else:
            self._store_scalar(field, value, path, lambda scalar: setattr(message, field.name, scalar))

    def _store_scalar(self, field: Any, value: Any, path: _PathLink, store: Callable[[Any], None]) -> None:
        types, expected = _EXPECTED[field.type]
        if isinstance(value, float) and value.is_integer() and field.type == FieldDescriptor.TYPE_INT64:
            value = int(value)
        if type(value) not in types or (isinstance(value, float) and not math.isfinite(value)):
            self._report_wrong_type(path, expected, value)
            return
        try:
            store(float(value) if field.type == FieldDescriptor.TYPE_DOUBLE else value)
        except (ValueError, OverflowError):
            # A number that is out of range, or half of a surrogate pair.
            self._report_wrong_type(path, f"{expected} that can be stored", value)

    def _fill_json_value(self, message: Any, value: Any, path: _PathLink) -> None:
        """Stores any JSON value as text in an apiextensions.JSON message."""
        try:
            if value is not None:
                text = large_json.encoder(allow_nan=False, sort_keys=True)(value)
                message.raw = text.encode()
        except (TypeError, ValueError, RecursionError):
            self._report_wrong_type(path, "a value that JSON can hold", value)

    def _report_wrong_type(self, path: _PathLink, expected: str, value: Any) -> None:
        description = describe_value(value).encode(errors="replace").decode()
        self._report(path, f"expected {expected}, got {description}", TYPE_INVALID)


def _is_unicode(text: str) -> bool:
    """Whether the text can be encoded as UTF-8, which it cannot with an unpaired surrogate."""
    return text.isascii() or text.encode(errors="replace").decode() == text
