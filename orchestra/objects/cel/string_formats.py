"""Reads the formats of OpenAPI strings that have types of their own in CEL. Each raises ValueError."""

import base64
import re
from typing import Final

from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.cel.values import Timestamp
from orchestra.objects.times import parse_duration_ns, parse_rfc3339

_WORDY_DURATION: Final = re.compile(r"(?<![0-9])([0-9]{1,18}+)\s*+([A-Za-zµ]+)")
_WORDY_LENGTH_MAX: Final = 256
# A unit is one of the short names, or starts with the long one.
_WORDY_UNITS: Final = (
    (("ns",), "nano", 1),
    (("us", "µs"), "micro", 10**3),
    (("ms",), "milli", 10**6),
    (("s",), "sec", NS_PER_SECOND),
    (("m",), "min", 60 * NS_PER_SECOND),
    (("h", "hr"), "hour", 3600 * NS_PER_SECOND),
    (("d",), "day", 86_400 * NS_PER_SECOND),
    (("w", "wk"), "week", 7 * 86_400 * NS_PER_SECOND),
)


def duration_ns(text: str) -> int:
    """A `duration`: Go's `1h30m`, or words such as `3 days`."""
    try:
        return parse_duration_ns(text)
    except ValueError:
        parts = [
            int(count) * ns
            for count, unit in _WORDY_DURATION.findall(text[:_WORDY_LENGTH_MAX].lower())
            for short, long, ns in _WORDY_UNITS
            if unit in short or unit.startswith(long)
        ]
        if not parts:
            raise
        return sum(parts)


def rfc3339(text: str) -> Timestamp:
    """A moment with its zone."""
    seconds, nanos = parse_rfc3339(text)
    offset = 0 if text.endswith("Z") else int(text[-6:-3]) * 60 + int(text[-6] + text[-2:])
    return Timestamp(seconds * NS_PER_SECOND + nanos, offset)


def date_time(text: str) -> Timestamp:
    """A `date-time`, which is in UTC if it has no zone."""
    zoned = text.endswith("Z") or text[-6:-5] in ("+", "-")
    return rfc3339(text if zoned else text + "Z") if text else Timestamp(0)


def date(text: str) -> Timestamp:
    """The start of a `date`."""
    return rfc3339(text + "T00:00:00Z")


def decoded_bytes(text: str) -> bytes:
    """A `byte`: base64 in either alphabet."""
    return base64.b64decode(text, altchars=b"-_" if "-" in text or "_" in text else None, validate=True)
