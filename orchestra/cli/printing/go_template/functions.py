"""The functions that a template can call. Each raises Mistake for a value that it does not accept."""

import base64
import operator
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final, NamedTuple
from urllib.parse import quote_plus

from orchestra.cli.printing.go_template.formats import joined, printf, shown, type_name
from orchestra.cli.printing.go_template.tokens import Mistake, decoded, encoded

_HTML: Final = str.maketrans(
    {"<": "&lt;", ">": "&gt;", "&": "&amp;", "'": "&#39;", '"': "&#34;", "\0": "\ufffd"}
)


class Function(NamedTuple):
    """A function that a template can call, with what is needed to check a call and to count its cost."""

    call: Callable[..., Any]
    # The smallest and the largest number of arguments.
    least: int
    most: int = 100
    # Whether it reads every item of the lists and maps that it gets, so that each item counts as a step.
    reads_all: bool = False


def _of(value: Any, *types: type) -> Any:
    if type(value) not in types:
        raise Mistake(f"expected {' or '.join(type_name(each()) for each in types)}, got {type_name(value)}")
    return value


def _items(value: Any) -> Any:
    return encoded(value) if isinstance(_of(value, list, dict, str), str) else value


def _index(value: Any, *keys: Any) -> Any:
    for key in keys:
        value = _items(value)
        if isinstance(value, dict):
            value = value.get(_of(key, str))
        elif 0 <= _of(key, int) < len(value):
            value = value[key]
        else:
            raise Mistake(f"index out of range: {key}")
    return value


def _exists(value: Any, *keys: Any) -> bool:
    try:
        return _index(value, *keys) is not None
    except Mistake:
        return False


def _slice(value: Any, start: Any = 0, *ends: Any) -> Any:
    items = _items(_of(value, list, str))
    (end,) = ends or (len(items),)
    if not 0 <= _of(start, int) <= _of(end, int) <= len(items):
        raise Mistake(f"{start} to {end} is out of range: the length is {len(items)}")
    return decoded(items[start:end]) if isinstance(value, str) else items[start:end]


def _equal(one: Any, *others: Any) -> bool:
    return any(
        one is other if None in (one, other) else _of(one, str, int, float, bool) == _of(other, type(one))
        for other in others
    )


def _ordered(holds: Callable[[Any, Any], bool], one: Any, other: Any) -> bool:
    return holds(_of(one, str, int, float), _of(other, type(one)))


def _base64_decoded(text: Any) -> str:
    try:
        return decoded(base64.b64decode(_of(text, str).replace("\n", ""), validate=True))
    except ValueError:
        raise Mistake("the text is not base64") from None


# `and` and `or` are in template.py, because they do not evaluate all their arguments.
FUNCTIONS: Final[Mapping[str, Function]] = {
    "not": Function(operator.not_, 1, 1),
    "eq": Function(_equal, 2),
    "ne": Function(lambda one, other: not _equal(one, other), 2, 2),
    **{name: Function(partial(_ordered, getattr(operator, name)), 2, 2) for name in ("lt", "le", "gt", "ge")},
    "len": Function(lambda value: len(_items(value)), 1, 1),
    "index": Function(_index, 1),
    "exists": Function(_exists, 1),
    "slice": Function(_slice, 1, 3),
    "base64decode": Function(_base64_decoded, 1, 1),
    "print": Function(joined, 0, reads_all=True),
    "println": Function(lambda *values: " ".join(map(shown, values)) + "\n", 0, reads_all=True),
    "printf": Function(lambda form, *values: printf(_of(form, str), *values), 1, reads_all=True),
    "html": Function(lambda *values: joined(*values).translate(_HTML), 0, reads_all=True),
    "urlquery": Function(lambda *values: quote_plus(encoded(joined(*values))), 0, reads_all=True),
}
