"""gRPC's status codes, their mapping from HTTP/2 errors, and the encoding of the `grpc-message` header."""

import re
from collections.abc import Mapping
from enum import Enum
from typing import Final

from orchestra.aio.http2.errors import ErrorCode


class Code(Enum):
    """gRPC's status codes.

    Source: https://grpc.io/docs/guides/status-codes/
    """

    OK = 0
    CANCELLED = 1
    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    DEADLINE_EXCEEDED = 4
    NOT_FOUND = 5
    ALREADY_EXISTS = 6
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    ABORTED = 10
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    DATA_LOSS = 15
    UNAUTHENTICATED = 16


# The status that a client reports for an HTTP error response without a gRPC status.
# Source: https://github.com/grpc/grpc/blob/master/doc/http-grpc-status-mapping.md
BY_HTTP_STATUS: Final[Mapping[bytes, Code]] = {
    b"400": Code.INTERNAL,
    b"401": Code.UNAUTHENTICATED,
    b"403": Code.PERMISSION_DENIED,
    b"404": Code.UNIMPLEMENTED,
    b"429": Code.UNAVAILABLE,
    b"502": Code.UNAVAILABLE,
    b"503": Code.UNAVAILABLE,
    b"504": Code.UNAVAILABLE,
}

# The status that a client reports for the error code of a RST_STREAM frame. All other codes mean INTERNAL.
BY_RST_STREAM_ERROR: Final[Mapping[ErrorCode, Code]] = {
    ErrorCode.REFUSED_STREAM: Code.UNAVAILABLE,
    ErrorCode.CANCEL: Code.CANCELLED,
    ErrorCode.ENHANCE_YOUR_CALM: Code.RESOURCE_EXHAUSTED,
    ErrorCode.INADEQUATE_SECURITY: Code.PERMISSION_DENIED,
}

_ESCAPED: Final = re.compile(rb"%([0-9A-Fa-f]{2})")
_UNESCAPED_BYTES: Final = frozenset(range(0x20, 0x7F)) - {ord("%")}


def encode_message(text: str) -> bytes:
    """Encodes a status's message for `grpc-message`, percent-encoding all but printable ASCII."""
    data = text.encode("utf-8", "replace")
    if not (data.isascii() and text.isprintable() and "%" not in text):
        data = b"".join(bytes((byte,)) if byte in _UNESCAPED_BYTES else b"%%%02X" % byte for byte in data)
    # A value must not begin or end with whitespace. Source: RFC 9113 §8.2.1.
    if data[:1] == b" ":
        data = b"%20" + data[1:]
    return data[:-1] + b"%20" if data[-1:] == b" " else data


def decode_message(value: bytes) -> str:
    """Decodes the value of `grpc-message`. Invalid percent escapes are left unchanged."""
    if b"%" in value:
        value = _ESCAPED.sub(lambda found: bytes.fromhex(found[1].decode()), value)
    return value.decode("utf-8", "replace")
