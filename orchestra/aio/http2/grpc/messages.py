"""Messages on the wire: a flag, the size in four bytes, the message. Some are compressed."""

import struct
import zlib
from collections.abc import Callable
from typing import Any, Final

from orchestra.aio.http2.grpc.status import Code

PREFIX: Final = struct.Struct(">BI")
PREFIX_BYTES: Final = 5
# zlib's window for gzip, and for whichever of gzip and deflate comes.
_GZIP: Final = 16 + zlib.MAX_WBITS
_ANY: Final = 32 + zlib.MAX_WBITS


class BadMessage(Exception):
    """The call ends with this status."""

    def __init__(self, code: Code, reason: str) -> None:
        super().__init__(reason)
        self.code = code
        self.reason = reason


def framed(message: bytes, packs: bool) -> bytes:
    """The message as it is sent. packs: in gzip's form, if that is smaller."""
    if packs:
        packer = zlib.compressobj(level=1, wbits=_GZIP)
        packed = packer.compress(message) + packer.flush()
        if len(packed) < len(message):
            return PREFIX.pack(1, len(packed)) + packed
    return PREFIX.pack(0, len(message)) + message


def decompressed(message: bytes, bytes_max: int) -> bytes:
    """The message that gzip or deflate has packed. Raises: BadMessage. Bound: bytes_max."""
    unpacker = zlib.decompressobj(wbits=_ANY)
    try:
        data = unpacker.decompress(message, bytes_max + 1)
    except zlib.error as error:
        raise BadMessage(Code.INTERNAL, f"a message cannot be decompressed: {error}") from None
    if len(data) > bytes_max:
        raise too_large(len(data), bytes_max)
    if not unpacker.eof or unpacker.unused_data:
        raise BadMessage(Code.INTERNAL, "a compressed message has another size than its frame")
    return data


def parsed(message: bytes, decode: Callable[[bytes], Any] | None) -> Any:
    """What `decode` makes of a message; the message itself without one. Raises: BadMessage."""
    if decode is None:
        return message
    try:
        return decode(message)
    except Exception as error:
        raise BadMessage(Code.INTERNAL, f"a message cannot be decoded: {error}") from error


def too_large(size: int, bytes_max: int) -> BadMessage:
    """The error for a received message, in gRPC's words."""
    return BadMessage(Code.RESOURCE_EXHAUSTED, f"Received message larger than max ({size} vs. {bytes_max})")
