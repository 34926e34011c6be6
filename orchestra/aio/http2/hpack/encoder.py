"""Encodes HTTP/2 header fields with HPACK, using only the static table and no Huffman coding.

The same fields therefore always give the same bytes, so callers can cache and concatenate encoded blocks.
Source: RFC 7541 §6.
"""

from collections.abc import Iterable
from typing import Final

from orchestra.aio.http2.hpack.integers import encode_integer
from orchestra.aio.http2.hpack.static_table import STATIC_TABLE

# The static table's index for a whole field, and its lowest index for a name.
_INDEX_BY_FIELD: Final = {field: index for index, field in enumerate(STATIC_TABLE, 1) if field[1]}
_INDEX_BY_NAME: Final = {name: index for index, (name, _) in reversed(tuple(enumerate(STATIC_TABLE, 1)))}
# These fields carry credentials (`token` does so in etcd's gRPC API, which Orchestra implements). They are
# marked as never indexed, so that no proxy adds them to its dynamic table. Source: RFC 7541 §7.1.3.
_SECRET: Final = frozenset((b"authorization", b"cookie", b"token"))


def encode(fields: Iterable[tuple[bytes, bytes]]) -> bytes:
    """Returns the header block for these (name, value) pairs. The names must be in lower case."""
    parts: list[bytes] = []
    for field in fields:
        field_index = _INDEX_BY_FIELD.get(field)
        if field_index is not None:
            # An indexed field (§6.1).
            parts.append(encode_integer(field_index, bits=7, first=0x80))
            continue
        name, value = field
        # A literal that is never indexed (§6.2.3), or a literal without indexing (§6.2.2).
        flags = 0x10 if name in _SECRET else 0
        name_index = _INDEX_BY_NAME.get(name)
        if name_index is None:
            parts += (bytes((flags,)), encode_integer(len(name), bits=7), name)
        else:
            parts.append(encode_integer(name_index, bits=4, first=flags))
        parts += (encode_integer(len(value), bits=7), value)
    return b"".join(parts)
