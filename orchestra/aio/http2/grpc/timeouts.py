"""Encodes and decodes the header `grpc-timeout`, whose value has at most eight digits and a unit."""

from typing import Final

from orchestra.base.units import NS_PER_MS, NS_PER_SECOND

_UNITS_NS: Final = {
    b"n": 1,
    b"u": 1_000,
    b"m": NS_PER_MS,
    b"S": NS_PER_SECOND,
    b"M": 60 * NS_PER_SECOND,
    b"H": 3600 * NS_PER_SECOND,
}
_DIGITS_MAX: Final = 8


def encode_timeout(seconds: float) -> bytes:
    """Encodes a timeout, rounded up, in the first of milliseconds, seconds and hours that fits."""
    # `-(-a // b)` divides and rounds up.
    ms = max(1, -int(-seconds * 1000 // 1))
    if ms < 10**_DIGITS_MAX:
        return b"%dm" % ms
    whole_seconds = -(-ms // 1000)
    if whole_seconds < 10**_DIGITS_MAX:
        return b"%dS" % whole_seconds
    hours = -(-whole_seconds // 3600)
    return b"%dH" % min(hours, 10**_DIGITS_MAX - 1)


def decode_timeout(value: bytes) -> float:
    """Returns the timeout in seconds. Raises: ValueError."""
    digits = value[:-1]
    unit = value[-1:]
    if not digits.isdigit() or len(digits) > _DIGITS_MAX or unit not in _UNITS_NS:
        raise ValueError(f"{value!r} is not a timeout")
    return int(digits) * _UNITS_NS[unit] / NS_PER_SECOND
