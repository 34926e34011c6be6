"""Encodes and parses the field `content` of CustomObject, the protobuf type that holds any custom resource.

The content is the JSON of all top-level fields except apiVersion, kind and metadata. The encoding is
canonical: equal values have equal bytes. So objects can be compared with `==`, and a response can include the
bytes without parsing them. Numbers are written as in Go, the language of Kubernetes' API server.
"""

import re
from typing import Any, Final

from orchestra.base import large_json
from orchestra.base.errors import BadRequest

# The top-level fields that are not content.
ENVELOPE: Final = ("apiVersion", "kind", "metadata")

_dumps = large_json.encoder(sort_keys=True, ensure_ascii=False, allow_nan=False, check_circular=False)
# Finds every number that Go would write differently: 1.0, 1e+16, and integers of 19 or more digits. It also
# matches inside some strings, which only costs time.
_NON_GO_NUMBER: Final = re.compile(r"[0-9](?:\.0[,\]}]|e\+|[0-9]{18})")
# The longest match of that pattern, and so the overlap of the windows in which a text is searched.
_MATCH_CHARS_MAX: Final = 19
_WINDOW_CHARS: Final = 64 << 10
_SURROGATE: Final = re.compile("[\ud800-\udfff]")
_INT64: Final = range(-(2**63), 2**63)


def content_of(obj: Any) -> dict[str, Any]:
    """Parses a CustomObject's content, which must be valid JSON. The caller may change the result."""
    found: dict[str, Any] = large_json.loads(obj.content or b"{}")
    return found


def encoded_content(document: dict[str, Any]) -> bytes:
    """Returns the `content` for a whole custom object. Raises: BadRequest if JSON cannot represent a value.

    Numbers are written as Go does: integers of 64 bits are exact, larger ones become floats, and 1.0 is 1.
    """
    content = {name: value for name, value in document.items() if name not in ENVELOPE}
    if not content:
        return b""
    try:
        text = _sorted_json(content)
        if _has_non_go_number(text):
            text = _dumps(_with_go_numbers(large_json.loads(text)))
    except (TypeError, ValueError, OverflowError, RecursionError) as error:
        raise BadRequest(f"the object cannot be written as JSON: {error!s:.200}") from None
    try:
        return text.encode()
    except UnicodeEncodeError:
        # Go also replaces an unpaired surrogate with U+FFFD.
        return _SURROGATE.sub("\ufffd", text).encode()


def _has_non_go_number(text: str) -> bool:
    """Searches in overlapping windows, because one search of a long text would hold the GIL for too long."""
    starts = range(0, len(text), _WINDOW_CHARS)
    return any(
        _NON_GO_NUMBER.search(text, start, start + _WINDOW_CHARS + _MATCH_CHARS_MAX) for start in starts
    )


def _sorted_json(content: dict[str, Any]) -> str:
    try:
        return _dumps(content)
    except TypeError:
        # YAML allows keys that are not strings, and these cannot be sorted among strings. An unsorted round
        # trip through JSON turns them into strings.
        unsorted_dumps = large_json.encoder()
        return _dumps(large_json.loads(unsorted_dumps(content)))


def _with_go_numbers(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _with_go_numbers(member) for name, member in value.items()}
    if isinstance(value, list):
        return [_with_go_numbers(item) for item in value]
    if type(value) is int and value not in _INT64:
        value = float(value)
    if type(value) is float and value.is_integer() and abs(value) < 1e21:
        from decimal import Decimal

        # Go writes the float 2.0**64 as 18446744073709552000, whereas int(value) is 18446744073709551616.
        return int(Decimal(repr(value)))
    return value
