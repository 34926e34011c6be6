"""`"%s of %d".format([a, b])`, in the version that Kubernetes has."""

import math
import re
from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

from orchestra.objects.cel.budget import Run
from orchestra.objects.cel.errors import EvalError
from orchestra.objects.cel.library.conversions import double_text, text_of
from orchestra.objects.cel.library.costs import reading_first
from orchestra.objects.cel.library.operators import COMPARABLE
from orchestra.objects.cel.library.overloads import method
from orchestra.objects.cel.library.strings import quoted
from orchestra.objects.cel.types import DYN, STRING, list_of
from orchestra.objects.cel.values import Duration, Timestamp, TypeValue, kind_of, utf8

_PIECE: Final = re.compile(r"([^%]+)|%(?:\.([0-9]*))?(.?)", re.DOTALL)
_PRECISION_MAX: Final = 999
_INTEGERS: Final = ("int", "uint")
_HEX: Final = (
    (*_INTEGERS, "string", "bytes"),
    "only integers, byte buffers, and strings can be formatted as hex",
)
# The kinds that each verb takes, and what it says of others.
_VERBS: Final = {
    "s": (
        (*(one.value_kind for one in COMPARABLE), "list", "map", "type", "null_type"),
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
_RAISED: Final = str.maketrans("-0123456789", "⁻⁰¹²³⁴⁵⁶⁷⁸⁹", "+")


class Clause(NamedTuple):
    """A place for an argument, such as `%.2f`."""

    verb: str
    precision: int

    def require(self, kind: str) -> None:
        """Refuses an argument of the wrong kind with EvalError."""
        if kind not in _VERBS[self.verb][0]:
            raise self.refusal(kind)

    def refusal(self, kind: str) -> EvalError:
        """The error of an argument that the clause cannot write."""
        return EvalError(f"error during formatting: {_VERBS[self.verb][1]}, was given {kind}")


def pieces(template: str, arguments: int) -> Iterator[str | Clause]:
    """The texts and clauses of a template for so many arguments. Raises: EvalError."""
    used = 0
    for found in _PIECE.finditer(template):
        text, precision, verb = found.groups()
        if text or found[0] == "%%":
            yield text or "%"
            continue
        if not verb:
            raise EvalError("unexpected end of string")
        if used >= arguments:
            raise EvalError(f"index {used} out of range")
        if verb not in _VERBS:
            raise EvalError(f'could not parse formatting clause: unrecognized formatting clause "{verb}"')
        if precision is not None and not 0 < len(precision) <= len(str(_PRECISION_MAX)):
            raise EvalError(f"could not parse formatting clause: the precision must be 0 to {_PRECISION_MAX}")
        used += 1
        yield Clause(verb, int(precision or 6))


def _format(run: Run, template: str, arguments: Sequence[Any]) -> str:
    remaining = iter(arguments)
    written = []
    for piece in pieces(template, len(arguments)):
        text = piece if isinstance(piece, str) else _clause(run, piece, next(remaining))
        run.allocate(32 + len(text))
        written.append(text)
    return "".join(written)


def _clause(run: Run, clause: Clause, value: Any) -> str:
    clause.require(kind_of(value))
    if clause.verb == "s":
        return _plain(run, value)
    if clause.verb in "fe":
        if isinstance(value, str) and value not in ("NaN", "Infinity", "-Infinity"):
            raise clause.refusal("string")
        return _double(clause, float(value))
    if isinstance(value, str | bytes):
        run.allocate(2 * len(value))
        digits = (utf8(value) if isinstance(value, str) else value).hex()
        return digits.upper() if clause.verb == "X" else digits
    return format(int(value), clause.verb)


def _double(clause: Clause, number: float) -> str:
    """A double as Go writes it for American readers."""
    if not math.isfinite(number):
        return "NaN" if math.isnan(number) else "∞" if number > 0 else "-∞"
    if clause.verb == "f":
        return f"{number:,.{clause.precision}f}"
    digits, _, exponent = f"{number:e}".partition("e")
    return f"{digits}×10{exponent.translate(_RAISED)}".rjust(clause.precision)


def _plain(run: Run, value: Any) -> str:
    kind = kind_of(value)
    if kind == "list":
        text = f"[{', '.join(_nested(run, item) for item in value)}]"
    elif kind == "map":
        entries = sorted((_nested(run, key), _nested(run, value.get(key))) for key in value)
        text = "{" + ", ".join(f"{key}:{item}" for key, item in entries) + "}"
    else:
        return (
            "null" if value is None else value.name if isinstance(value, TypeValue) else text_of(run, value)
        )
    run.allocate(len(text))
    return text


def _nested(run: Run, value: Any) -> str:
    """A value inside a list or a map."""
    run.work(4)
    match value:
        case str():
            return quoted(run, value)
        case bytes():
            return "b" + quoted(run, text_of(run, value))
        case float():
            return f"{value:f}" if math.isfinite(value) else f'"{double_text(value)}"'
        case Duration() | Timestamp():
            return f'{type(value).__name__.lower()}("{text_of(run, value)}")'
    if kind_of(value) not in _VERBS["s"][0]:
        raise EvalError(f"error during formatting: no formatting function for {kind_of(value)}")
    return _plain(run, value)


OVERLOADS: Final = (method("format", (STRING, list_of(DYN)), STRING, _format, reading_first),)
