"""Decodes protobuf that Go has written, whose strings need not be UTF-8, and counts its values."""

from typing import Any, TypeVar

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import DecodeError, Message

from orchestra.base.varint import read_varint, varint

M = TypeVar("M", bound=Message)

# Mending runs in Python, so it refuses messages with more fields than this, and deeper ones.
FIELDS_MAX = 50_000
DEPTH_MAX = 64
# Protobuf's parser takes no deeper message.
_COUNTED_DEPTH_MAX = 100
# A parsed message takes memory for each field of its type, set or not. So a message of a type with many
# fields, such as a container or a schema, counts as one more value for every so many of them.
_FIELDS_PER_VALUE = 11
# The fields that hold JSON text, and how many of its commas and brackets count as one value.
_JSON_FIELDS = ("raw", "Raw")
_JSON_MARKS_PER_VALUE = 4
_VARINT_BYTES_MAX = 10
_FIXED_BYTES = {1: 8, 5: 4}


def from_wire(message_type: type[M], data: bytes) -> M:
    """Decodes a message. Bytes of a string that are not UTF-8 become U+FFFD, as in Kubernetes' JSON.

    Go's programs send those when they cut a text in the middle of a character. Raises: DecodeError.
    """
    try:
        return message_type.FromString(data)
    except DecodeError as error:
        try:
            mended = _Mender().mend(message_type.DESCRIPTOR, data, 0)
        except ValueError:
            raise error from None
    return message_type.FromString(mended)


def count_values(descriptor: Any, data: bytes, limit: int, depth: int = 0) -> int:
    """Counts the values of an encoded message at all levels, and stops beyond `limit`.

    Two bytes can stand for a whole container, so this tells what an object costs before it is decoded.
    Raises: ValueError if the message is malformed or too deep.
    """
    if depth > _COUNTED_DEPTH_MAX:
        raise ValueError("nested too deeply")
    count = at = 0
    while at < len(data) and count <= limit:
        count += 1
        tag, at = _number(data, at)
        if tag & 7 != 2:
            at = _number(data, at)[1] if tag & 7 == 0 else at + _FIXED_BYTES.get(tag & 7, 0)
            continue
        size, start = _number(data, at)
        at = start + size
        field = descriptor.fields_by_number.get(tag >> 3) if tag < 1 << 32 else None
        if field is not None and field.name in _JSON_FIELDS:
            count += sum(data.count(mark, start, at) for mark in b",[{") // _JSON_MARKS_PER_VALUE
        if field is None or field.type in (FieldDescriptor.TYPE_STRING, FieldDescriptor.TYPE_BYTES):
            continue
        inner = field.message_type
        if inner is None:
            # These are packed numbers.
            count += size
            continue
        within = count_values(inner, data[start:at], limit - count + 2, depth + 1)
        count += len(inner.fields) // _FIELDS_PER_VALUE
        # The key and the value of a map's entry are one value together, as in JSON.
        count += max(within - 2, 0) if inner.name.endswith("Entry") and len(inner.fields) == 2 else within
    return count


class _Mender:
    """Copies an encoded message with valid strings. Raises ValueError if it is malformed or too large."""

    def __init__(self) -> None:
        self._fields = 0

    def mend(self, descriptor: Any, data: bytes, depth: int) -> bytes:
        parts = []
        at = 0
        while at < len(data):
            self._fields += 1
            if self._fields > FIELDS_MAX or depth > DEPTH_MAX:
                raise ValueError("too large")
            start = at
            tag, at = _number(data, at)
            if tag & 7 != 2:
                at = at + _FIXED_BYTES[tag & 7] if tag & 7 in _FIXED_BYTES else _number(data, at)[1]
                parts.append(data[start:at])
                continue
            size, at = _number(data, at)
            value, at = data[at : at + size], at + size
            if len(value) < size:
                raise ValueError("cut short")
            field = descriptor.fields_by_number.get(tag >> 3) if tag < 1 << 32 else None
            if field is not None and field.message_type is not None:
                value = self.mend(field.message_type, value, depth + 1)
            elif field is not None and field.type == FieldDescriptor.TYPE_STRING:
                value = value.decode(errors="replace").encode()
            parts += (varint(tag), varint(len(value)), value)
        return b"".join(parts)


def _number(data: bytes, at: int) -> tuple[int, int]:
    if at < len(data) and data[at] < 0x80:
        return data[at], at + 1
    try:
        number, length = read_varint(data[at : at + _VARINT_BYTES_MAX], 0)
    except IndexError:
        raise ValueError("no number") from None
    return number, at + length
