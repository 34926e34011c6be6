"""Helpers that normalize, compare and measure the JSON values of custom objects.

They follow Kubernetes rather than Python: `true` differs from `1`, and `1.0` is the integer `1`.
"""

from typing import Any, Final

from orchestra.base import large_json

INTEGER_MIN: Final = -(2**63)
INTEGER_MAX: Final = 2**63 - 1
# A float can represent every integer up to this one exactly.
EXACT_FLOAT_MAX: Final = 2**53 - 1
_FLOAT_MAX: Final = 1.7976931348623157e308

# Encodes a value as JSON, like `json.dumps`, but does not hold the GIL for the whole of a large value.
_dumps: Final = large_json.encoder(sort_keys=True, check_circular=False)


def normalize_number(value: float) -> float:
    """Returns a number as Kubernetes stores it: `1.0` becomes an int, and an int beyond 64 bits a float."""
    if type(value) is float:
        return int(value) if value.is_integer() and abs(value) <= EXACT_FLOAT_MAX else value
    if INTEGER_MIN <= value <= INTEGER_MAX:
        return value
    return float(max(-_FLOAT_MAX, min(value, _FLOAT_MAX)))


def normalized(value: Any) -> Any:
    """Returns a deep copy of a value, with all numbers normalized."""
    kind = type(value)
    if kind is dict:
        return {key: normalized(item) for key, item in value.items()}
    if kind is list:
        return [normalized(item) for item in value]
    return normalize_number(value) if kind is float or kind is int else value


def hashable_key(value: Any) -> Any:
    """Returns a hashable key that two normalized values share exactly if they are equal as JSON."""
    kind = type(value)
    # The tuple keeps the key of `true` distinct from that of the string "true".
    return (_dumps(value),) if kind is dict or kind is list or kind is bool else value


def weight(value: Any) -> int:
    """Measures a value's size: the number of JSON values in it, plus one for every 32 characters of text."""
    kind = type(value)
    if kind is dict:
        return 1 + sum(len(key) // 32 + weight(item) for key, item in value.items())
    if kind is list:
        return 1 + sum(map(weight, value))
    return 1 + len(value) // 32 if kind is str else 1
