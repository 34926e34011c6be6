"""What a walk finds wrong with values. Most faults are dropped again, so their messages are written last."""

from collections.abc import Iterable
from typing import Any, Final, NamedTuple

from orchestra.base.errors import Violation
from orchestra.objects.codec.problems import INVALID, NOT_SUPPORTED, REQUIRED, TYPE_INVALID
from orchestra.objects.schemas.paths import Link, text_of
from orchestra.objects.validation.causes import CombinatorViolation
from orchestra.objects.validation.violations import format_value

DUPLICATE: Final = "FieldValueDuplicate"
FORBIDDEN: Final = "FieldValueForbidden"
TOO_LONG: Final = "FieldValueTooLong"
TOO_MANY: Final = "FieldValueTooMany"

# Stands for the fault's path among the parts of a detail.
PATH: Final = object()
# The faults that are reported of one object.
FAULTS_MAX: Final = 200
# After one of these, values may not have the types and sizes that rules in CEL count on.
BLOCKING: Final = frozenset((NOT_SUPPORTED, REQUIRED, TOO_LONG, TOO_MANY, TYPE_INVALID))

_PHRASES: Final = {
    DUPLICATE: "Duplicate value",
    FORBIDDEN: "Forbidden",
    INVALID: "Invalid value",
    NOT_SUPPORTED: "Unsupported value",
    REQUIRED: "Required value",
    TOO_LONG: "Too long",
    TOO_MANY: "Too many",
    TYPE_INVALID: "Invalid value",
}
_LISTED_MAX: Final = 100
_DETAIL_LENGTH_MAX: Final = 5 * 1024


class Fault(NamedTuple):
    """One thing wrong with a value.

    detail: for NOT_SUPPORTED the supported values. Else a text, or a tuple of its parts.
    """

    link: Link
    reason: str
    value: Any = None
    detail: Any = ""


class CombinatorFault(Fault):
    """A value fails `allOf`, `anyOf`, `oneOf` or `not`."""

    __slots__ = ()


def violations_of(faults: Iterable[Fault]) -> list[Violation]:
    """The faults in Kubernetes' words, each once."""
    texts: dict[int, str] = {}

    def said(value: Any) -> str:
        if id(value) not in texts:
            texts[id(value)] = format_value(value)
        return texts[id(value)]

    violations = []
    # The list keeps each value alive, so that no other takes its id.
    for fault in list(faults):
        link, reason, value, detail = fault
        path = text_of(link)
        if reason == NOT_SUPPORTED:
            listed = (
                said(one) if isinstance(one, str) else format_value(said(one)) for one in detail[:_LISTED_MAX]
            )
            detail = f"supported values: {', '.join(listed)}{', …' if len(detail) > _LISTED_MAX else ''}"
        elif isinstance(detail, tuple):
            detail = "".join(path if part is PATH else str(part)[:_DETAIL_LENGTH_MAX] for part in detail)
        has_value = reason not in (REQUIRED, FORBIDDEN, TOO_LONG)
        parts = (_PHRASES[reason], said(value) if has_value else "", detail[:_DETAIL_LENGTH_MAX])
        violation_class = CombinatorViolation if isinstance(fault, CombinatorFault) else Violation
        violations.append(violation_class(path, ": ".join(filter(None, parts)), reason))
    return list(dict.fromkeys(violations))
