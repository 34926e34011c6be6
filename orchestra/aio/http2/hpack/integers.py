"""The variable-length integers of HPACK. Source: RFC 7541 §5.1.

An integer starts in the low bits of a byte, which are called its prefix, and may continue in further bytes.
"""

from typing import Final

# No valid header block needs a larger integer.
INTEGER_MAX: Final = (1 << 32) - 1


class HpackError(Exception):
    """A header block cannot be decoded.

    This is fatal for the connection, because the HPACK dynamic tables of the two peers may now differ.
    """


def read_integer(block: bytes, at: int, bits: int) -> tuple[int, int]:
    """Decodes the integer at offset `at`, whose prefix has `bits` bits.

    Returns it and the offset after it.
    """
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
        # Five continuation bytes (shifts 0 to 28) are enough for INTEGER_MAX, so reject a sixth.
        if value > INTEGER_MAX or shift > 28:
            raise HpackError("an integer is too large")
        if part < 0x80:
            return value, at
        shift += 7


def encode_integer(value: int, bits: int, first: int = 0) -> bytes:
    """Encodes an integer with a prefix of `bits` bits. `first` sets the other, high bits of byte 0."""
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
