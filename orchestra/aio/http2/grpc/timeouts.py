"""The deadline of a call as the value of grpc-timeout: at most eight digits and a unit."""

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
    """In the finest of milliseconds and longer units that has room for it; never shorter than asked."""
    ms = max(1, -int(-seconds * 1000 // 1))
    if ms < 10**_DIGITS_MAX:
        return b"%dm" % ms
    whole = -(-ms // 1000)
    return b"%dS" % whole if whole < 10**_DIGITS_MAX else b"%dH" % min(-(-whole // 3600), 10**_DIGITS_MAX - 1)


def decode_timeout(value: bytes) -> float:
    """Seconds. Raises: ValueError."""
    digits = value[:-1]
    unit = value[-1:]
    if not digits.isdigit() or len(digits) > _DIGITS_MAX or unit not in _UNITS_NS:
        raise ValueError(f"{value!r} is not a timeout")
    return int(digits) * _UNITS_NS[unit] / NS_PER_SECOND
