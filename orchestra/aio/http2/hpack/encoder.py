"""Encodes header fields without a dynamic table: the same fields are always the same bytes.

So a block can be kept and sent again. Source: RFC 7541 §6.
"""

from collections.abc import Iterable
from typing import Final

from orchestra.aio.http2.hpack.integers import integer
from orchestra.aio.http2.hpack.static_table import STATIC_TABLE

_WHOLE: Final = {field: index for index, field in enumerate(STATIC_TABLE, 1) if field[1]}
_NAMES: Final = {name: index for index, (name, _) in reversed(tuple(enumerate(STATIC_TABLE, 1)))}
# No proxy may keep them in a table. Source: RFC 7541 §7.1.3.
_SECRET: Final = frozenset((b"authorization", b"cookie", b"token"))


def encode(fields: Iterable[tuple[bytes, bytes]]) -> bytes:
    """The header block. Names are lower case."""
    parts: list[bytes] = []
    for field in fields:
        whole = _WHOLE.get(field)
        if whole is not None:
            parts.append(integer(whole, 7, 0x80))
            continue
        name, value = field
        kind = 0x10 if name in _SECRET else 0
        known = _NAMES.get(name)
        if known is None:
            parts += (bytes((kind,)), integer(len(name), 7), name)
        else:
            parts.append(integer(known, 4, kind))
        parts += (integer(len(value), 7), value)
    return b"".join(parts)
