"""Handles the protobuf wire format of requests: tolerant decoding, and counting values before decoding.

`from_wire` accepts what Go clients write, whose strings need not be valid UTF-8. `count_values` lets the API
reject a message that would take too much memory when decoded.
"""

from typing import Any, TypeVar

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from orchestra.base.varint import read_varint, varint
from orchestra.pb import PARSE_ERRORS

M = TypeVar("M", bound=Message)

# `from_wire` repairs strings in Python, which is slow, so it gives up beyond this many fields or levels.
FIELDS_MAX = 50_000
DEPTH_MAX = 64
# The depth limit of `count_values`. Protobuf's own parser accepts no deeper message either.
_COUNTED_DEPTH_MAX = 100
# A decoded message takes memory for each field that its type declares, set or not. So for a nested message,
# `count_values` adds one value for every 11 declared fields.
_FIELDS_PER_VALUE = 11
# The names of the protobuf fields that hold JSON text, as in Kubernetes' RawExtension.
_JSON_FIELDS = ("raw", "Raw")
# That JSON is not parsed here. As an estimate, this many commas or opening brackets in it count as one value.
_JSON_MARKS_PER_VALUE = 4
# A map's entry is encoded as a message with two fields: the key and the value.
_MAP_ENTRY_FIELDS = 2
_VARINT_BYTES_MAX = 10
# Protobuf's wire types are the lowest three bits of a tag. These two have a variable size.
_VARINT = 0
_LENGTH_DELIMITED = 2
# The sizes of the two fixed-size wire types.
_FIXED_BYTES = {1: 8, 5: 4}


def from_wire(message_type: type[M], data: bytes) -> M:
    """Decodes a message. Bytes of a string that are not UTF-8 become U+FFFD, as in Kubernetes' JSON.

    Go programs send such bytes when they truncate a text in the middle of a character. Raises: DecodeError.
    """
    try:
        return message_type.FromString(data)
    except PARSE_ERRORS as error:
        try:
            repaired = _StringRepairer().repair(message_type.DESCRIPTOR, data, depth=0)
        except ValueError:
            raise error from None
    return message_type.FromString(repaired)


def count_values(descriptor: Any, data: bytes, limit: int, depth: int = 0) -> int:
    """Counts the values of an encoded message at all levels. It stops once the count exceeds `limit`.

    A value is a field that is set, or one item of a list or map. Two bytes can encode a whole empty message,
    such as a pod's Container, so the count predicts the memory of the decoded object better than `len(data)`.
    Raises: ValueError if the message is malformed or too deep.
    """
    if depth > _COUNTED_DEPTH_MAX:
        raise ValueError("nested too deeply")
    count = at = 0
    while at < len(data) and count <= limit:
        count += 1
        tag, at = _read_number(data, at)
        if tag & 7 != _LENGTH_DELIMITED:
            at = _read_number(data, at)[1] if tag & 7 == _VARINT else at + _FIXED_BYTES.get(tag & 7, 0)
            continue
        size, start = _read_number(data, at)
        at = start + size
        # The bits above the wire type are the field's number. A valid tag fits into 32 bits.
        field = descriptor.fields_by_number.get(tag >> 3) if tag < 1 << 32 else None
        if field is not None and field.name in _JSON_FIELDS:
            count += sum(data.count(mark, start, at) for mark in b",[{") // _JSON_MARKS_PER_VALUE
        if field is None or field.type in (FieldDescriptor.TYPE_STRING, FieldDescriptor.TYPE_BYTES):
            continue
        inner = field.message_type
        if inner is None:
            # These are packed numbers, of at least one byte each.
            count += size
            continue
        # The nested call must not stop early because of the two fields that may be subtracted below.
        nested_count = count_values(inner, data[start:at], limit - count + _MAP_ENTRY_FIELDS, depth + 1)
        if inner.name.endswith("Entry") and len(inner.fields) == _MAP_ENTRY_FIELDS:
            # The map's entry was counted at the top of the loop. Do not count its key and value as two more.
            nested_count = max(nested_count - _MAP_ENTRY_FIELDS, 0)
        count += nested_count + len(inner.fields) // _FIELDS_PER_VALUE
    return count


class _StringRepairer:
    """Copies an encoded message, and replaces invalid UTF-8 in its strings.

    Raises: ValueError if the message is malformed or too large.
    """

    def __init__(self) -> None:
        self._fields = 0

    def repair(self, descriptor: Any, data: bytes, depth: int) -> bytes:
        parts = []
        at = 0
        while at < len(data):
            self._fields += 1
            if self._fields > FIELDS_MAX or depth > DEPTH_MAX:
                raise ValueError("too large")
            start = at
            tag, at = _read_number(data, at)
            if tag & 7 != _LENGTH_DELIMITED:
                at = at + _FIXED_BYTES[tag & 7] if tag & 7 in _FIXED_BYTES else _read_number(data, at)[1]
                parts.append(data[start:at])
                continue
            size, at = _read_number(data, at)
            value = data[at : at + size]
            at += size
            if len(value) < size:
                raise ValueError("cut short")
            field = descriptor.fields_by_number.get(tag >> 3) if tag < 1 << 32 else None
            if field is not None and field.message_type is not None:
                value = self.repair(field.message_type, value, depth + 1)
            elif field is not None and field.type == FieldDescriptor.TYPE_STRING:
                value = value.decode(errors="replace").encode()
            parts += (varint(tag), varint(len(value)), value)
        return b"".join(parts)


def _read_number(data: bytes, at: int) -> tuple[int, int]:
    """Returns the varint at offset `at`, and the offset after it. Raises: ValueError."""
    if at < len(data) and data[at] < 0x80:
        return data[at], at + 1
    try:
        number, length = read_varint(data[at : at + _VARINT_BYTES_MAX], start=0)
    except IndexError:
        raise ValueError("no number") from None
    return number, at + length
