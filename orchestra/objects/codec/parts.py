"""Serializes JSON values that contain *parts*: `bytes` that are JSON text already.

The pods of a workload share most of their nested messages, so those are cached as parts.
"""

import re
from collections.abc import Callable
from itertools import chain
from typing import Any, Final, TypeAlias

from google.protobuf.message import Message

from orchestra.base import large_json
from orchestra.base.memo import BoundedCache

# Returns a message's JSON text, or None for null.
_ToText: TypeAlias = Callable[[Any], bytes | None]

# Serializes a JSON value to text without spaces, as the API sends it. Unlike `json.dumps`, it does not hold
# the GIL for a whole large document when it is called in a worker thread.
compact: Final = large_json.encoder(ensure_ascii=False, check_circular=False)
# Holds a part's place. It cannot be mistaken, because protobuf's strings contain no surrogates.
_HOLE: Final = "\ud800"
_HOLE_TEXT: Final = f'"{_HOLE}"'.encode(errors="surrogatepass")
# The containers and volumes of a workload's pods differ only in this random name. So a message and its text
# are cached as the pieces around it.
_TOKEN_VOLUME: Final = re.compile(rb"kube-api-access-[a-z0-9]{5}")
_ABSENT_NAME: Final = b"kube-api-access-00000"
_pieces: Final[BoundedCache[tuple[object, ...], list[bytes]]] = BoundedCache(bytes_max=2 << 20)


def joined_text(value: Any) -> bytes:
    """Serializes a value whose strings are from protobuf's string fields, and which may contain parts."""
    parts: list[bytes] = []

    def leave_hole(part: bytes) -> str:
        parts.append(part)
        return _HOLE

    encode = large_json.encoder(ensure_ascii=False, check_circular=False, default=leave_hole)
    around = encode(value).encode(errors="surrogatepass").split(_HOLE_TEXT)
    parts.append(b"")
    return b"".join(chain.from_iterable(zip(around, parts, strict=True)))


def embedded_text(value: Any) -> bytes | None:
    """Serializes JSON that a message stores as text. An unpaired surrogate in it becomes a valid escape."""
    return None if value is None else compact(value).encode(errors="backslashreplace")


def cached_part(to_text: _ToText) -> _ToText:
    def part(message: Message) -> bytes | None:
        encoded = message.SerializeToString()
        found = _TOKEN_VOLUME.search(encoded)
        name = found[0] if found else _ABSENT_NAME
        key = (to_text, *encoded.split(name))
        if pieces := _pieces.get(key):
            return name.join(pieces)
        text = to_text(message)
        # The counts differ if the name's bytes occur by chance, outside a string.
        if text is not None and text.count(name) == encoded.count(name):
            _pieces.put(key, text.split(name), len(encoded) + len(text))
        return text

    return part
