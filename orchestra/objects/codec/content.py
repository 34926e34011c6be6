"""The content of a custom object: all its top-level fields but apiVersion, kind and metadata, as JSON.

Equal values have equal bytes, so that objects compare with `==`, and a response splices the bytes in.
"""

from typing import Any, Final

from orchestra.base import large_json
from orchestra.base.errors import BadRequest
from orchestra.base.lazy_patterns import lazy_pattern

# The top-level fields that are not content.
ENVELOPE: Final = ("apiVersion", "kind", "metadata")

_dumps = large_json.encoder(sort_keys=True, ensure_ascii=False, allow_nan=False, check_circular=False)
# Finds every number that Go would write otherwise, and some strings.
_ODD_NUMBER: Final = lazy_pattern(r"[0-9](?:\.0[,\]}]|e\+|[0-9]{18})")
_MATCH_CHARS_MAX: Final = 19
_WINDOW_CHARS: Final = 64 << 10
_SURROGATE: Final = lazy_pattern("[\ud800-\udfff]")
_INT64: Final = range(-(2**63), 2**63)


def content_of(obj: Any) -> dict[str, Any]:
    """Parses the content of a CustomObject that the server has written. The caller may change the result."""
    found: dict[str, Any] = large_json.loads(obj.content or b"{}")
    return found


def encoded_content(document: dict[str, Any]) -> bytes:
    """Encodes the content of an object's JSON. Raises: BadRequest for what JSON cannot hold.

    Numbers are Go's: integers of 64 bits are exact, larger ones become floats, and 1.0 is 1.
    """
    content = {name: value for name, value in document.items() if name not in ENVELOPE}
    if not content:
        return b""
    try:
        text = _text(content)
        if _has_odd_number(text):
            text = _dumps(_with_go_numbers(large_json.loads(text)))
    except (TypeError, ValueError, OverflowError, RecursionError) as error:
        raise BadRequest(f"the object cannot be written as JSON: {error!s:.200}") from None
    try:
        return text.encode()
    except UnicodeEncodeError:
        # Go replaces half of a surrogate pair too.
        return _SURROGATE.sub("\ufffd", text).encode()


def _has_odd_number(text: str) -> bool:
    """Searches in overlapping windows, because one search of a long text would pause the event loop."""
    starts = range(0, len(text), _WINDOW_CHARS)
    return any(_ODD_NUMBER.search(text, start, start + _WINDOW_CHARS + _MATCH_CHARS_MAX) for start in starts)


def _text(content: dict[str, Any]) -> str:
    try:
        return _dumps(content)
    except TypeError:
        # YAML has keys that are no strings, and these cannot be sorted among strings.
        return _dumps(large_json.loads(large_json.encoder()(content)))


def _with_go_numbers(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _with_go_numbers(member) for name, member in value.items()}
    if isinstance(value, list):
        return [_with_go_numbers(item) for item in value]
    if type(value) is int and value not in _INT64:
        value = float(value)
    if type(value) is float and value.is_integer() and abs(value) < 1e21:
        from decimal import Decimal

        return int(Decimal(repr(value)))
    return value
