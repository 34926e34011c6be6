"""Mistakes in JSON values: their paths and how messages show the values."""

from typing import Any, Final, TypeAlias

from orchestra.base.errors import Violation
from orchestra.base.records import dataclass

INVALID: Final = "FieldValueInvalid"
TYPE_INVALID: Final = "FieldValueTypeInvalid"
UNKNOWN: Final = "FieldValueUnknown"
REQUIRED: Final = "FieldValueRequired"
NOT_SUPPORTED: Final = "FieldValueNotSupported"

PROBLEMS_MAX: Final = 1000
SHOWN_LENGTH_MAX: Final = 48


# Python refuses to format integers of thousands of digits.
_REPR_SAFE: Final = 10**40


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


@dataclass(frozen=True, slots=True)
class FieldProblem:
    """One mistake.

    path: keys and indices from the root of the JSON value; callers use it to find the line.
    sensitive: the value is secret, so neither the message nor its callers may show it.
    """

    path: Path
    message: str
    reason: str = INVALID
    sensitive: bool = False

    @property
    def field(self) -> str:
        """The path as text."""
        return render_path(self.path)

    def violation(self, prefix: str = "") -> Violation:
        """The problem as a Violation. prefix: the path of the value that was decoded."""
        field = self.field
        joint = "." if prefix and field and not field.startswith("[") else ""
        return Violation(prefix + joint + field, self.message, self.reason)


def shown(value: Any) -> str:
    """A JSON value in an error sentence: `5 (a number)`."""
    match value:
        case None:
            return "null"
        case bool():
            return f"{'true' if value else 'false'} (a boolean)"
        case int() if abs(value) >= _REPR_SAFE:
            return "one of far too many digits"
        case int() | float():
            return f"{_short(repr(value))} (a number)"
        case str():
            return f'"{_short(value)}" (a string)'
        case list() | tuple():
            return "a list"
        case dict():
            return "an object"
    return f"{_short(str(value))} (a {type(value).__name__})"


def without_value(message: str, value: Any) -> str:
    """Reduces a value that shown() put into a message to its type: `got a string`."""
    text = shown(value)
    _, bracket, kind = text.rpartition(" (")
    return message.replace(text, kind.removesuffix(")")) if bracket else message


def _short(text: str) -> str:
    return text if len(text) <= SHOWN_LENGTH_MAX else text[: SHOWN_LENGTH_MAX - 1] + "…"
