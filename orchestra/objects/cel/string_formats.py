"""Parses the OpenAPI string formats that have their own CEL types: duration, date, date-time and byte.

Each function raises ValueError for a malformed string.
"""

import re
from typing import Final

from orchestra.base.base64url import decode_base64url
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.cel.values import Timestamp
from orchestra.objects.times import parse_duration_ns, parse_rfc3339

# A number and a unit in a duration that is written in words, such as `3 days`.
_DURATION_IN_WORDS: Final = re.compile(r"(?<![0-9])([0-9]{1,18}+)\s*+([A-Za-zµ]+)")
# Only this many characters of a duration in words are parsed. The rest is ignored.
_WORDS_LENGTH_MAX: Final = 256
# For each unit: its abbreviations, the prefix of its full names, and its length in nanoseconds.
_UNITS_IN_WORDS: Final = (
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
    """Parses the format `duration` to nanoseconds: Go's `1h30m`, or words such as `3 days`."""
    try:
        return parse_duration_ns(text)
    except ValueError:
        parts = [
            int(count) * ns
            for count, unit in _DURATION_IN_WORDS.findall(text[:_WORDS_LENGTH_MAX].lower())
            for abbreviations, prefix, ns in _UNITS_IN_WORDS
            if unit in abbreviations or unit.startswith(prefix)
        ]
        if not parts:
            raise
        return sum(parts)


def parse_timestamp(text: str) -> Timestamp:
    """Parses an RFC 3339 timestamp, and keeps its offset from UTC."""
    seconds, nanos = parse_rfc3339(text)
    # The text ends with `Z` or `±hh:mm`. For example, `-03:30` gives -3 * 60 + -30 minutes.
    offset_minutes = 0 if text.endswith("Z") else int(text[-6:-3]) * 60 + int(text[-6] + text[-2:])
    epoch_ns = seconds * NS_PER_SECOND + nanos
    return Timestamp(epoch_ns, offset_minutes)


def date_time(text: str) -> Timestamp:
    """Parses the format `date-time`. A time without a zone is in UTC, and "" is the Unix epoch."""
    if not text:
        return Timestamp(0)
    has_zone = text.endswith("Z") or text[-6:-5] in ("+", "-")
    return parse_timestamp(text if has_zone else text + "Z")


def date(text: str) -> Timestamp:
    """Parses the format `date` to the start of that day in UTC."""
    return parse_timestamp(text + "T00:00:00Z")


def decoded_bytes(text: str) -> bytes:
    """Parses the format `byte`: base64 in the standard or the URL-safe alphabet."""
    return decode_base64url(text, validate=True)
