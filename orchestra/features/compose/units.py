"""Durations and sizes as Compose files write them, such as `1m30s` and `512m`."""

import re

NANOSECONDS_PER_SECOND = 10**9
_INT64_MAX = 2**63 - 1

_NANOSECONDS = {
    "ns": 1,
    "us": 10**3,
    "µs": 10**3,
    "μs": 10**3,
    "ms": 10**6,
    "s": NANOSECONDS_PER_SECOND,
    "m": 60 * NANOSECONDS_PER_SECOND,
    "h": 3600 * NANOSECONDS_PER_SECOND,
    "d": 24 * 3600 * NANOSECONDS_PER_SECOND,
    "w": 7 * 24 * 3600 * NANOSECONDS_PER_SECOND,
}
_DURATION_TERM = re.compile(r"([0-9]{0,30})(?:\.([0-9]{0,30}))?([^0-9.]+)")
_SIZE = re.compile(r"\+?([0-9]+(?:\.[0-9]*)?|\.[0-9]+)(e[-+]?[0-9]+)? ?(?:([kmgtp])(?:i?b)?|b)?", re.I | re.A)


def parse_duration(text: str) -> int:
    """Returns the nanoseconds of a duration in Go's syntax, plus days and weeks. Raises ValueError."""
    invalid = ValueError(f'"{text}" is not a duration; write it with a unit, such as 30s or 1m30s')
    terms = text[1:] if text.startswith(("+", "-")) else text
    if terms == "0":
        return 0
    if not terms:
        raise invalid
    total = 0
    position = 0
    while position < len(terms):
        term = _DURATION_TERM.match(terms, position)
        if term is None:
            raise invalid
        whole, fraction, unit = term.groups("")
        if unit not in _NANOSECONDS or not (whole or fraction):
            raise invalid
        total += int(whole + fraction) * _NANOSECONDS[unit] // 10 ** len(fraction)
        position = term.end()
    if total > _INT64_MAX:
        raise ValueError(f'the duration "{text}" is too long')
    return -total if text.startswith("-") else total


def duration_seconds(text: str) -> float:
    """Returns the seconds of one of the model's durations."""
    return parse_duration(text) / NANOSECONDS_PER_SECOND


def parse_size(text: str) -> int:
    """Returns the bytes of a size such as `64m` or `1.5GB`. Units are powers of 1024. Raises ValueError."""
    if re.fullmatch(r"[-+]?[0-9]{1,18}", text):
        return int(text)
    match = _SIZE.fullmatch(text)
    if match is None:
        raise ValueError(f'"{text}" is not a size; write it like 512m or 2g')
    number, exponent, unit = match.groups("")
    power = "kmgtp".index(unit.lower()) + 1 if unit else 0
    size = float(number + exponent) * 1024**power
    if size > _INT64_MAX:
        raise ValueError(f'the size "{text}" is too large')
    return int(size)
