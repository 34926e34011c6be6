"""Protobuf's variable-length integers, for code that assembles encoded messages.

Source: https://protobuf.dev/programming-guides/encoding
"""

from functools import lru_cache


# Cached because the same numbers recur, such as the byte lengths of the objects in API responses.
@lru_cache(1024)
def varint(number: int) -> bytes:
    """Encodes a number; a negative one as its 64-bit two's complement."""
    if 0 <= number < 0x80:
        return bytes((number,))
    number &= 0xFFFF_FFFF_FFFF_FFFF
    written = bytearray()
    while number > 0x7F:
        written.append(number & 0x7F | 0x80)
        number >>= 7
    written.append(number)
    return bytes(written)


def read_varint(data: bytes, start: int) -> tuple[int, int]:
    """Decodes the number at `start`.

    Returns the number and the position after it. Raises: IndexError if data is too short.
    """
    number = shift = 0
    while data[start] > 0x7F:
        number |= (data[start] & 0x7F) << shift
        shift += 7
        start += 1
    return number | data[start] << shift, start + 1
