"""Metadata as header fields: text as it is, the values of "-bin" keys as base64."""

import binascii
import re
from collections.abc import Iterable
from typing import Final

from orchestra.aio.http2.semantics import Field

# Keys are lower case. Values of keys that end in "-bin" are bytes, all others text.
Metadata = tuple[tuple[str, str | bytes], ...]

# Sent with a call or a response's headers: the messages that follow are compressed. The name is grpcio's.
COMPRESSED: Final = ("grpc-internal-encoding-request", "gzip")

# Fields that belong to the protocol and are no metadata. Others that begin with "grpc-" are reserved.
_OWN: Final = frozenset((b"te", b"content-type", b"content-length"))
_TRACING: Final = (
    b"grpc-trace-bin",
    b"grpc-tags-bin",
    b"grpc-previous-rpc-attempts",
    b"grpc-status-details-bin",
)

# Source: PROTOCOL-HTTP2, Header-Name and ASCII-Value; upper case is not for HTTP/2.
_NAME: Final = re.compile(rb"[0-9a-z_.\-]+").fullmatch
_TEXT: Final = re.compile(rb"[\x20-\x7e]*").fullmatch


def to_fields(metadata: Iterable[tuple[str, str | bytes]]) -> list[Field]:
    """Encodes metadata as header fields. Raises: ValueError for a key or value that HTTP cannot carry."""
    fields: list[Field] = []
    for key, value in metadata:
        if (key, value) == COMPRESSED:
            fields.append((b"grpc-encoding", b"gzip"))
            continue
        name = key.encode("ascii")
        if not _NAME(name):
            raise ValueError(f"the key {key!r}")
        if name.endswith(b"-bin"):
            data = value if isinstance(value, bytes) else value.encode()
            fields.append((name, binascii.b2a_base64(data, newline=False).rstrip(b"=")))
        else:
            text = value if isinstance(value, bytes) else value.encode("ascii")
            if not _TEXT(text):
                raise ValueError(f"the value of {key!r}")
            # Space at either end is no part of a value. Source: RFC 9113 §8.2.1.
            fields.append((name, text.strip()))
    return fields


def from_fields(fields: Iterable[Field]) -> Metadata:
    """The metadata among the fields. A binary value that is no base64 is left out."""
    metadata: list[tuple[str, str | bytes]] = []
    for name, value in fields:
        if name in _OWN or (name.startswith(b"grpc-") and name not in _TRACING):
            continue
        key = name.decode("latin-1")
        if not name.endswith(b"-bin"):
            metadata.append((key, value.strip(b" \t").decode("latin-1")))
            continue
        # Several values may have been joined by commas on their way.
        for part in value.split(b","):
            try:
                metadata.append((key, binascii.a2b_base64(part.strip() + b"==")))
            except binascii.Error:
                continue
    return tuple(metadata)
