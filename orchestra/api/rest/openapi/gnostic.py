"""Writes the OpenAPI v2 document in the protobuf form that kubectl and helm ask for. Pure.

Source of the field numbers: openapiv2/OpenAPIv2.proto in github.com/google/gnostic-models.
"""

import json
import struct
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final, TypeAlias

from orchestra.api.rest.openapi.custom import ITEMS_PER_STEP, Json, Steps
from orchestra.api.rest.openapi.definitions import Definitions
from orchestra.api.rest.openapi.documents import INFO, Members, V2Json
from orchestra.base.varint import varint

# Encodes the value of one key of a JSON object as fields of a message.
_Encode: TypeAlias = Callable[[Any], bytes]


class V2Protobuf(V2Json):
    """The same parts in protobuf."""

    def definitions(self) -> Definitions:
        return Definitions(2, _schema_in_steps)

    def of_paths(self, members: Members, is_first: bool) -> Iterator[bytes]:
        return (_field(2, _named(each[0], _path_item(each[1]))) if each else b"" for each in members)

    def of_definitions(self, members: Members, is_first: bool) -> Iterator[bytes]:
        return (_field(1, _named(each[0], _schema(each[1]))) if each else b"" for each in members)

    def frame(self, paths_size: int, definitions_size: int) -> tuple[bytes, bytes, bytes]:
        head = _field(1, b"2.0") + _field(2, _text(1)(INFO["title"]) + _text(2)(INFO["version"]))
        return head + _head(8, paths_size), _head(9, definitions_size), b""


def _head(number: int, size: int) -> bytes:
    return varint(number << 3 | 2) + varint(size)


def _field(number: int, value: bytes) -> bytes:
    return _head(number, len(value)) + value


def _named(name: str, value: bytes) -> bytes:
    return _field(1, name.encode()) + _field(2, value)


def _any(value: Any) -> bytes:
    """Encodes any value. The field holds YAML, which JSON is too."""
    return _field(2, json.dumps(value).encode())


def _text(number: int) -> _Encode:
    return _one(number, str.encode)


def _flag(number: int) -> _Encode:
    """Encodes true, false or a whole number of 64 bits."""
    return lambda value: varint(number << 3) + varint(value % (1 << 64))


def _double(number: int) -> _Encode:
    return lambda value: b"" if value is None else varint(number << 3 | 1) + struct.pack("<d", value)


def _one(number: int, encode: _Encode) -> _Encode:
    return lambda value: _field(number, encode(value))


def _each(number: int, encode: _Encode = str.encode) -> _Encode:
    return lambda values: b"".join([_field(number, encode(value)) for value in values])


def _by_name(encode: _Encode) -> _Encode:
    return lambda values: b"".join([_field(1, _named(name, encode(each))) for name, each in values.items()])


def _message(fields: Mapping[str, _Encode], extensions: int) -> _Encode:
    """`extensions` is the number of the field that takes the keys which begin with "x-"."""

    def encode(value: Json) -> bytes:
        return b"".join(
            [
                _field(extensions, _named(key, _any(inner))) if key.startswith("x-") else fields[key](inner)
                for key, inner in value.items()
            ]
        )

    return encode


def _schema(value: Json | bytes) -> bytes:
    return value if isinstance(value, bytes) else _SCHEMA(value)


def _schema_in_steps(value: Json) -> Steps:
    """Encodes a schema whose inner ones are encoded. Its long lists take several steps."""
    parts = []
    for key, inner in value.items():
        if key not in ("enum", "required", "properties"):
            parts.append(_SCHEMA({key: inner}))
            continue
        is_named = key == "properties"
        encoded = []
        items = list(inner.items()) if is_named else inner
        for at in range(0, len(items), ITEMS_PER_STEP):
            if at:
                yield
            some = items[at : at + ITEMS_PER_STEP]
            encoded.append(_by_name(_schema)(dict(some)) if is_named else _SCHEMA({key: some}))
        parts.append(_field(25, b"".join(encoded)) if is_named else b"".join(encoded))
    return b"".join(parts)


def _schema_or_flag(value: Json | bytes | bool) -> bytes:
    return _flag(2)(value) if isinstance(value, bool) else _field(1, _schema(value))


_SCHEMA: Final = _message(
    {
        "$ref": _text(1),
        "format": _text(2),
        "title": _text(3),
        "description": _text(4),
        "multipleOf": _double(6),
        "maximum": _double(7),
        "exclusiveMaximum": _flag(8),
        "minimum": _double(9),
        "exclusiveMinimum": _flag(10),
        "maxLength": _flag(11),
        "minLength": _flag(12),
        "pattern": _text(13),
        "maxItems": _flag(14),
        "minItems": _flag(15),
        "uniqueItems": _flag(16),
        "maxProperties": _flag(17),
        "minProperties": _flag(18),
        "required": _each(19),
        "enum": _each(20, _any),
        "additionalProperties": _one(21, _schema_or_flag),
        "type": _one(22, _text(1)),
        "items": _one(23, _one(1, _schema)),
        "properties": _one(25, _by_name(_schema)),
    },
    31,
)
_IN_BODY: Final = {"name": _text(2), "in": _text(3), "required": _flag(4), "schema": _one(5, _schema)}
_ELSEWHERE: Final = {"required": _flag(1), "in": _text(2), "description": _text(3), "name": _text(4)}
_PARAMETERS: Final = {
    "body": _one(1, _message(_IN_BODY, 6)),
    "query": _one(2, _one(3, _message({**_ELSEWHERE, "type": _text(6)}, 23))),
    "path": _one(2, _one(4, _message({**_ELSEWHERE, "type": _text(5)}, 22))),
}
_parameter = _one(1, lambda value: _PARAMETERS[value["in"]](value))
_response = _one(1, _message({"description": _text(1), "schema": _one(2, _one(1, _schema))}, 5))
_operation = _message(
    {
        "tags": _each(1),
        "description": _text(3),
        "operationId": _text(5),
        "produces": _each(6),
        "consumes": _each(7),
        "parameters": _each(8, _parameter),
        "responses": _one(9, _by_name(_response)),
    },
    13,
)
_METHODS: Final = {"get": 2, "put": 3, "post": 4, "delete": 5, "patch": 8}
_path_item = _message(
    {"parameters": _each(9, _parameter), **{name: _one(at, _operation) for name, at in _METHODS.items()}}, 10
)
