"""gRPC's length-prefixed messages: a flag for compression, the length in four bytes, and the message."""

import struct
import zlib
from collections.abc import Callable
from typing import Final, TypeVar

from orchestra.aio.http2.grpc.status import Code

T = TypeVar("T")

# The flag for compression (1 or 0), and the length.
PREFIX: Final = struct.Struct(">BI")
PREFIX_BYTES: Final = 5
# Values of zlib's parameter `wbits`: write the gzip format, and detect gzip or deflate when reading.
_GZIP: Final = 16 + zlib.MAX_WBITS
_GZIP_OR_DEFLATE: Final = 32 + zlib.MAX_WBITS


class BadMessage(Exception):
    """A received message is invalid or too large. The call must end with the status `code`."""

    def __init__(self, code: Code, reason: str) -> None:
        super().__init__(reason)
        self.code = code
        self.reason = reason


def framed(message: bytes, compress: bool) -> bytes:
    """Returns the message with its prefix.

    With `compress`, it uses gzip if that makes the message smaller.
    """
    if compress:
        compressor = zlib.compressobj(level=1, wbits=_GZIP)
        compressed = compressor.compress(message) + compressor.flush()
        if len(compressed) < len(message):
            return PREFIX.pack(1, len(compressed)) + compressed
    return PREFIX.pack(0, len(message)) + message


def decompressed(message: bytes, bytes_max: int) -> bytes:
    """Decompresses a message in gzip or deflate format to at most `bytes_max` bytes. Raises: BadMessage."""
    decompressor = zlib.decompressobj(wbits=_GZIP_OR_DEFLATE)
    try:
        # One byte beyond the limit is enough to show that the message is too large.
        data = decompressor.decompress(message, bytes_max + 1)
    except zlib.error as error:
        raise BadMessage(Code.INTERNAL, f"a message cannot be decompressed: {error}") from None
    if len(data) > bytes_max:
        raise too_large(len(data), bytes_max)
    if not decompressor.eof or decompressor.unused_data:
        raise BadMessage(Code.INTERNAL, "a compressed message is truncated or has extra bytes")
    return data


def parsed(message: bytes, decode: Callable[[bytes], T] | None) -> T | bytes:
    """Returns `decode(message)`, or the message itself if `decode` is None. Raises: BadMessage."""
    if decode is None:
        return message
    try:
        return decode(message)
    except Exception as error:
        raise BadMessage(Code.INTERNAL, f"a message cannot be decoded: {error}") from error


def too_large(size: int, bytes_max: int) -> BadMessage:
    """Returns the error for an oversized received message, in the wording of gRPC's own libraries."""
    return BadMessage(Code.RESOURCE_EXHAUSTED, f"Received message larger than max ({size} vs. {bytes_max})")
