"""Parses the JSON body of an API request quickly, within limits of size and depth, and finds duplicate keys.

Files are parsed by `json_reader` instead, which records line numbers, and is twenty times slower.
"""

from collections.abc import Iterator
from itertools import islice
from typing import Any, Final, NoReturn

from orchestra.base import large_json
from orchestra.base.errors import BadRequest, too_many_values
from orchestra.objects.syntax.tree import DEPTH_MAX, DOCUMENT_VALUES_MAX, PROBLEMS_MAX, TreePath

_BOM: Final = b"\xef\xbb\xbf"
_WINDOW_BYTES: Final = 64 << 10
_CONTAINER_TYPES: Final = (dict, list)


class NotJson(BadRequest):
    """Raised for a text that is not valid JSON."""


class _DictWithDuplicates(dict[str, Any]):
    """A JSON object that had duplicate keys. Each key has the value and position of its last occurrence."""

    # The keys that occurred more than once.
    repeated: list[str]


def load_json(data: bytes, subject: str, values_max: int = DOCUMENT_VALUES_MAX) -> tuple[Any, list[TreePath]]:
    """Returns the parsed value, and the paths of its duplicate keys. `subject` names the text in errors.

    At most PROBLEMS_MAX paths are returned, sorted by length.

    Raises: NotJson, and BadRequest beyond DEPTH_MAX levels or `values_max` values.
    """
    has_duplicates = False

    def mapping(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        nonlocal has_duplicates
        result = dict(pairs)
        if len(result) == len(pairs):
            return result
        keys_from_end = dict.fromkeys(key for key, _ in reversed(pairs))
        has_duplicates = True
        marked = _DictWithDuplicates((key, result[key]) for key in reversed(keys_from_end))
        # `pop` finds each key only once. When a key occurs again, it returns `marked`, used as a sentinel.
        marked.repeated = list(dict.fromkeys(key for key, _ in pairs if result.pop(key, marked) is marked))
        return marked

    # Invalid UTF-8 is replaced, as Go's JSON decoder does.
    text = data.removeprefix(_BOM).decode(errors="replace")
    # Reject a text with millions of values before parsing allocates memory for them. Each value takes at
    # least two bytes, so a shorter text needs no counting.
    if len(data) > 2 * values_max and _count_separators(data) > values_max:
        raise too_many_values(subject, values_max)
    try:
        value = large_json.loads(text, object_pairs_hook=mapping, parse_constant=_reject_constant)
    except RecursionError:
        raise _too_deep(subject) from None
    except ValueError as error:
        raise NotJson(f"{subject} is not JSON: {error}") from None
    is_surely_within_limits = len(data) <= values_max and data.count(b"{") + data.count(b"[") <= DEPTH_MAX
    if not is_surely_within_limits:
        check_depth_and_size(value, subject, values_max)
    return value, sorted(islice(_duplicate_paths(value, ()), PROBLEMS_MAX), key=len) if has_duplicates else []


def _count_separators(data: bytes) -> int:
    """Counts the commas outside of strings, each of which precedes a value."""
    # Without escaped backslashes and quotes, every remaining quote opens or closes a string.
    plain = data.replace(b"\\\\", b"").replace(b'\\"', b"")
    count = quotes = 0
    # Work in windows, so that splitting takes little memory.
    for start in range(0, len(plain), _WINDOW_BYTES):
        parts = plain[start : start + _WINDOW_BYTES].split(b'"')
        count += b"".join(parts[quotes % 2 :: 2]).count(b",")
        quotes += len(parts) - 1
    return count


def _reject_constant(word: str) -> NoReturn:
    raise ValueError(f"{word} is not a JSON number")


def check_depth_and_size(root: Any, subject: str, values_max: int) -> None:
    """Checks that a parsed value has at most DEPTH_MAX levels and `values_max` values. Raises: BadRequest."""
    # The lists and objects at the current depth.
    level = [root] if isinstance(root, _CONTAINER_TYPES) else []
    count = 0
    for _ in range(DEPTH_MAX):
        count += sum(map(len, level))
        if count > values_max:
            raise too_many_values(subject, values_max)
        members = (each.values() if isinstance(each, dict) else each for each in level if each)
        level = [child for each in members for child in each if isinstance(child, _CONTAINER_TYPES)]
        if not level:
            return
    raise _too_deep(subject)


def _duplicate_paths(value: Any, path: TreePath) -> Iterator[TreePath]:
    """Yields the paths of the duplicate keys in a list or object. It recurses, so check the depth first."""
    if isinstance(value, _DictWithDuplicates):
        yield from ((*path, key) for key in value.repeated)
    for step, child in value.items() if isinstance(value, dict) else enumerate(value):
        if child and isinstance(child, _CONTAINER_TYPES):
            yield from _duplicate_paths(child, (*path, step))


def _too_deep(subject: str) -> BadRequest:
    return BadRequest(f"{subject} is nested more than {DEPTH_MAX} levels deep")
