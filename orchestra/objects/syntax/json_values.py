"""Parses the JSON of a request quickly, within limits, and finds the keys that it repeats.

`json_reader` is for files: it knows lines, and is twenty times slower.
"""

from collections.abc import Iterator
from itertools import islice
from typing import Any, Final, NoReturn

from orchestra.base import large_json
from orchestra.base.errors import BadRequest, too_many_values
from orchestra.objects.syntax.tree import DEPTH_MAX, PROBLEMS_MAX, VALUES_MAX, TreePath

_BOM: Final = b"\xef\xbb\xbf"
_WINDOW_BYTES: Final = 64 << 10
_HOLDERS: Final = (dict, list)


class NotJson(BadRequest):
    """A text breaks the syntax of JSON."""


class _Repeating(dict[str, Any]):
    """A JSON object in which some keys stood more than once. The last value counts, at the last place."""

    repeated: list[str]


def load_json(data: bytes, subject: str, values_max: int = VALUES_MAX) -> tuple[Any, list[TreePath]]:
    """Returns the value of a text, and the paths of repeated keys. `subject` names the text in errors.

    Raises: NotJson, and BadRequest beyond DEPTH_MAX levels or `values_max` values.
    """
    repeats = False

    def mapping(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        nonlocal repeats
        made = dict(pairs)
        if len(made) == len(pairs):
            return made
        last_first = dict.fromkeys(key for key, _ in reversed(pairs))
        repeats, marked = True, _Repeating((key, made[key]) for key in reversed(last_first))
        marked.repeated = list(dict.fromkeys(key for key, _ in pairs if made.pop(key, marked) is marked))
        return marked

    # As Go does, it replaces what is not UTF-8.
    text = data.removeprefix(_BOM).decode(errors="replace")
    # This spares the memory of a text with millions of values. Each needs two bytes.
    if len(data) > 2 * values_max and _count_separators(data) > values_max:
        raise too_many_values(subject, values_max)
    try:
        value = large_json.loads(text, object_pairs_hook=mapping, parse_constant=_no_constant)
    except RecursionError:
        raise _too_deep(subject) from None
    except ValueError as error:
        raise NotJson(f"{subject} is not JSON: {error}") from None
    is_small = len(data) <= values_max and data.count(b"{") + data.count(b"[") <= DEPTH_MAX
    if not is_small:
        check_tree(value, subject, values_max)
    return value, sorted(islice(_repeated(value, ()), PROBLEMS_MAX), key=len) if repeats else []


def _count_separators(data: bytes) -> int:
    """Counts the commas outside of strings, each of which precedes a value."""
    plain = data.replace(b"\\\\", b"").replace(b'\\"', b"")
    count = quotes = 0
    for start in range(0, len(plain), _WINDOW_BYTES):
        parts = plain[start : start + _WINDOW_BYTES].split(b'"')
        count += b"".join(parts[quotes % 2 :: 2]).count(b",")
        quotes += len(parts) - 1
    return count


def _no_constant(word: str) -> NoReturn:
    raise ValueError(f"{word} is not a JSON number")


def check_tree(root: Any, subject: str, values_max: int) -> None:
    """Checks the depth and the size of a value. Raises: BadRequest."""
    level = [root] if isinstance(root, _HOLDERS) else []
    count = 0
    for _ in range(DEPTH_MAX):
        if (count := count + sum(map(len, level))) > values_max:
            raise too_many_values(subject, values_max)
        members = (each.values() if isinstance(each, dict) else each for each in level if each)
        if not (level := [child for each in members for child in each if isinstance(child, _HOLDERS)]):
            return
    raise _too_deep(subject)


def _repeated(value: Any, path: TreePath) -> Iterator[TreePath]:
    """The paths of the repeated keys in a checked list or object."""
    if isinstance(value, _Repeating):
        yield from ((*path, key) for key in value.repeated)
    for step, child in value.items() if isinstance(value, dict) else enumerate(value):
        if child and isinstance(child, _HOLDERS):
            yield from _repeated(child, (*path, step))


def _too_deep(subject: str) -> BadRequest:
    return BadRequest(f"{subject} is nested more than {DEPTH_MAX} levels deep")
