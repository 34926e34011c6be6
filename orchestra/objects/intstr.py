"""Builds and reads Kubernetes' IntOrString: a number, or a string that is a percentage or a port's name."""

import re

from orchestra.pb import meta

# The values of the field `type`.
INT = 0
STRING = 1

_PERCENT = re.compile(r"(\d{1,9})%", re.ASCII)


def of(value: int | str) -> meta.IntOrString:
    """Returns the IntOrString that holds a number or a string."""
    if isinstance(value, str):
        return meta.IntOrString(type=STRING, strVal=value)
    return meta.IntOrString(type=INT, intVal=value)


def is_string(value: meta.IntOrString) -> bool:
    """Whether the value is a string. If `type` is unset, the presence of `strVal` decides."""
    return value.type == STRING or (not value.HasField("type") and value.HasField("strVal"))


def value_of(value: meta.IntOrString) -> int | str:
    """Returns the number or the string, and 0 if no field is set."""
    return value.strVal if is_string(value) else value.intVal


def percent(value: meta.IntOrString) -> int | None:
    """Returns 25 for `25%`, and None for a number or any other string."""
    found = _PERCENT.fullmatch(value.strVal) if is_string(value) else None
    return int(found[1]) if found else None


def resolve(value: meta.IntOrString, total: int, round_up: bool) -> int:
    """Returns the number itself, or the percentage of `total`.

    Raises: ValueError for a string that is not a percentage.
    """
    if not is_string(value):
        return value.intVal
    percentage = percent(value)
    if percentage is None:
        raise ValueError(f'"{value.strVal[:64]}" is neither a number nor a percentage: write 3 or 25%')
    return -(-percentage * total // 100) if round_up else percentage * total // 100
