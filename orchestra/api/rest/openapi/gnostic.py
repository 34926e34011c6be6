"""Encodes the OpenAPI v2 document in gnostic's protobuf format, which kubectl and helm request.

It does no I/O. We have no generated classes for these messages, so the tables at the end of the file map each
JSON key to an encoder for its protobuf field. The numbers in this file are field numbers.

The document is large, so it is encoded by generators that yield wherever their caller may pause to let other
tasks run. They handle at most ITEMS_PER_STEP items of a list between two pauses.

Source of the field numbers: openapiv2/OpenAPIv2.proto in github.com/google/gnostic-models.
"""

import json
import struct
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final, TypeAlias

from orchestra.api.rest.openapi.custom import ITEMS_PER_STEP, Json, Steps
from orchestra.api.rest.openapi.definitions import Definitions
from orchestra.api.rest.openapi.documents import INFO, Members, V2JsonWriter
from orchestra.base.varint import varint

# Encodes a JSON value as protobuf: either as a whole message, or as fields of the enclosing message.
_Encode: TypeAlias = Callable[[Any], bytes]


class V2ProtobufWriter(V2JsonWriter):
    """Encodes the document in parts that are cached separately, such as the paths of one custom kind.

    A part is some of the entries of the document's `paths`, or of its `definitions`. The argument `members`
    has these entries as (name, JSON value) pairs, with None wherever the caller may pause. A None is encoded
    as b"". `is_first` is ignored: only JSON needs it, to put commas between the parts.
    """

    def definitions(self) -> Definitions:
        return Definitions(major=2, encode=_schema_in_steps)

    def encode_paths(self, members: Members, is_first: bool) -> Iterator[bytes]:
        return (_field(2, _named(each[0], _path_item(each[1]))) if each else b"" for each in members)

    def encode_definitions(self, members: Members, is_first: bool) -> Iterator[bytes]:
        return (_field(1, _named(each[0], _schema(each[1]))) if each else b"" for each in members)

    def frame(self, paths_size: int, definitions_size: int) -> tuple[bytes, bytes, bytes]:
        """Returns the bytes before the paths, between the paths and the definitions, and at the end.

        The arguments are the lengths in bytes of all encoded paths and of all encoded definitions.
        """
        # The fields of Document: 1 is swagger, 2 is info, 8 is paths, and 9 is definitions.
        head = _field(1, b"2.0") + _field(
            2, _string_field(1)(INFO["title"]) + _string_field(2)(INFO["version"])
        )
        return head + _field_header(8, paths_size), _field_header(9, definitions_size), b""


def _field_header(number: int, size: int) -> bytes:
    """Returns the tag and the length of a length-delimited field (wire type 2)."""
    return varint(number << 3 | 2) + varint(size)


def _field(number: int, value: bytes) -> bytes:
    return _field_header(number, len(value)) + value


def _named(name: str, value: bytes) -> bytes:
    """Encodes one of gnostic's Named* messages, which stand for the entries of a JSON object."""
    return _field(1, name.encode()) + _field(2, value)


def _any(value: Any) -> bytes:
    """Encodes a JSON value as gnostic's message Any. Its field 2 holds YAML, of which JSON is a subset."""
    return _field(2, json.dumps(value).encode())


def _string_field(number: int) -> _Encode:
    return _message_field(number, str.encode)


def _varint_field(number: int) -> _Encode:
    """Returns the encoder for a field that holds a boolean or a 64-bit integer."""
    return lambda value: varint(number << 3) + varint(value % (1 << 64))


def _double_field(number: int) -> _Encode:
    return lambda value: b"" if value is None else varint(number << 3 | 1) + struct.pack("<d", value)


def _message_field(number: int, encode: _Encode) -> _Encode:
    """Returns the encoder for a length-delimited field whose content `encode` produces."""
    return lambda value: _field(number, encode(value))


def _repeated_field(number: int, encode: _Encode = str.encode) -> _Encode:
    """Returns the encoder for a repeated field, by default of strings."""
    return lambda values: b"".join([_field(number, encode(value)) for value in values])


def _named_entries(encode: _Encode) -> _Encode:
    """Returns the encoder for a JSON object with arbitrary keys, as Named* messages in field 1."""
    return lambda values: b"".join([_field(1, _named(name, encode(each))) for name, each in values.items()])


def _object_encoder(fields: Mapping[str, _Encode], extensions_field: int) -> _Encode:
    """Returns the encoder for a JSON object whose keys are in `fields`.

    The keys that begin with "x-" (vendor extensions) go into the field with the number `extensions_field`.
    """

    def encode(value: Json) -> bytes:
        return b"".join(
            [
                _field(extensions_field, _named(key, _any(inner)))
                if key.startswith("x-")
                else fields[key](inner)
                for key, inner in value.items()
            ]
        )

    return encode


def _schema(value: Json | bytes) -> bytes:
    """Encodes a Schema, unless `_schema_in_steps` has done so already."""
    return value if isinstance(value, bytes) else _SCHEMA(value)


def _schema_in_steps(value: Json) -> Steps:
    """Encodes one level of a Schema, and yields for a pause within long lists.

    The caller encodes the innermost schemas first, so those nested in `value` are protobuf bytes already.
    """
    parts = []
    for key, inner in value.items():
        if key not in ("enum", "required", "properties"):
            parts.append(_SCHEMA({key: inner}))
            continue
        is_properties = key == "properties"
        encoded = []
        items = list(inner.items()) if is_properties else inner
        for index in range(0, len(items), ITEMS_PER_STEP):
            if index:
                yield
            batch = items[index : index + ITEMS_PER_STEP]
            encoded.append(_named_entries(_schema)(dict(batch)) if is_properties else _SCHEMA({key: batch}))
        # Field 25 of Schema is `properties`.
        parts.append(_field(25, b"".join(encoded)) if is_properties else b"".join(encoded))
    return b"".join(parts)


def _schema_or_boolean(value: Json | bytes | bool) -> bytes:
    return _varint_field(2)(value) if isinstance(value, bool) else _field(1, _schema(value))


_SCHEMA: Final = _object_encoder(
    {
        "$ref": _string_field(1),
        "format": _string_field(2),
        "title": _string_field(3),
        "description": _string_field(4),
        "multipleOf": _double_field(6),
        "maximum": _double_field(7),
        "exclusiveMaximum": _varint_field(8),
        "minimum": _double_field(9),
        "exclusiveMinimum": _varint_field(10),
        "maxLength": _varint_field(11),
        "minLength": _varint_field(12),
        "pattern": _string_field(13),
        "maxItems": _varint_field(14),
        "minItems": _varint_field(15),
        "uniqueItems": _varint_field(16),
        "maxProperties": _varint_field(17),
        "minProperties": _varint_field(18),
        "required": _repeated_field(19),
        "enum": _repeated_field(20, _any),
        "additionalProperties": _message_field(21, _schema_or_boolean),
        "type": _message_field(22, _string_field(1)),
        "items": _message_field(23, _message_field(1, _schema)),
        "properties": _message_field(25, _named_entries(_schema)),
    },
    extensions_field=31,
)
# The fields of a parameter in the body, and those that query and path parameters have in common.
_BODY_PARAMETER_FIELDS: Final = {
    "name": _string_field(2),
    "in": _string_field(3),
    "required": _varint_field(4),
    "schema": _message_field(5, _schema),
}
_NON_BODY_PARAMETER_FIELDS: Final = {
    "required": _varint_field(1),
    "in": _string_field(2),
    "description": _string_field(3),
    "name": _string_field(4),
}
# The encoders of the message Parameter, by the value of `in`. Its field 1 is a BodyParameter. Its field 2 is
# a NonBodyParameter, whose field 3 is for a query parameter, and field 4 for a path parameter.
_PARAMETERS: Final = {
    "body": _message_field(1, _object_encoder(_BODY_PARAMETER_FIELDS, extensions_field=6)),
    "query": _message_field(
        2,
        _message_field(
            3, _object_encoder({**_NON_BODY_PARAMETER_FIELDS, "type": _string_field(6)}, extensions_field=23)
        ),
    ),
    "path": _message_field(
        2,
        _message_field(
            4, _object_encoder({**_NON_BODY_PARAMETER_FIELDS, "type": _string_field(5)}, extensions_field=22)
        ),
    ),
}
_parameter = _message_field(1, lambda value: _PARAMETERS[value["in"]](value))
_response = _message_field(
    1,
    _object_encoder(
        {"description": _string_field(1), "schema": _message_field(2, _message_field(1, _schema))},
        extensions_field=5,
    ),
)
_operation = _object_encoder(
    {
        "tags": _repeated_field(1),
        "description": _string_field(3),
        "operationId": _string_field(5),
        "produces": _repeated_field(6),
        "consumes": _repeated_field(7),
        "parameters": _repeated_field(8, _parameter),
        "responses": _message_field(9, _named_entries(_response)),
    },
    extensions_field=13,
)
_METHOD_FIELD_NUMBERS: Final = {"get": 2, "put": 3, "post": 4, "delete": 5, "patch": 8}
_path_item = _object_encoder(
    {
        "parameters": _repeated_field(9, _parameter),
        **{method: _message_field(number, _operation) for method, number in _METHOD_FIELD_NUMBERS.items()},
    },
    extensions_field=10,
)
