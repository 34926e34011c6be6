"""Parses and writes the JSON of objects so that a large one does not pause the event loop.

The C code of the module `json` keeps the interpreter's lock for a whole document, which is half a second for
the largest object, even in a thread. So in a thread of `compute_in_thread`, a document with many values goes
through that module's Python code, which is slower and can be interrupted. The results are the same.
"""

import heapq
import json
import json.scanner
from collections.abc import Callable
from typing import Any, Final

from orchestra.base.offloading import PAUSE

# The C code takes about ten milliseconds for this many values.
VALUES_AT_ONCE: Final = 10_000
_CONTAINERS: Final = (dict, list, tuple)


def loads(text: str | bytes, **options: Any) -> Any:
    """Does what `json.loads` does."""
    if len(text) <= VALUES_AT_ONCE or PAUSE.get() is None:
        return json.loads(text, **options)
    if isinstance(text, bytes):
        text = text.decode(json.detect_encoding(text), "surrogatepass")
    if text.count(",") + text.count("[") + text.count("{") <= VALUES_AT_ONCE:
        return json.loads(text, **options)
    return _InterruptibleDecoder(**options).decode(text)


class _InterruptibleDecoder(json.JSONDecoder):
    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        # The Python scanner takes digits of any script, which JSON does not have.
        self.parse_int = _ascii_only(self.parse_int)
        self.parse_float = _ascii_only(self.parse_float)
        self.scan_once = json.scanner.py_make_scanner(self)  # type: ignore[attr-defined]


def _ascii_only(parse: Callable[[str], Any]) -> Callable[[str], Any]:
    return lambda number: parse(number.encode("ascii").decode())


def encoder(*, sort_keys: bool = False, **options: Any) -> Callable[[Any], str]:
    """Returns a function that writes compact JSON. The options are those of `json.JSONEncoder`."""
    at_once = json.JSONEncoder(separators=(",", ":"), sort_keys=sort_keys, **options)
    in_pieces = json.JSONEncoder(separators=(",", ":"), **options)

    def encode(value: Any) -> str:
        if PAUSE.get() is None or not _has_many_values(value):
            return at_once.encode(value)
        return "".join(in_pieces.iterencode(_with_sorted_keys(value) if sort_keys else value))

    return encode


def _has_many_values(value: Any) -> bool:
    """Whether a value holds more than VALUES_AT_ONCE others. It looks at no more than that."""
    level = [value] if isinstance(value, _CONTAINERS) else []
    count = 0
    while level:
        count += sum(map(len, level))
        if count > VALUES_AT_ONCE:
            return True
        members = (each.values() if isinstance(each, dict) else each for each in level)
        level = [child for each in members for child in each if isinstance(child, _CONTAINERS)]
    return False


def _with_sorted_keys(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: _with_sorted_keys(value[key]) for key in _sorted_in_runs(list(value))}
    return [_with_sorted_keys(item) for item in value] if isinstance(value, _CONTAINERS) else value


def _sorted_in_runs(keys: list[str]) -> list[str]:
    """Sorts without one long call of C code."""
    if len(keys) <= VALUES_AT_ONCE:
        return sorted(keys)
    runs = [sorted(keys[start : start + VALUES_AT_ONCE]) for start in range(0, len(keys), VALUES_AT_ONCE)]
    return list(heapq.merge(*runs))
