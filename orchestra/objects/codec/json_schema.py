"""The JSON form of a custom kind's schema (JSONSchemaProps).

It does not follow the rules of other messages: it has numbers with fractions, values of any type, names that
are no identifiers, and fields that hold one of two shapes. To the rest of the codec it is one value.
"""

import math
from collections.abc import Callable
from functools import cache
from typing import Any, Final, TypeAlias

from google.protobuf.descriptor import FieldDescriptor

from orchestra.base import large_json
from orchestra.objects.codec.problems import TYPE_INVALID, UNKNOWN, MapKey, shown

# Protobuf's parsers refuse a message that is more than 100 deep, and a schema travels inside others.
DEPTH_MAX: Final = 80
TOO_DEEP: Final = f"is nested too deeply: a schema has at most {DEPTH_MAX // 2} levels"

# A path as a linked list: the parent's path and the last step.
_Link: TypeAlias = Any
# Takes a mistake's path, message and reason.
Report: TypeAlias = Callable[[_Link, str, str], None]

# The messages that hold a schema or something else, and the field of that other thing.
_EITHER: Final = {
    "JSONSchemaPropsOrArray": "jSONSchemas",
    "JSONSchemaPropsOrBool": "allows",
    "JSONSchemaPropsOrStringArray": "property",
}
_EXPECTED: Final[dict[int, tuple[tuple[type, ...], str]]] = {
    FieldDescriptor.TYPE_STRING: ((str,), "a string"),
    FieldDescriptor.TYPE_BOOL: ((bool,), "true or false"),
    FieldDescriptor.TYPE_INT64: ((int,), "a whole number"),
    FieldDescriptor.TYPE_DOUBLE: ((int, float), "a number"),
}


def schema_to_json(message: Any) -> Any:
    """A schema, or a part of one, as a JSON value."""
    name = message.DESCRIPTOR.name
    if name == "JSON":
        return value_of(message)
    if name in _EITHER:
        if message.HasField("schema"):
            return schema_to_json(message.schema)
        return field_to_json(
            message.DESCRIPTOR.fields_by_name[_EITHER[name]], getattr(message, _EITHER[name])
        )
    return {field.json_name: field_to_json(field, value) for field, value in message.ListFields()}


def value_of(message: Any) -> Any:
    """The value in a message of the type JSON. It is None for text that is no JSON, which is invalid."""
    try:
        return large_json.loads(message.raw, parse_constant=lambda _: None)
    except (ValueError, RecursionError):
        return None


def field_to_json(field: Any, value: Any) -> Any:
    """The value of one field of a schema as JSON."""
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
    """Fills schemas from JSON values, and reports each mistake. strict: unknown keywords are mistakes too."""

    def __init__(self, report: Report, strict: bool) -> None:
        self._report = report
        self._strict = strict

    def fill(self, message: Any, value: Any, path: _Link, depth: int = 1) -> None:
        """Decodes a schema, or a part of one, into an empty message."""
        name = message.DESCRIPTOR.name
        if depth > DEPTH_MAX:
            self._report(path, TOO_DEEP, TYPE_INVALID)
            return
        message.SetInParent()
        if name == "JSON":
            self._any(message, value, path)
        elif name in _EITHER:
            fields = message.DESCRIPTOR.fields_by_name
            is_schema = isinstance(value, dict)
            self._field(message, fields["schema" if is_schema else _EITHER[name]], value, path, depth)
            if is_schema and "allows" in fields:
                message.allows = True
        elif isinstance(value, dict):
            fields = _by_json_name(message.DESCRIPTOR)
            for key, item in value.items():
                if key not in fields:
                    if self._strict:
                        self._report((path, str(key)), "unknown field", UNKNOWN)
                elif item is not None:
                    self._field(message, fields[key], item, (path, key), depth)
        elif value is not None:
            self._wrong(path, "an object", value)

    def _field(self, message: Any, field: Any, value: Any, path: _Link, depth: int) -> None:
        target = getattr(message, field.name)
        if _is_map(field):
            if not isinstance(value, dict):
                self._wrong(path, "an object", value)
                return
            for key, item in value.items():
                if isinstance(key, str) and _is_unicode(key):
                    self.fill(target[key], item, (path, MapKey(key)), depth + 2)
                else:
                    self._wrong(path, "a string as key", key)
        elif field.is_repeated:
            if not isinstance(value, list):
                self._wrong(path, "a list", value)
                return
            for index, item in enumerate(value):
                if field.message_type is not None:
                    self.fill(target.add(), item, (path, index), depth + 1)
                else:
                    self._scalar(field, item, (path, index), target.append)
        elif field.message_type is not None:
            self.fill(target, value, path, depth + 1)
        else:
            self._scalar(field, value, path, lambda scalar: setattr(message, field.name, scalar))

    def _scalar(self, field: Any, value: Any, path: _Link, store: Callable[[Any], None]) -> None:
        types, expected = _EXPECTED[field.type]
        if isinstance(value, float) and value.is_integer() and field.type == FieldDescriptor.TYPE_INT64:
            value = int(value)
        if type(value) not in types or (isinstance(value, float) and not math.isfinite(value)):
            self._wrong(path, expected, value)
            return
        try:
            store(float(value) if field.type == FieldDescriptor.TYPE_DOUBLE else value)
        except (ValueError, OverflowError):
            # A number that is out of range, or half of a surrogate pair.
            self._wrong(path, f"{expected} that can be stored", value)

    def _any(self, message: Any, value: Any, path: _Link) -> None:
        try:
            if value is not None:
                text = large_json.encoder(allow_nan=False, sort_keys=True)(value)
                message.raw = text.encode()
        except (TypeError, ValueError, RecursionError):
            self._wrong(path, "a value that JSON can hold", value)

    def _wrong(self, path: _Link, expected: str, value: Any) -> None:
        said = shown(value).encode(errors="replace").decode()
        self._report(path, f"expected {expected}, got {said}", TYPE_INVALID)


def _is_unicode(text: str) -> bool:
    return text.isascii() or text.encode(errors="replace").decode() == text
