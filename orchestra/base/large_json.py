"""Parses and writes the JSON of API objects so that a large object does not block the event loop.

The C code of the module `json` holds the GIL for a whole document, even in a worker thread. For an object of
the maximum size that the API accepts, that can take half a second. So in a worker thread, a document with
many values goes through the Python code of `json`, which is slower but lets Python switch threads. The
results are the same.
"""

import heapq
import json
import json.scanner
from collections.abc import Callable
from typing import Any, Final

from orchestra.base.offloading import YIELD_HOOK

# The most JSON values for one call of the C code, which takes about ten milliseconds for this many.
VALUES_PER_C_CALL_MAX: Final = 10_000
_CONTAINERS: Final = (dict, list, tuple)


def _is_on_event_loop() -> bool:
    """Whether the caller is on the event loop, which the slower Python code would only block longer."""
    # Only worker threads set this context variable. Its value does not matter here.
    return YIELD_HOOK.get() is None


def loads(text: str | bytes, **options: Any) -> Any:
    """Does what `json.loads` does."""
    # Each value takes at least one character, so a short text cannot have too many.
    if len(text) <= VALUES_PER_C_CALL_MAX or _is_on_event_loop():
        return json.loads(text, **options)
    if isinstance(text, bytes):
        text = text.decode(json.detect_encoding(text), "surrogatepass")
    if text.count(",") + text.count("[") + text.count("{") <= VALUES_PER_C_CALL_MAX:
        return json.loads(text, **options)
    return _InterruptibleDecoder(**options).decode(text)


class _InterruptibleDecoder(json.JSONDecoder):
    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        # The Python scanner accepts all Unicode digits, but JSON allows only ASCII digits.
        self.parse_int = _ascii_only(self.parse_int)
        self.parse_float = _ascii_only(self.parse_float)
        # `json` documents no way to choose its Python scanner.
        self.scan_once = json.scanner.py_make_scanner(self)  # type: ignore[attr-defined]


def _ascii_only(parse: Callable[[str], Any]) -> Callable[[str], Any]:
    """Wraps a number parser so that it raises UnicodeEncodeError, a ValueError, for non-ASCII digits."""
    return lambda number: parse(number.encode("ascii").decode())


def encoder(*, sort_keys: bool = False, **options: Any) -> Callable[[Any], str]:
    """Returns a function that writes compact JSON. The options are those of `json.JSONEncoder`."""
    c_encoder = json.JSONEncoder(separators=(",", ":"), sort_keys=sort_keys, **options)

    def encode(value: Any) -> str:
        if _is_on_event_loop() or not _has_many_values(value):
            return c_encoder.encode(value)
        # Its `iterencode` runs Python code. It does not sort, because sorting many keys is one long C call.
        python_encoder = json.JSONEncoder(separators=(",", ":"), **options)
        return "".join(python_encoder.iterencode(_with_sorted_keys(value) if sort_keys else value))

    return encode


def _has_many_values(value: Any) -> bool:
    """Whether a value contains more than VALUES_PER_C_CALL_MAX values. It stops counting at that limit."""
    level = [value] if isinstance(value, _CONTAINERS) else []
    count = 0
    while level:
        count += sum(map(len, level))
        if count > VALUES_PER_C_CALL_MAX:
            return True
        members = (each.values() if isinstance(each, dict) else each for each in level)
        level = [child for each in members for child in each if isinstance(child, _CONTAINERS)]
    return False


def _with_sorted_keys(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: _with_sorted_keys(value[key]) for key in _sorted_in_runs(list(value))}
    return [_with_sorted_keys(item) for item in value] if isinstance(value, _CONTAINERS) else value


def _sorted_in_runs(keys: list[str]) -> list[str]:
    """Sorts short runs and merges them in Python, to avoid one long C call."""
    if len(keys) <= VALUES_PER_C_CALL_MAX:
        return sorted(keys)
    runs = [
        sorted(keys[start : start + VALUES_PER_C_CALL_MAX])
        for start in range(0, len(keys), VALUES_PER_C_CALL_MAX)
    ]
    return list(heapq.merge(*runs))
