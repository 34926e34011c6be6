"""Serializes JSON values that contain *parts*: `bytes` that are JSON text already.

The pods of a workload share most of their nested messages, so caching those as parts halves a list's work.
"""

from collections.abc import Callable
from typing import Any, Final, TypeAlias

from google.protobuf.message import Message

from orchestra.base import large_json
from orchestra.base.memo import Memo

# Returns a message's JSON text, or None for null.
_ToText: TypeAlias = Callable[[Any], bytes | None]

# Serializes a JSON value to text without spaces, as the API sends it. Unlike `json.dumps`, it does not hold
# the GIL for a whole large document when it is called in a worker thread.
compact: Final = large_json.encoder(ensure_ascii=False, check_circular=False)
# Holds a part's place. It cannot be mistaken, because protobuf's strings contain no surrogates.
_HOLE: Final = "\ud800"


def joined_text(value: Any) -> bytes:
    """Serializes a value whose strings are from protobuf's string fields, and which may contain parts."""
    parts: list[bytes] = []

    def leave_hole(part: bytes) -> str:
        parts.append(part)
        return _HOLE

    encode = large_json.encoder(ensure_ascii=False, check_circular=False, default=leave_hole)
    first, *pieces = encode(value).split(f'"{_HOLE}"')
    return first.encode() + b"".join(
        [part + piece.encode() for part, piece in zip(parts, pieces, strict=True)]
    )


def embedded_text(value: Any) -> bytes | None:
    """Serializes JSON that a message stores as text. An unpaired surrogate in it becomes a valid escape."""
    return None if value is None else compact(value).encode(errors="backslashreplace")


def cached_part(to_text: _ToText) -> _ToText:
    return lambda message: _parts[to_text, type(message), message.SerializeToString()]


def _new_part(key: tuple[_ToText, type[Message], bytes]) -> tuple[bytes | None, int]:
    to_text, message_type, encoded = key
    text = to_text(message_type.FromString(encoded))
    return text, len(encoded) + len(text or b"")


_parts: Final = Memo(_new_part, bytes_max=2 << 20)
