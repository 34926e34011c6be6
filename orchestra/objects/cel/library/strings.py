"""The functions of strings, including the searches for patterns. Positions count characters."""

from collections.abc import Sequence
from itertools import islice
from typing import Any, Final

from orchestra.objects.cel import patterns
from orchestra.objects.cel.budget import Run
from orchestra.objects.cel.errors import EvalError
from orchestra.objects.cel.library.costs import pattern_cost, reading, reading_first
from orchestra.objects.cel.library.overloads import function, method
from orchestra.objects.cel.types import BOOL, INT, STRING, list_of
from orchestra.objects.cel.values import shown, utf8

# Unicode's White_Space. Python's strip() takes four more.
_SPACES: Final = (
    "\t\n\v\f\r \x85\xa0\u1680\u2000\u2001\u2002\u2003\u2004\u2005\u2006\u2007\u2008\u2009\u200a"
    "\u2028\u2029\u202f\u205f\u3000"
)
_QUOTED: Final = str.maketrans(
    {plain: "\\" + name for plain, name in zip('\a\b\f\n\r\t\v\\"', 'abfnrtv\\"', strict=True)}
)
_PATTERNS_KEPT: Final = 32


def quoted(run: Run, text: str) -> str:
    """A string as a literal."""
    run.allocate(2 * len(text))
    return f'"{text.translate(_QUOTED)}"'


def _within(text: str, index: int) -> int:
    if not 0 <= index <= len(text):
        raise EvalError(f"index out of range: {index}")
    return index


def _substring(run: Run, text: str, start: int, end: int | None = None) -> str:
    if end is not None and start > end:
        raise EvalError(f"invalid substring range. start: {start}, end: {end}")
    return text[_within(text, start) : None if end is None else _within(text, end)]


def _index_of(run: Run, text: str, part: str, start: int = 0) -> int:
    if not part:
        return start
    return text.find(part, _within(text, min(start, len(text))))


def _last_index_of(run: Run, text: str, part: str, start: int | None = None) -> int:
    if not part:
        return len(text) if start is None else start
    # Searching backwards is not linear.
    run.work(len(text) * len(part) >> 9)
    if start is None:
        return text.rfind(part)
    return -1 if start >= len(text) else text.rfind(part, 0, _within(text, start) + len(part))


def _replace(run: Run, text: str, old: str, new: str, limit: int = -1) -> str:
    count = text.count(old) if limit < 0 else min(limit, text.count(old))
    run.allocate(len(text) + count * len(new))
    return text.replace(old, new, count)


def _split(run: Run, text: str, separator: str, limit: int = -1) -> list[str]:
    count = text.count(separator) + 1 if separator else len(text)
    count = count if limit < 0 else min(count, limit)
    run.work(count)
    if not count:
        return []
    return text.split(separator, count - 1) if separator else [*text[: count - 1], text[count - 1 :]]


def _join(run: Run, items: Sequence[Any], separator: str = "") -> str:
    run.work(len(items))
    for item in items:
        if type(item) is not str:
            raise EvalError(f"join: invalid input: {shown(item)}")
    length = sum(map(len, items)) + len(separator) * max(len(items) - 1, 0)
    run.charge(reading(2 * length) - 1)
    return separator.join(items)


def _pattern(run: Run, text: str, source: str) -> patterns.Pattern:
    """Compiles a pattern, and spends the work of one search of the text."""
    found: patterns.Pattern | None = run.patterns.get(source)
    if found is None:
        try:
            found = patterns.compiled(source, run.work)
        except patterns.PatternError as error:
            raise EvalError(str(error)) from None
        if len(run.patterns) < _PATTERNS_KEPT:
            run.patterns[source] = found
    run.work(8 + found.work(text))
    return found


def _matches(run: Run, text: str, source: str) -> bool:
    return _pattern(run, text, source).search(text)


def _find_all(run: Run, text: str, source: str, limit: int = -1) -> list[str]:
    pattern = _pattern(run, text, source)
    found = []
    for match in islice(pattern.find_all(text), None if limit < 0 else min(limit, len(text) + 1)):
        # Each match may have looked at the whole rest of the text.
        run.work(8 + (len(text) >> 10))
        found.append(match)
    return found


def _search_cost(text: str, pattern: str, *_: Any) -> int:
    return pattern_cost(len(text), len(pattern))


def _twice(text: str, *_: Any) -> int:
    return reading(2 * len(text))


def _rounded_down(text: str, *_: Any) -> int:
    return len(text) // 10


_TWO: Final = (STRING, STRING)
_TEXTS: Final = list_of(STRING)
OVERLOADS: Final = (
    method(
        "contains",
        _TWO,
        BOOL,
        lambda _, text, part: part in text,
        lambda a, b: reading(len(a)) * reading(len(b)),
    ),
    method("startsWith", _TWO, BOOL, lambda _, text, part: text.startswith(part), reading_first),
    method("endsWith", _TWO, BOOL, lambda _, text, part: text.endswith(part), reading_first),
    method("charAt", (STRING, INT), STRING, lambda _, text, at: text[_within(text, at) : at + 1]),
    method("lowerAscii", (STRING,), STRING, lambda _, text: utf8(text).lower().decode(), reading_first),
    method("upperAscii", (STRING,), STRING, lambda _, text: utf8(text).upper().decode(), reading_first),
    method("trim", (STRING,), STRING, lambda _, text: text.strip(_SPACES), reading_first),
    function("strings.quote", (STRING,), STRING, quoted, reading_first),
    *(
        overload
        for more in ((), (INT,))
        for overload in (
            method("indexOf", (*_TWO, *more), INT, _index_of, _rounded_down),
            method("lastIndexOf", (*_TWO, *more), INT, _last_index_of, _rounded_down),
            method("substring", (STRING, INT, *more), STRING, _substring, reading_first),
            method("replace", (*_TWO, STRING, *more), STRING, _replace, _twice),
            method("split", (*_TWO, *more), _TEXTS, _split, _twice),
            method("findAll", (*_TWO, *more), _TEXTS, _find_all, _search_cost),
        )
    ),
    method("join", (_TEXTS,), STRING, _join),
    method("join", (_TEXTS, STRING), STRING, _join),
    function("matches", _TWO, BOOL, _matches, _search_cost),
    method("matches", _TWO, BOOL, _matches, _search_cost),
    method(
        "find", _TWO, STRING, lambda run, text, source: "".join(_find_all(run, text, source, 1)), _search_cost
    ),
)
