"""Integers that start within a byte. Source: RFC 7541 §5.1."""

from typing import Final

# Nothing in a header block needs more.
INTEGER_MAX: Final = (1 << 32) - 1


class HpackError(Exception):
    """A header block that cannot be decoded. The connection cannot go on: both tables have to agree."""


def read_integer(block: bytes, at: int, bits: int) -> tuple[int, int]:
    """The integer whose first `bits` bits end the byte at `at`, and the position behind it."""
    bound = (1 << bits) - 1
    value = block[at] & bound
    at += 1
    if value < bound:
        return value, at
    shift = 0
    while True:
        part = block[at]
        at += 1
        value += (part & 0x7F) << shift
        if value > INTEGER_MAX or shift > 28:
            raise HpackError("an integer too large")
        if part < 0x80:
            return value, at
        shift += 7


def integer(value: int, bits: int, first: int = 0) -> bytes:
    """The encoded integer. first: the bits before it."""
    bound = (1 << bits) - 1
    if value < bound:
        return bytes((first | value,))
    encoded = bytearray((first | bound,))
    value -= bound
    while value > 0x7F:
        encoded.append(value & 0x7F | 0x80)
        value >>= 7
    encoded.append(value)
    return bytes(encoded)
