"""The functions that a template of `-o go-template` can call: Go's built-in ones, and kubectl's additions.

Each raises TemplateError for a value that it does not accept. As in Go, strings are indexed by bytes.
"""

import base64
import operator
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final, NamedTuple
from urllib.parse import quote_plus

from orchestra.cli.printing.go_template.formats import format_value, printf, sprint, type_name
from orchestra.cli.printing.go_template.tokens import TemplateError, from_go_bytes, to_go_bytes

_HTML: Final = str.maketrans(
    {"<": "&lt;", ">": "&gt;", "&": "&amp;", "'": "&#39;", '"': "&#34;", "\0": "\ufffd"}
)


class Function(NamedTuple):
    """A function that a template can call, with what is needed to check a call and to count its cost."""

    call: Callable[..., Any]
    # The smallest and the largest number of arguments. Variadic functions use the default maximum.
    arguments_min: int
    arguments_max: int = 100
    # Whether it reads every item of its list and map arguments. A template that takes too many steps is
    # aborted, and each such item counts as a step.
    reads_all: bool = False


def _require_type(value: Any, *types: type) -> Any:
    if type(value) not in types:
        # `type_name` takes a value, so it is given the empty value of each type.
        expected = " or ".join(type_name(each()) for each in types)
        raise TemplateError(f"expected {expected}, got {type_name(value)}")
    return value


def _items(value: Any) -> Any:
    """Returns a list or a map as it is, and a string as bytes."""
    return to_go_bytes(value) if isinstance(_require_type(value, list, dict, str), str) else value


def _index(value: Any, *keys: Any) -> Any:
    for key in keys:
        value = _items(value)
        if isinstance(value, dict):
            value = value.get(_require_type(key, str))
        elif 0 <= _require_type(key, int) < len(value):
            value = value[key]
        else:
            raise TemplateError(f"index out of range: {key}")
    return value


def _exists(value: Any, *keys: Any) -> bool:
    try:
        return _index(value, *keys) is not None
    except TemplateError:
        return False


def _slice(value: Any, start: Any = 0, *ends: Any) -> Any:
    items = _items(_require_type(value, list, str))
    (end,) = ends or (len(items),)
    if not 0 <= _require_type(start, int) <= _require_type(end, int) <= len(items):
        raise TemplateError(f"{start} to {end} is out of range: the length is {len(items)}")
    return from_go_bytes(items[start:end]) if isinstance(value, str) else items[start:end]


def _equal(first: Any, *others: Any) -> bool:
    return any(
        first is other
        if None in (first, other)
        else _require_type(first, str, int, float, bool) == _require_type(other, type(first))
        for other in others
    )


def _compare(comparison: Callable[[Any, Any], bool], first: Any, other: Any) -> bool:
    return comparison(_require_type(first, str, int, float), _require_type(other, type(first)))


def _base64_decoded(text: Any) -> str:
    try:
        return from_go_bytes(base64.b64decode(_require_type(text, str).replace("\n", ""), validate=True))
    except ValueError:
        raise TemplateError("the text is not base64") from None


# The numbers are `arguments_min` and `arguments_max`.
# `and` and `or` are in template.py, because they do not evaluate all their arguments.
FUNCTIONS: Final[Mapping[str, Function]] = {
    "not": Function(operator.not_, 1, 1),
    "eq": Function(_equal, 2),
    "ne": Function(lambda first, other: not _equal(first, other), 2, 2),
    **{name: Function(partial(_compare, getattr(operator, name)), 2, 2) for name in ("lt", "le", "gt", "ge")},
    "len": Function(lambda value: len(_items(value)), 1, 1),
    "index": Function(_index, 1),
    "exists": Function(_exists, 1),
    "slice": Function(_slice, 1, 3),
    "base64decode": Function(_base64_decoded, 1, 1),
    "print": Function(sprint, 0, reads_all=True),
    "println": Function(lambda *values: " ".join(map(format_value, values)) + "\n", 0, reads_all=True),
    "printf": Function(
        lambda format_string, *values: printf(_require_type(format_string, str), *values), 1, reads_all=True
    ),
    "html": Function(lambda *values: sprint(*values).translate(_HTML), 0, reads_all=True),
    "urlquery": Function(lambda *values: quote_plus(to_go_bytes(sprint(*values))), 0, reads_all=True),
}
