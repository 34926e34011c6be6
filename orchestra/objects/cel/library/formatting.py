"""CEL's string method `format`, as in `"%s of %d".format([a, b])`, in the version that Kubernetes uses.

As in Go, a "clause" is a placeholder such as `%.2f`, and its "verb" is the final letter.
"""

import math
import re
from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

from orchestra.objects.cel.budget import EvalRun
from orchestra.objects.cel.errors import EvalError
from orchestra.objects.cel.library.conversions import format_double, to_string
from orchestra.objects.cel.library.costs import first_argument_scan_cost
from orchestra.objects.cel.library.operators import COMPARABLE
from orchestra.objects.cel.library.overloads import method
from orchestra.objects.cel.library.strings import quote_string
from orchestra.objects.cel.text import utf8
from orchestra.objects.cel.types import DYN, STRING, list_of
from orchestra.objects.cel.values import Duration, Timestamp, TypeValue, kind_of

# Literal text, or a clause. The groups are the text, the precision and the verb.
_PIECE: Final = re.compile(r"([^%]+)|%(?:\.([0-9]*))?(.?)", re.DOTALL)
_PRECISION_MAX: Final = 999
_WORK_PER_ELEMENT: Final = 4
_SCALARS: Final = tuple(cel_type.value_kind for cel_type in COMPARABLE)
_INTEGERS: Final = ("int", "uint")
_HEX: Final = (
    (*_INTEGERS, "string", "bytes"),
    "only integers, byte buffers, and strings can be formatted as hex",
)
# For each verb: the kinds of values that it accepts, and its error message for other kinds. The only strings
# that `%f` and `%e` accept are "NaN", "Infinity" and "-Infinity".
_VERBS: Final = {
    "s": (
        (*_SCALARS, "list", "map", "type", "null_type"),
        "string clause can only be used on strings, bools, bytes, ints, doubles, maps, lists, types, "
        "durations, and timestamps",
    ),
    "d": (_INTEGERS, "decimal clause can only be used on integers"),
    "f": (("double", "string"), "fixed-point clause can only be used on doubles"),
    "e": (("double", "string"), "scientific clause can only be used on doubles"),
    "b": ((*_INTEGERS, "bool"), "only integers and bools can be formatted as binary"),
    "o": (_INTEGERS, "octal clause can only be used on integers"),
    "x": _HEX,
    "X": _HEX,
}
# Turns an exponent into superscript, and drops its plus sign.
_SUPERSCRIPT: Final = str.maketrans("-0123456789", "⁻⁰¹²³⁴⁵⁶⁷⁸⁹", "+")


class Clause(NamedTuple):
    """A placeholder for an argument, such as `%.2f`."""

    verb: str
    precision: int

    def check_kind(self, kind: str) -> None:
        """Raises EvalError if the clause does not accept values of this kind."""
        if kind not in _VERBS[self.verb][0]:
            raise self.kind_error(kind)

    def kind_error(self, kind: str) -> EvalError:
        """Returns the error for an argument that the clause cannot format."""
        return EvalError(f"error during formatting: {_VERBS[self.verb][1]}, was given {kind}")


def parse_template(template: str, argument_count: int) -> Iterator[str | Clause]:
    """Yields the literal texts and the clauses of a template. Raises: EvalError."""
    used = 0
    for match in _PIECE.finditer(template):
        text, precision, verb = match.groups()
        if text or match[0] == "%%":
            yield text or "%"
            continue
        if not verb:
            raise EvalError("unexpected end of string")
        if used >= argument_count:
            raise EvalError(f"index {used} out of range")
        if verb not in _VERBS:
            raise EvalError(f'could not parse formatting clause: unrecognized formatting clause "{verb}"')
        if precision is not None and not 0 < len(precision) <= len(str(_PRECISION_MAX)):
            raise EvalError(f"could not parse formatting clause: the precision must be 0 to {_PRECISION_MAX}")
        used += 1
        yield Clause(verb, int(precision or 6))


def _format(run: EvalRun, template: str, arguments: Sequence[Any]) -> str:
    remaining = iter(arguments)
    parts = []
    for piece in parse_template(template, len(arguments)):
        text = piece if isinstance(piece, str) else _format_argument(run, piece, next(remaining))
        # Each piece is charged as 32 more characters than it has, so that even an empty one has a cost.
        run.charge_string(32 + len(text))
        parts.append(text)
    return "".join(parts)


def _format_argument(run: EvalRun, clause: Clause, value: Any) -> str:
    clause.check_kind(kind_of(value))
    if clause.verb == "s":
        return _format_as_string(run, value)
    if clause.verb in "fe":
        if isinstance(value, str) and value not in ("NaN", "Infinity", "-Infinity"):
            raise clause.kind_error("string")
        return _format_with_locale(clause, float(value))
    if isinstance(value, str | bytes):
        run.charge_string(2 * len(value))
        digits = (utf8(value) if isinstance(value, str) else value).hex()
        return digits.upper() if clause.verb == "X" else digits
    return format(int(value), clause.verb)


def _format_with_locale(clause: Clause, number: float) -> str:
    """Formats a double for `%f` or `%e`, as cel-go does with the locale en-US."""
    if math.isnan(number):
        return "NaN"
    if math.isinf(number):
        return "∞" if number > 0 else "-∞"
    if clause.verb == "f":
        return f"{number:,.{clause.precision}f}"
    digits, _, exponent = f"{number:e}".partition("e")
    # For `%e`, cel-go uses the precision as the minimum width.
    return f"{digits}×10{exponent.translate(_SUPERSCRIPT)}".rjust(clause.precision)


def _format_as_string(run: EvalRun, value: Any) -> str:
    """Formats a value for `%s`."""
    kind = kind_of(value)
    if kind == "list":
        text = f"[{', '.join(_format_element(run, item) for item in value)}]"
    elif kind == "map":
        entries = sorted((_format_element(run, key), _format_element(run, value.get(key))) for key in value)
        text = "{" + ", ".join(f"{key}:{item}" for key, item in entries) + "}"
    elif value is None:
        return "null"
    elif isinstance(value, TypeValue):
        return value.name
    else:
        return to_string(run, value)
    run.charge_string(len(text))
    return text


def _format_element(run: EvalRun, value: Any) -> str:
    """Formats an element of a list or map for `%s`. Unlike at the top level, strings are quoted."""
    run.charge_work(_WORK_PER_ELEMENT)
    match value:
        case str():
            return quote_string(run, value)
        case bytes():
            return "b" + quote_string(run, to_string(run, value))
        case float():
            return f"{value:f}" if math.isfinite(value) else f'"{format_double(value)}"'
        case Duration() | Timestamp():
            return f'{type(value).__name__.lower()}("{to_string(run, value)}")'
    if kind_of(value) not in _VERBS["s"][0]:
        raise EvalError(f"error during formatting: no formatting function for {kind_of(value)}")
    return _format_as_string(run, value)


OVERLOADS: Final = (
    method("format", (STRING, list_of(DYN)), STRING, implementation=_format, cost=first_argument_scan_cost),
)
