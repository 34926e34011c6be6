"""The problems found while decoding JSON into an object, and how their messages show paths and values."""

import re
from dataclasses import dataclass
from typing import Any, Final, TypeAlias

from orchestra.base.errors import Violation

# Kubernetes' reasons for a field error.
INVALID: Final = "FieldValueInvalid"
TYPE_INVALID: Final = "FieldValueTypeInvalid"
REQUIRED: Final = "FieldValueRequired"
NOT_SUPPORTED: Final = "FieldValueNotSupported"
# The reason for a field name that does not exist, such as a misspelled one. Kubernetes has no such reason.
UNKNOWN: Final = "FieldValueUnknown"

# The most problems that are collected for one object.
PROBLEMS_MAX: Final = 1000
# A longer value is truncated in a message.
SHOWN_LENGTH_MAX: Final = 48
# A message does not show an integer this large or larger: Python refuses to format thousands of digits.
_SHOWN_INTEGER_LIMIT: Final = 10**40
# One step of a field path: a name, or an index or a map key in brackets.
_STEP: Final = re.compile(r"([^.\[\]]+)|\[([^\]]*)\]")


class MapKey(str):
    """A step of a path that is a map's key, written `labels[app]` and not `labels.app`."""

    __slots__ = ()


Path: TypeAlias = tuple[str | int, ...]


def render_path(path: Path) -> str:
    """The path as Kubernetes writes it: `spec.containers[0].resources.limits[cpu]`."""
    text = ""
    for step in path:
        if isinstance(step, int | MapKey):
            text += f"[{step}]"
        else:
            text += f".{step}" if text else step
    return text


def parse_path(path: str) -> Path:
    """Parses a violation's path, such as `spec.containers[0].limits[cpu]`."""
    steps: list[str | int] = []
    for found in _STEP.finditer(path):
        name, bracket = found.groups()
        if name is not None:
            steps.append(name)
        else:
            steps.append(int(bracket) if bracket.isdecimal() and len(bracket) < 10 else MapKey(bracket))
    return tuple(steps)


@dataclass(frozen=True, slots=True)
class FieldProblem:
    """One problem with one field of a JSON value."""

    # The keys and indexes that lead from the root of the JSON value to the field.
    path: Path
    message: str
    reason: str = INVALID
    # Whether the field's value is secret. It must then not appear in `message`, or in any other output.
    sensitive: bool = False

    @property
    def field(self) -> str:
        return render_path(self.path)

    def violation(self, prefix: str = "") -> Violation:
        """Returns the problem as a Violation.

        `prefix` goes before the field's path. It is "metadata" if only an object's metadata was decoded.
        """
        field = self.field
        separator = "." if prefix and field and not field.startswith("[") else ""
        return Violation(prefix + separator + field, self.message, self.reason)


def describe_value(value: Any) -> str:
    """Describes a JSON value for an error message, as in `5 (a number)`."""
    match value:
        case None:
            return "null"
        case bool():
            return f"{'true' if value else 'false'} (a boolean)"
        case int() if abs(value) >= _SHOWN_INTEGER_LIMIT:
            return "one of far too many digits"
        case int() | float():
            return f"{_truncate(repr(value))} (a number)"
        case str():
            return f'"{_truncate(value)}" (a string)'
        case list() | tuple():
            return "a list"
        case dict():
            return "an object"
    return f"{_truncate(str(value))} (a {type(value).__name__})"


def without_value(message: str, value: Any) -> str:
    """Hides a secret in a message: replaces the description of `value` with its type, as in `a string`."""
    text = describe_value(value)
    _, bracket, kind = text.rpartition(" (")
    return message.replace(text, kind.removesuffix(")")) if bracket else message


def _truncate(text: str) -> str:
    return text if len(text) <= SHOWN_LENGTH_MAX else text[: SHOWN_LENGTH_MAX - 1] + "…"
