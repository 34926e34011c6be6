"""Converts between RFC 3339 text, meta.Time, meta.MicroTime and nanoseconds since the Unix epoch.

As in Kubernetes, a Time is truncated to the second and a MicroTime to the microsecond. The module also parses
and formats Go's durations, such as `1h30m`.
"""

import re
from datetime import UTC, datetime, timedelta
from functools import lru_cache

from orchestra.base.units import NS_PER_SECOND
from orchestra.pb import meta

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_EPOCH_NAIVE = datetime(1970, 1, 1)
# The Unix times of the start of the year 1, which is Go's zero time, and of the end of the year 9999.
_SECONDS_MIN = -62_135_596_800
_SECONDS_MAX = 253_402_300_799
_RFC3339 = re.compile(
    r"(\d{4})-(\d\d)-(\d\d)T(\d\d):(\d\d):(\d\d)(?:\.(\d{1,9})\d*)?(Z|[+-]\d\d:\d\d)", re.ASCII
)
# As in Go, microseconds can be written with the micro sign or with the Greek letter mu, which look alike.
_UNIT_NS = {
    "ns": 1,
    "us": 10**3,
    "µs": 10**3,
    "μs": 10**3,
    "ms": 10**6,
    "s": 10**9,
    "m": 60 * 10**9,
    "h": 3600 * 10**9,
}
# A number with its unit, such as `1.5h`. The lookahead requires a digit before or after the decimal point.
_DURATION_PART = re.compile(r"(?=\.?\d)(\d*+)\.?(\d*+)(ns|us|µs|μs|ms|s|m|h)", re.ASCII)
_DURATION = re.compile(rf"[+-]?(?:0|(?:{_DURATION_PART.pattern})+)", re.ASCII)


def is_unset(time: meta.Time | meta.MicroTime) -> bool:
    """Whether a time is Go's zero value: an empty message, or the first moment of the year 1."""
    return time.seconds == _SECONDS_MIN or not (time.HasField("seconds") or time.nanos)


def parse_rfc3339(text: str) -> tuple[int, int]:
    """Parses `2026-01-01T00:00:00Z`, with or without fraction or offset. Returns (seconds, nanos).

    Raises: ValueError with a message for the user.
    """
    found = _RFC3339.fullmatch(text)
    if found is None:
        raise ValueError(f'"{text[:64]}" is not a time: write it as 2026-01-31T12:00:00Z')
    year, month, day, hour, minute, second = map(int, found.groups()[:6])
    fraction, zone = found.groups()[6:]
    try:
        moment = datetime(year, month, day, hour, minute, second, tzinfo=UTC)
        if zone != "Z":
            hours = int(zone[1:3])
            minutes = int(zone[4:6])
            if hours > 23 or minutes > 59:
                raise ValueError("the offset is out of range")
            offset = timedelta(hours=hours, minutes=minutes)
            moment += offset if zone[0] == "-" else -offset
    except (ValueError, OverflowError) as problem:
        raise ValueError(f'"{text[:64]}" is not a time: {problem}') from None
    since = moment - _EPOCH
    return since.days * 86_400 + since.seconds, int((fraction or "0").ljust(9, "0"))


@lru_cache(maxsize=4096)
def _format_without_zone(seconds: int) -> str:
    seconds = min(max(seconds, _SECONDS_MIN), _SECONDS_MAX)
    return (_EPOCH_NAIVE + timedelta(seconds=seconds)).isoformat()


def format_seconds(seconds: int) -> str:
    """Formats a time as `2026-01-01T00:00:00Z`. The year is clamped to the range from 1 to 9999."""
    return _format_without_zone(seconds) + "Z"


def format_micros(seconds: int, nanos: int) -> str:
    """Formats a time as `2026-01-01T00:00:00.000000Z`."""
    return f"{_format_without_zone(seconds)}.{min(max(nanos, 0), 999_999_999) // 1000:06d}Z"


def parse_time(text: str) -> meta.Time:
    """Parses a Time. Raises: ValueError with a message for the user."""
    return meta.Time(seconds=parse_rfc3339(text)[0])


def format_time(time: meta.Time | meta.MicroTime) -> str:
    """Formats a Time or a MicroTime according to RFC 3339."""
    if isinstance(time, meta.MicroTime):
        return format_micros(time.seconds, time.nanos)
    return format_seconds(time.seconds)


def format_duration(ns: int) -> str:
    """Formats a duration as Go does: `1h0m5s`, `1.5s`, `20ms`."""
    sign = "-" if ns < 0 else ""
    ns = abs(ns)
    if 0 < ns < NS_PER_SECOND:
        unit = next(unit for unit in ("ms", "µs", "ns") if ns >= _UNIT_NS[unit])
        return f"{sign}{_decimal(ns, _UNIT_NS[unit])}{unit}"
    minutes, rest = divmod(ns, _UNIT_NS["m"])
    if minutes >= 60:
        hours_and_minutes = f"{minutes // 60}h{minutes % 60}m"
    else:
        hours_and_minutes = f"{minutes}m" if minutes else ""
    return f"{sign}{hours_and_minutes}{_decimal(rest, NS_PER_SECOND)}s"


def _decimal(ns: int, unit: int) -> str:
    """Formats `ns / unit` exactly, without trailing zeros. `unit` is a power of ten."""
    return f"{ns // unit}.{ns % unit:0{len(str(unit)) - 1}d}".rstrip("0").rstrip(".")


def parse_duration_ns(text: str) -> int:
    """Parses a duration as Go does. Raises: ValueError with a message for the user."""
    if len(text) > 64 or _DURATION.fullmatch(text) is None:
        raise ValueError(f'"{text[:64]}" is not a duration: write it as 90s or 1h30m')
    ns = sum(
        int(whole + fraction) * _UNIT_NS[unit] // 10 ** len(fraction)
        for whole, fraction, unit in _DURATION_PART.findall(text)
    )
    ns = -ns if text.startswith("-") else ns
    if not -(2**63) <= ns < 2**63:
        raise ValueError(f'the duration "{text}" is too long: it may be about 292 years')
    return int(ns)


def time_from_ns(ns: int) -> meta.Time:
    """Converts nanoseconds since the epoch to a Time, truncated to the second."""
    return meta.Time(seconds=ns // NS_PER_SECOND)


def micro_time_from_ns(ns: int) -> meta.MicroTime:
    """Converts nanoseconds since the epoch to a MicroTime, truncated to the microsecond."""
    seconds, nanos = divmod(ns, NS_PER_SECOND)
    return meta.MicroTime(seconds=seconds, nanos=nanos // 1000 * 1000)


def ns_of(time: meta.Time | meta.MicroTime) -> int:
    """Converts a time to nanoseconds since the epoch. An empty message gives 0."""
    return time.seconds * NS_PER_SECOND + time.nanos
