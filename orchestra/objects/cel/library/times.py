"""Timestamps and durations. The parts of a timestamp are in UTC unless a zone is given."""

import re
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from typing import Final

from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.cel.budget import Run
from orchestra.objects.cel.errors import EvalError
from orchestra.objects.cel.library.conversions import unconvertible
from orchestra.objects.cel.library.costs import PARSING_WORK
from orchestra.objects.cel.library.operators import signed
from orchestra.objects.cel.library.overloads import Function, Overload, function, method
from orchestra.objects.cel.string_formats import rfc3339
from orchestra.objects.cel.types import DURATION, INT, STRING, TIMESTAMP
from orchestra.objects.cel.values import Duration, Timestamp, shown
from orchestra.objects.schedules import parse_zone
from orchestra.objects.times import parse_duration_ns

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_OFFSET: Final = re.compile(r"([+-]?)([01]?[0-9]|2[0-3]):([0-5]?[0-9])")
# A zone that is not in the cache is read from a file.
_ZONE_WORK: Final = 200

_PARTS: Final[dict[str, Callable[[datetime], int]]] = {
    "getFullYear": lambda moment: moment.year,
    "getMonth": lambda moment: moment.month - 1,
    "getDayOfYear": lambda moment: moment.timetuple().tm_yday - 1,
    "getDayOfMonth": lambda moment: moment.day - 1,
    "getDate": lambda moment: moment.day,
    "getDayOfWeek": lambda moment: moment.isoweekday() % 7,
    "getHours": lambda moment: moment.hour,
    "getMinutes": lambda moment: moment.minute,
    "getSeconds": lambda moment: moment.second,
    "getMilliseconds": lambda moment: moment.microsecond // 1000,
}
_UNITS: Final = {
    "getHours": 3600 * NS_PER_SECOND,
    "getMinutes": 60 * NS_PER_SECOND,
    "getSeconds": NS_PER_SECOND,
    "getMilliseconds": 10**6,
}


def _moment(ns: int, offset: int = 0) -> Timestamp:
    """A timestamp in the years 1 to 9999."""
    if not -62_135_596_800 <= ns // NS_PER_SECOND <= 253_402_300_799:
        raise EvalError("timestamp overflow")
    return Timestamp(ns, offset)


def _duration(text: str) -> Duration:
    # Go also takes the Greek letter for the micro sign.
    return Duration(parse_duration_ns(text.replace("\u03bc", "µ")))


def _parser(parse: Callable[[str], object], name: str) -> Function:
    def parsed(run: Run, text: str) -> object:
        run.work(PARSING_WORK + len(text) // 64)
        try:
            return parse(text)
        except ValueError:
            raise unconvertible(name) from None

    return parsed


def _zone(run: Run, name: str) -> tzinfo:
    if name in ("", "UTC"):
        return UTC
    if found := _OFFSET.fullmatch(name):
        offset = timedelta(hours=int(found[2]), minutes=int(found[3]))
        return timezone(-offset if found[1] == "-" else offset)
    run.work(_ZONE_WORK + len(name) // 64)
    try:
        return parse_zone(name)
    except ValueError:
        raise EvalError(f"unknown time zone {shown(name)}") from None


def _part(of: Callable[[datetime], int]) -> Function:
    def part(run: Run, moment: Timestamp, zone: str = "") -> int:
        run.work(8)
        try:
            return of((_EPOCH + timedelta(microseconds=moment.ns // 1000)).astimezone(_zone(run, zone)))
        except OverflowError:
            raise EvalError("timestamp overflow") from None

    return part


def _whole(unit: int) -> Function:
    return lambda _, length: length.ns // unit if length.ns >= 0 else -(-length.ns // unit)


def _getters() -> Iterator[Overload]:
    for name, of in _PARTS.items():
        yield method(name, (TIMESTAMP,), INT, _part(of))
        yield method(name, (TIMESTAMP, STRING), INT, _part(of))
    for name, unit in _UNITS.items():
        yield method(name, (DURATION,), INT, _whole(unit))


OVERLOADS: Final = (
    *_getters(),
    function("timestamp", (STRING,), TIMESTAMP, _parser(rfc3339, TIMESTAMP.value_kind)),
    function("timestamp", (INT,), TIMESTAMP, lambda _, seconds: _moment(seconds * NS_PER_SECOND)),
    function("duration", (STRING,), DURATION, _parser(_duration, DURATION.value_kind)),
    function("int", (DURATION,), INT, lambda _, length: length.ns),
    function(
        "_+_", (DURATION, DURATION), DURATION, lambda _, one, other: Duration(signed(one.ns + other.ns))
    ),
    function("_+_", (DURATION, TIMESTAMP), TIMESTAMP, lambda _, by, at: _moment(at.ns + by.ns, at.offset)),
    function("_+_", (TIMESTAMP, DURATION), TIMESTAMP, lambda _, at, by: _moment(at.ns + by.ns, at.offset)),
    function(
        "_-_", (DURATION, DURATION), DURATION, lambda _, one, other: Duration(signed(one.ns - other.ns))
    ),
    function(
        "_-_", (TIMESTAMP, TIMESTAMP), DURATION, lambda _, one, other: Duration(signed(one.ns - other.ns))
    ),
    function("_-_", (TIMESTAMP, DURATION), TIMESTAMP, lambda _, at, by: _moment(at.ns - by.ns, at.offset)),
)
