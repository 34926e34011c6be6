"""Converts between gRPC metadata and HTTP/2 header fields. The values of "-bin" keys are sent as base64."""

import binascii
import re
from collections.abc import Iterable
from typing import Final

from orchestra.aio.http2.semantics import Field

# Keys are lower case. Values of keys that end in "-bin" are bytes, all others text.
Metadata = tuple[tuple[str, str | bytes], ...]

# A client or a server that wants to compress its messages with gzip adds this entry to the metadata that it
# sends at the start of the call. grpcio uses the same key for this.
COMPRESSED: Final = ("grpc-internal-encoding-request", "gzip")

# Fields that belong to the protocol and are not metadata. The same holds for fields that begin with "grpc-".
_PROTOCOL_FIELDS: Final = frozenset((b"te", b"content-type", b"content-length"))
# The "grpc-" fields that do count as metadata.
_GRPC_METADATA_FIELDS: Final = (
    b"grpc-trace-bin",
    b"grpc-tags-bin",
    b"grpc-previous-rpc-attempts",
    b"grpc-status-details-bin",
)

# Header-Name and ASCII-Value in gRPC's PROTOCOL-HTTP2.md. HTTP/2 does not allow upper case in names.
_is_valid_name: Final = re.compile(rb"[0-9a-z_.\-]+").fullmatch
_is_valid_text: Final = re.compile(rb"[\x20-\x7e]*").fullmatch


def to_fields(metadata: Iterable[tuple[str, str | bytes]]) -> list[Field]:
    """Encodes metadata as header fields. Raises: ValueError for a key or value that HTTP cannot carry."""
    fields: list[Field] = []
    for key, value in metadata:
        if (key, value) == COMPRESSED:
            fields.append((b"grpc-encoding", b"gzip"))
            continue
        name = key.encode("ascii")
        if not _is_valid_name(name):
            raise ValueError(f"the key {key!r}")
        if name.endswith(b"-bin"):
            data = value if isinstance(value, bytes) else value.encode()
            fields.append((name, binascii.b2a_base64(data, newline=False).rstrip(b"=")))
        else:
            text = value if isinstance(value, bytes) else value.encode("ascii")
            if not _is_valid_text(text):
                raise ValueError(f"the value of {key!r}")
            # A value must not begin or end with whitespace. Source: RFC 9113 §8.2.1.
            fields.append((name, text.strip()))
    return fields


def from_fields(fields: Iterable[Field]) -> Metadata:
    """Extracts the metadata from header fields. A binary value that is not valid base64 is skipped."""
    metadata: list[tuple[str, str | bytes]] = []
    for name, value in fields:
        if name in _PROTOCOL_FIELDS or (name.startswith(b"grpc-") and name not in _GRPC_METADATA_FIELDS):
            continue
        key = name.decode("latin-1")
        if not name.endswith(b"-bin"):
            metadata.append((key, value.strip(b" \t").decode("latin-1")))
            continue
        # A proxy may have joined several values with commas.
        for part in value.split(b","):
            try:
                metadata.append((key, binascii.a2b_base64(part.strip() + b"==")))
            except binascii.Error:
                continue
    return tuple(metadata)
