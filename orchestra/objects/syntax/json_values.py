"""Parses the JSON of a request quickly, within limits, and finds the keys that it repeats.

`json_reader` is for files: it knows lines, and is twenty times slower.
"""

import json
from typing import Any, Final, NoReturn

from orchestra.base.errors import BadRequest, too_many_values
from orchestra.objects.syntax.tree import DEPTH_MAX, PROBLEMS_MAX, VALUES_MAX, TreePath

_BOM: Final = b"\xef\xbb\xbf"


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
        if len(made := dict(pairs)) == len(pairs):
            return made
        last_first = dict.fromkeys(key for key, _ in reversed(pairs))
        repeats, marked = True, _Repeating((key, made[key]) for key in reversed(last_first))
        marked.repeated = list(dict.fromkeys(key for key, _ in pairs if made.pop(key, marked) is marked))
        return marked

    # As Go does, it replaces what is not UTF-8.
    text = data.removeprefix(_BOM).decode(errors="replace")
    try:
        value = json.loads(text, object_pairs_hook=mapping, parse_constant=_no_constant)
    except RecursionError:
        raise _too_deep(subject) from None
    except ValueError as error:
        raise NotJson(f"{subject} is not JSON: {error}") from None
    is_small = len(data) <= values_max and data.count(b"{") + data.count(b"[") <= DEPTH_MAX
    return value, [] if is_small and not repeats else check_tree(value, subject, values_max)


def _no_constant(word: str) -> NoReturn:
    raise ValueError(f"{word} is not a JSON number")


def check_tree(root: Any, subject: str, values_max: int) -> list[TreePath]:
    """Checks the depth and the size of a value, and returns the paths of repeated keys."""
    repeated: list[TreePath] = []
    pending: list[tuple[Any, TreePath]] = [(root, ())] if isinstance(root, dict | list) else []
    count = 0
    for value, path in pending:
        if len(path) >= DEPTH_MAX:
            raise _too_deep(subject)
        if (count := count + len(value)) > values_max:
            raise too_many_values(subject, values_max)
        if isinstance(value, _Repeating):
            repeated += ((*path, key) for key in value.repeated[: PROBLEMS_MAX - len(repeated)])
        children = value.items() if isinstance(value, dict) else enumerate(value)
        pending += ((child, (*path, step)) for step, child in children if isinstance(child, dict | list))
    return repeated


def _too_deep(subject: str) -> BadRequest:
    return BadRequest(f"{subject} is nested more than {DEPTH_MAX} levels deep")
