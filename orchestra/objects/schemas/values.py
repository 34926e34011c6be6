"""Plain JSON values as Kubernetes sees them, where `true` is not `1`, and `1.0` is."""

from typing import Any, Final

from orchestra.base import large_json

INTEGER_MIN: Final = -(2**63)
INTEGER_MAX: Final = 2**63 - 1
# Up to here a float holds every whole number.
EXACT_MAX: Final = 2**53 - 1
_FLOAT_MAX: Final = 1.7976931348623157e308

_dumps: Final = large_json.encoder(sort_keys=True, check_circular=False)


def number(value: float) -> float:
    """A number as Kubernetes reads it back: a whole one is an integer if it has at most 64 bits."""
    if type(value) is float:
        return int(value) if value.is_integer() and abs(value) <= EXACT_MAX else value
    if INTEGER_MIN <= value <= INTEGER_MAX:
        return value
    return float(max(-_FLOAT_MAX, min(value, _FLOAT_MAX)))


def normalized(value: Any) -> Any:
    """A copy of a value, with number() of each number."""
    kind = type(value)
    if kind is dict:
        return {key: normalized(item) for key, item in value.items()}
    if kind is list:
        return [normalized(item) for item in value]
    return number(value) if kind is float or kind is int else value


def identity(value: Any) -> Any:
    """Something that can be hashed, and that only equal values share."""
    kind = type(value)
    return (_dumps(value),) if kind is dict or kind is list or kind is bool else value


def weight(value: Any) -> int:
    """The number of values in a value. Every 32 characters of a text count as one more."""
    kind = type(value)
    if kind is dict:
        return 1 + sum(len(key) // 32 + weight(item) for key, item in value.items())
    if kind is list:
        return 1 + sum(map(weight, value))
    return 1 + len(value) // 32 if kind is str else 1
