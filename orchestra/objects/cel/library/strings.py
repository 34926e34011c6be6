"""CEL's string functions, including the searches with regular expressions ("patterns").

Indexes count characters, not bytes. The amounts of work, such as 8 for each search, are rough estimates.
"""

from collections.abc import Sequence
from itertools import islice
from typing import Any, Final

from orchestra.objects.cel import patterns
from orchestra.objects.cel.budget import EvalRun
from orchestra.objects.cel.errors import EvalError
from orchestra.objects.cel.library.costs import first_argument_scan_cost, pattern_cost, scan_cost_of
from orchestra.objects.cel.library.overloads import function, method
from orchestra.objects.cel.text import utf8
from orchestra.objects.cel.types import BOOL, INT, STRING, list_of
from orchestra.objects.cel.values import format_for_error

# Unicode's White_Space characters. Python's `strip()` without an argument would also remove \x1c to \x1f.
_SPACES: Final = (
    "\t\n\v\f\r \x85\xa0\u1680\u2000\u2001\u2002\u2003\u2004\u2005\u2006\u2007\u2008\u2009\u200a"
    "\u2028\u2029\u202f\u205f\u3000"
)
_ESCAPES: Final = str.maketrans(
    {plain: "\\" + name for plain, name in zip('\a\b\f\n\r\t\v\\"', 'abfnrtv\\"', strict=True)}
)
# The number of compiled patterns that `run` caches, so that using them again is not charged as compiling.
_PATTERNS_KEPT_MAX: Final = 32


def quote_string(run: EvalRun, text: str) -> str:
    """Returns a string as a quoted CEL literal."""
    run.charge_string(2 * len(text))
    return f'"{text.translate(_ESCAPES)}"'


def _checked_index(text: str, index: int) -> int:
    if not 0 <= index <= len(text):
        raise EvalError(f"index out of range: {index}")
    return index


def _substring(run: EvalRun, text: str, start: int, end: int | None = None) -> str:
    if end is not None and start > end:
        raise EvalError(f"invalid substring range. start: {start}, end: {end}")
    return text[_checked_index(text, start) : None if end is None else _checked_index(text, end)]


def _index_of(run: EvalRun, text: str, part: str, start: int = 0) -> int:
    if not part:
        return start
    return text.find(part, _checked_index(text, min(start, len(text))))


def _last_index_of(run: EvalRun, text: str, part: str, start: int | None = None) -> int:
    if not part:
        return len(text) if start is None else start
    # In the worst case, `rfind` compares len(text) * len(part) characters. 512 of them are one unit of work.
    run.charge_work(len(text) * len(part) >> 9)
    if start is None:
        return text.rfind(part)
    return -1 if start >= len(text) else text.rfind(part, 0, _checked_index(text, start) + len(part))


def _replace(run: EvalRun, text: str, old: str, new: str, limit: int = -1) -> str:
    count = text.count(old) if limit < 0 else min(limit, text.count(old))
    run.charge_string(len(text) + count * len(new))
    return text.replace(old, new, count)


def _split(run: EvalRun, text: str, separator: str, limit: int = -1) -> list[str]:
    count = text.count(separator) + 1 if separator else len(text)
    count = count if limit < 0 else min(count, limit)
    run.charge_work(count)
    if not count:
        return []
    return text.split(separator, count - 1) if separator else [*text[: count - 1], text[count - 1 :]]


def _join(run: EvalRun, items: Sequence[Any], separator: str = "") -> str:
    run.charge_work(len(items))
    for item in items:
        if type(item) is not str:
            raise EvalError(f"join: invalid input: {format_for_error(item)}")
    length = sum(map(len, items)) + len(separator) * max(len(items) - 1, 0)
    # The evaluator charges 1 for the call itself, so this makes the total `scan_cost_of(2 * length)`.
    run.charge_cost(scan_cost_of(2 * length) - 1)
    return separator.join(items)


def _pattern(run: EvalRun, source: str) -> patterns.Pattern:
    """Compiles the pattern `source`, and charges the fixed work of a search."""
    pattern: patterns.Pattern | None = run.patterns.get(source)
    if pattern is None:
        try:
            pattern = patterns.compile_pattern(source, run.charge_work)
        except patterns.PatternError as error:
            raise EvalError(str(error)) from None
        if len(run.patterns) < _PATTERNS_KEPT_MAX:
            run.patterns[source] = pattern
    run.charge_work(8)
    return pattern


def _spend_on_search(run: EvalRun) -> patterns.Spend:
    return lambda steps: run.charge_work(steps // patterns.STEPS_PER_WORK)


def _matches(run: EvalRun, text: str, source: str) -> bool:
    return _pattern(run, source).search(text, _spend_on_search(run))


def _find_all(run: EvalRun, text: str, source: str, limit: int = -1) -> list[str]:
    found = _pattern(run, source).find_all(text, _spend_on_search(run))
    matches = []
    for match in islice(found, None if limit < 0 else min(limit, len(text) + 1)):
        # Finding one match may scan the rest of the text. 1024 characters are one unit of work.
        run.charge_work(8 + (len(text) >> 10))
        matches.append(match)
    return matches


def _search_cost(text: str, pattern: str, *_: Any) -> int:
    return pattern_cost(len(text), len(pattern))


def _double_scan_cost(text: str, *_: Any) -> int:
    """Returns the cost of `replace` and `split`, which count as reading the string twice."""
    return scan_cost_of(2 * len(text))


def _index_of_cost(text: str, *_: Any) -> int:
    return len(text) // 10


_TWO_STRINGS: Final = (STRING, STRING)
_STRING_LIST: Final = list_of(STRING)


def _escape_key(run: EvalRun, key: str) -> str:
    run.charge_string(2 * len(key))
    return key.replace("~", "~0").replace("/", "~1")


OVERLOADS: Final = (
    function("jsonpatch.escapeKey", (STRING,), STRING, _escape_key, first_argument_scan_cost),
    method(
        "contains",
        _TWO_STRINGS,
        BOOL,
        lambda _, text, part: part in text,
        lambda a, b: scan_cost_of(len(a)) * scan_cost_of(len(b)),
    ),
    method(
        "startsWith",
        _TWO_STRINGS,
        BOOL,
        lambda _, text, part: text.startswith(part),
        first_argument_scan_cost,
    ),
    method(
        "endsWith", _TWO_STRINGS, BOOL, lambda _, text, part: text.endswith(part), first_argument_scan_cost
    ),
    method("charAt", (STRING, INT), STRING, lambda _, text, at: text[_checked_index(text, at) : at + 1]),
    method(
        "lowerAscii", (STRING,), STRING, lambda _, text: utf8(text).lower().decode(), first_argument_scan_cost
    ),
    method(
        "upperAscii", (STRING,), STRING, lambda _, text: utf8(text).upper().decode(), first_argument_scan_cost
    ),
    method("trim", (STRING,), STRING, lambda _, text: text.strip(_SPACES), first_argument_scan_cost),
    function("strings.quote", (STRING,), STRING, quote_string, first_argument_scan_cost),
    *(
        overload
        # Each of these methods has an optional last argument of type int.
        for optional_int in ((), (INT,))
        for overload in (
            method("indexOf", (*_TWO_STRINGS, *optional_int), INT, _index_of, _index_of_cost),
            method("lastIndexOf", (*_TWO_STRINGS, *optional_int), INT, _last_index_of, _index_of_cost),
            method("substring", (STRING, INT, *optional_int), STRING, _substring, first_argument_scan_cost),
            method("replace", (*_TWO_STRINGS, STRING, *optional_int), STRING, _replace, _double_scan_cost),
            method("split", (*_TWO_STRINGS, *optional_int), _STRING_LIST, _split, _double_scan_cost),
            method("findAll", (*_TWO_STRINGS, *optional_int), _STRING_LIST, _find_all, _search_cost),
        )
    ),
    method("join", (_STRING_LIST,), STRING, _join),
    method("join", (_STRING_LIST, STRING), STRING, _join),
    function("matches", _TWO_STRINGS, BOOL, _matches, _search_cost),
    method("matches", _TWO_STRINGS, BOOL, _matches, _search_cost),
    method(
        "find",
        _TWO_STRINGS,
        STRING,
        lambda run, text, source: "".join(_find_all(run, text, source, limit=1)),
        _search_cost,
    ),
)
