"""Decodes protobuf that Go has written, whose strings need not be UTF-8."""

from typing import Any, TypeVar

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import DecodeError, Message

from orchestra.base.varint import read_varint, varint

M = TypeVar("M", bound=Message)

# Mending runs in Python, so it refuses messages with more fields than this, and deeper ones.
FIELDS_MAX = 50_000
DEPTH_MAX = 64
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


class _Mender:
    """Copies an encoded message with valid strings. Raises ValueError if it is malformed or too large."""

    def __init__(self) -> None:
        self._fields = 0

    def mend(self, descriptor: Any, data: bytes, depth: int) -> bytes:
        parts, at = [], 0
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
    try:
        number, length = read_varint(data[at : at + _VARINT_BYTES_MAX], 0)
    except IndexError:
        raise ValueError("no number") from None
    return number, at + length
