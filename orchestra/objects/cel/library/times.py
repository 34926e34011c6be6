"""CEL's functions and operators for timestamps and durations.

Getters such as `getHours` use UTC unless they are given a time zone.
"""

import re
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from typing import Final

from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.cel.budget import EvalRun
from orchestra.objects.cel.errors import EvalError
from orchestra.objects.cel.library.conversions import conversion_error
from orchestra.objects.cel.library.costs import PARSING_WORK
from orchestra.objects.cel.library.operators import checked_int
from orchestra.objects.cel.library.overloads import Function, Overload, function, method
from orchestra.objects.cel.string_formats import parse_timestamp
from orchestra.objects.cel.types import DURATION, INT, STRING, TIMESTAMP
from orchestra.objects.cel.values import Duration, Timestamp, format_for_error
from orchestra.objects.schedules import parse_zone
from orchestra.objects.times import parse_duration_ns

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_OFFSET: Final = re.compile(r"([+-]?)([01]?[0-9]|2[0-3]):([0-5]?[0-9])")
# The range of a timestamp, in Unix time: from the start of the year 1 to the end of the year 9999.
_SECONDS_MIN: Final = -62_135_596_800
_SECONDS_MAX: Final = 253_402_300_799
# The work charged for a named time zone, which is read from a file unless it is cached.
_ZONE_WORK: Final = 200
# The work charged for each call of a timestamp's getter.
_GETTER_WORK: Final = 8
# Parsing a string is charged PARSING_WORK, plus one unit of work for every this many characters.
_PARSED_CHARACTERS_PER_WORK: Final = 64

_TIMESTAMP_GETTERS: Final[dict[str, Callable[[datetime], int]]] = {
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
# For each getter of a duration: the unit of its result, in nanoseconds.
_DURATION_GETTER_UNITS: Final = {
    "getHours": 3600 * NS_PER_SECOND,
    "getMinutes": 60 * NS_PER_SECOND,
    "getSeconds": NS_PER_SECOND,
    "getMilliseconds": 10**6,
}


def _checked_timestamp(ns: int, offset: int = 0) -> Timestamp:
    """Returns a timestamp, whose zone is `offset` minutes east of UTC.

    Raises: EvalError unless it is in the years 1 to 9999.
    """
    if not _SECONDS_MIN <= ns // NS_PER_SECOND <= _SECONDS_MAX:
        raise EvalError("timestamp overflow")
    return Timestamp(ns, offset)


def _parse_duration(text: str) -> Duration:
    # Go accepts the Greek letter mu as well as the micro sign.
    return Duration(parse_duration_ns(text.replace("\u03bc", "µ")))


def _conversion_from_string(parse: Callable[[str], object], name: str) -> Function:
    """Returns a CEL function that parses a string. `name` is the result's type, as error messages call it."""

    def parsed(run: EvalRun, text: str) -> object:
        run.charge_work(PARSING_WORK + len(text) // _PARSED_CHARACTERS_PER_WORK)
        try:
            return parse(text)
        except ValueError:
            raise conversion_error(name) from None

    return parsed


def _zone(run: EvalRun, name: str) -> tzinfo:
    if name in ("", "UTC"):
        return UTC
    if match := _OFFSET.fullmatch(name):
        offset = timedelta(hours=int(match[2]), minutes=int(match[3]))
        return timezone(-offset if match[1] == "-" else offset)
    run.charge_work(_ZONE_WORK + len(name) // _PARSED_CHARACTERS_PER_WORK)
    try:
        return parse_zone(name)
    except ValueError:
        raise EvalError(f"unknown time zone {format_for_error(name)}") from None


def _timestamp_getter(extract: Callable[[datetime], int]) -> Function:
    def getter(run: EvalRun, timestamp: Timestamp, zone: str = "") -> int:
        run.charge_work(_GETTER_WORK)
        try:
            return extract(
                (_EPOCH + timedelta(microseconds=timestamp.ns // 1000)).astimezone(_zone(run, zone))
            )
        except OverflowError:
            raise EvalError("timestamp overflow") from None

    return getter


def _duration_getter(unit: int) -> Function:
    """Returns the getter that counts the whole units in a duration, rounding toward zero."""
    return lambda _, duration: duration.ns // unit if duration.ns >= 0 else -(-duration.ns // unit)


def _getters() -> Iterator[Overload]:
    for name, extract in _TIMESTAMP_GETTERS.items():
        yield method(name, (TIMESTAMP,), INT, _timestamp_getter(extract))
        yield method(name, (TIMESTAMP, STRING), INT, _timestamp_getter(extract))
    for name, unit in _DURATION_GETTER_UNITS.items():
        yield method(name, (DURATION,), INT, _duration_getter(unit))


OVERLOADS: Final = (
    *_getters(),
    function(
        "timestamp", (STRING,), TIMESTAMP, _conversion_from_string(parse_timestamp, TIMESTAMP.value_kind)
    ),
    function("timestamp", (INT,), TIMESTAMP, lambda _, seconds: _checked_timestamp(seconds * NS_PER_SECOND)),
    function("duration", (STRING,), DURATION, _conversion_from_string(_parse_duration, DURATION.value_kind)),
    function("int", (DURATION,), INT, lambda _, duration: duration.ns),
    function(
        "_+_",
        (DURATION, DURATION),
        DURATION,
        lambda _, left, right: Duration(checked_int(left.ns + right.ns)),
    ),
    function(
        "_+_",
        (DURATION, TIMESTAMP),
        TIMESTAMP,
        lambda _, delta, time: _checked_timestamp(time.ns + delta.ns, time.offset),
    ),
    function(
        "_+_",
        (TIMESTAMP, DURATION),
        TIMESTAMP,
        lambda _, time, delta: _checked_timestamp(time.ns + delta.ns, time.offset),
    ),
    function(
        "_-_",
        (DURATION, DURATION),
        DURATION,
        lambda _, left, right: Duration(checked_int(left.ns - right.ns)),
    ),
    function(
        "_-_",
        (TIMESTAMP, TIMESTAMP),
        DURATION,
        lambda _, left, right: Duration(checked_int(left.ns - right.ns)),
    ),
    function(
        "_-_",
        (TIMESTAMP, DURATION),
        TIMESTAMP,
        lambda _, time, delta: _checked_timestamp(time.ns - delta.ns, time.offset),
    ),
)
