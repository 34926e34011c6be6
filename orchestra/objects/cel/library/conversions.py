"""The functions that are named after a type."""

import math
import re
from decimal import Decimal
from typing import Any, Final

from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.cel.budget import Run
from orchestra.objects.cel.errors import EvalError
from orchestra.objects.cel.library.costs import reading_first
from orchestra.objects.cel.library.operators import COMPARABLE, signed, unsigned
from orchestra.objects.cel.library.overloads import A, function
from orchestra.objects.cel.types import BOOL, BYTES, DOUBLE, DYN, INT, STRING, TIMESTAMP, UINT, Type
from orchestra.objects.cel.values import Duration, Timestamp, TypeValue, Uint, kind_of, utf8
from orchestra.objects.times import format_seconds

_INTEGER: Final = re.compile(r"([+-]?)0*(?=[0-9])([0-9]{1,20})")
_DOUBLE: Final = re.compile(
    r"[+-]?(?:(?:\d++\.?\d*+|\.\d++)(?:e[+-]?\d++)?|inf|infinity)|nan", re.I | re.ASCII
)
_BOOLS: Final = {
    **dict.fromkeys(("1", "t", "T", "true", "TRUE", "True"), True),
    **dict.fromkeys(("0", "f", "F", "false", "FALSE", "False"), False),
}


def unconvertible(to: str) -> EvalError:
    """The error of a string that is no value of a type."""
    return EvalError(f"type conversion error from 'string' to '{to}'")


def double_text(number: float) -> str:
    """A double as Go's `%g` writes it."""
    if not math.isfinite(number):
        return "NaN" if math.isnan(number) else "+Inf" if number > 0 else "-Inf"
    shortest = Decimal(repr(number)).normalize()
    if -4 <= shortest.adjusted() < 6:
        return f"{shortest:f}"
    return f"{number:.{len(shortest.as_tuple().digits) - 1}e}"


def text_of(run: Run, value: Any) -> str:
    """`string(value)` for a value of one of the types COMPARABLE."""
    run.work(4)
    match value:
        case bool():
            return str(value).lower()
        case float():
            return double_text(value)
        case bytes():
            run.allocate(len(value))
            try:
                return value.decode()
            except UnicodeDecodeError:
                raise EvalError("invalid UTF-8 in bytes, cannot convert to string") from None
        case Duration(ns):
            return f"{Decimal(repr(ns / NS_PER_SECOND)).normalize():f}s"
        case Timestamp(ns, offset):
            seconds, nanos = divmod(ns, NS_PER_SECOND)
            zone = f"{'+-'[offset < 0]}{abs(offset) // 60:02d}:{abs(offset) % 60:02d}" if offset else "Z"
            return format_seconds(seconds + offset * 60)[:-1] + f".{nanos:09d}".rstrip("0").rstrip(".") + zone
    return str(value)


def _int_of_text(run: Run, text: str) -> int:
    run.allocate(len(text))
    found = _INTEGER.fullmatch(text)
    if found is None or not -(2**63) <= (number := int(found[1] + found[2])) < 2**63:
        raise unconvertible("int")
    return number


def _uint_of_text(run: Run, text: str) -> Uint:
    run.allocate(len(text))
    found = _INTEGER.fullmatch(text)
    if found is None or found[1] or int(found[2]) >= 2**64:
        raise unconvertible("uint")
    return Uint(found[2])


def _double_of_text(run: Run, text: str) -> float:
    run.allocate(len(text))
    if not _DOUBLE.fullmatch(text) or (math.isinf(float(text)) and text[-1] not in "fFyY"):
        raise unconvertible("double")
    return float(text)


def _bool_of_text(_: Run, text: str) -> bool:
    if text not in _BOOLS:
        raise unconvertible("bool")
    return _BOOLS[text]


def _bytes_of_text(run: Run, text: str) -> bytes:
    run.allocate(len(text))
    return utf8(text)


OVERLOADS: Final = (
    *(function(one.name, (one,), one, lambda _, value: value) for one in COMPARABLE),
    function("dyn", (A,), DYN, lambda _, value: value),
    function("type", (A,), Type("type", params=(A,)), lambda _, value: TypeValue(kind_of(value))),
    function("int", (UINT,), INT, lambda _, number: signed(number)),
    function("int", (DOUBLE,), INT, lambda _, number: signed(int(number) if abs(number) < 2**63 else 2**63)),
    function("int", (STRING,), INT, _int_of_text),
    function("int", (TIMESTAMP,), INT, lambda _, moment: moment.ns // NS_PER_SECOND),
    function("uint", (INT,), UINT, lambda _, number: unsigned(number)),
    function("uint", (DOUBLE,), UINT, lambda _, number: unsigned(int(number) if 0 <= number < 2**64 else -1)),
    function("uint", (STRING,), UINT, _uint_of_text),
    *(function("double", (one,), DOUBLE, lambda _, number: float(number)) for one in (INT, UINT)),
    function("double", (STRING,), DOUBLE, _double_of_text),
    function("bool", (STRING,), BOOL, _bool_of_text),
    function("bytes", (STRING,), BYTES, _bytes_of_text, reading_first),
    *(
        function("string", (one,), STRING, text_of, reading_first if one is BYTES else None)
        for one in COMPARABLE
        if one is not STRING
    ),
)
