"""Collects the violations that validation finds in an object, worded like Kubernetes' field errors.

Every validation rule takes a `FieldErrors` and the path of the field that it checks, such as
`spec.containers[0].image`, and adds a violation for each mistake.
"""

import json
from collections.abc import Callable, Iterable
from typing import Final, TypeVar

from google.protobuf.message import Message

from orchestra.base.errors import Violation
from orchestra.objects.quantity import Quantity, parse_quantity
from orchestra.objects.validation.causes import with_kubernetes_version, with_path_prefix

T = TypeVar("T")

# A syntax check. It returns an error message, or None if the text is valid.
Check = Callable[[str], str | None]

VIOLATIONS_MAX = 1_000
_VALUE_LENGTH_MAX = 128

INVALID: Final = "FieldValueInvalid"
REQUIRED: Final = "FieldValueRequired"
# The words with which a message begins, for each of Kubernetes' reasons.
_MESSAGE_PREFIXES: Final = {
    INVALID: "Invalid value",
    REQUIRED: "Required value",
    "FieldValueDuplicate": "Duplicate value",
    "FieldValueForbidden": "Forbidden",
    "FieldValueNotFound": "Not found",
    "FieldValueNotSupported": "Unsupported value",
    "FieldValueTooLong": "Too long",
    "FieldValueTooMany": "Too many",
}


def format_value(value: object) -> str:
    """Formats a value for an error message: as JSON, truncated to 128 characters."""
    if isinstance(value, Message):
        from orchestra.objects.codec import to_json

        value = to_json(value)
    if isinstance(value, str):
        cut = value if len(value) <= _VALUE_LENGTH_MAX else value[: _VALUE_LENGTH_MAX - 1] + "…"
        return json.dumps(cut, ensure_ascii=False)
    return json.dumps(value, ensure_ascii=False, sort_keys=True, separators=(",", ":"))[:_VALUE_LENGTH_MAX]


def _message(reason: str, detail: str) -> str:
    return f"{_MESSAGE_PREFIXES[reason]}: {detail}" if detail else _MESSAGE_PREFIXES[reason]


class WarningWithoutPath(Violation):
    """A warning that Kubernetes prints without a field path.

    The `orchestra` command still uses the path, to show the offending line in the user's manifest.
    """

    __slots__ = ()

    def __str__(self) -> str:
        return self.message


class FieldErrors:
    """The violations of one object, at most VIOLATIONS_MAX. The counterpart of Kubernetes' field.ErrorList.

    The methods from `required` to `too_many` always add a violation. Those from `check` on add one only if
    the value is bad. The methods `with_kubernetes_*` return a view: another FieldErrors, which adds to the
    same list, but gives its violations Kubernetes' path or reason.
    """

    # The next two attributes are defaults, which a view overrides on its own instance.
    # Replacements of path prefixes, as (Orchestra's path, Kubernetes' path), from the newest to the oldest.
    # `_add` applies them in this order.
    _kubernetes_paths: tuple[tuple[str, str], ...] = ()
    # The reason that REST clients get instead of the violation's own, or "" to keep that.
    _kubernetes_reason = ""

    def __init__(self, *, compiles: bool = True) -> None:
        self.violations: list[Violation] = []
        # Whether validation also checks that the object's CEL expressions compile. It is False when a client
        # checks a manifest locally.
        self.compiles = compiles

    def _view(self) -> "FieldErrors":
        view = FieldErrors(compiles=self.compiles)
        view.violations = self.violations
        view._kubernetes_paths = self._kubernetes_paths
        view._kubernetes_reason = self._kubernetes_reason
        return view

    def with_kubernetes_path(self, path: str, kubernetes_path: str) -> "FieldErrors":
        """Returns a view for the field at `path`, whose violations Kubernetes reports at `kubernetes_path`.

        The replacement also applies to the fields below `path`. REST clients get `kubernetes_path`. The
        `orchestra` command gets `path`, with which it finds the offending line in a manifest.
        """
        view = self._view()
        view._kubernetes_paths = ((path, kubernetes_path), *self._kubernetes_paths)
        return view

    def with_kubernetes_reason(self, reason: str) -> "FieldErrors":
        """Returns a view for violations that Kubernetes reports with another reason."""
        view = self._view()
        view._kubernetes_reason = reason
        return view

    def _add(self, path: str, reason: str, detail: str) -> None:
        violation = Violation(path, _message(reason, detail), reason)
        for own_path, kubernetes_path in self._kubernetes_paths:
            if path.startswith(own_path):
                path = kubernetes_path + path.removeprefix(own_path)
        reason = self._kubernetes_reason or reason
        if path != violation.path or reason != violation.reason:
            # Attach a copy with Kubernetes' path and reason, which REST clients get instead.
            as_in_kubernetes = Violation(path, _message(reason, detail), reason)
            violation = with_kubernetes_version(violation, as_in_kubernetes)
        self._append(violation)

    def _append(self, violation: Violation) -> None:
        if len(self.violations) < VIOLATIONS_MAX:
            self.violations.append(violation)

    def extend(self, path: str, violations: Iterable[Violation]) -> None:
        """Adds violations whose paths are relative to `path`. A view's settings do not apply to them."""
        for violation in violations:
            self._append(with_path_prefix(f"{path}." if path else "", violation))

    def required(self, path: str, detail: str = "") -> None:
        self._add(path, REQUIRED, detail)

    def invalid(self, path: str, value: object, detail: str) -> None:
        """Reports that a value breaks the rule that `detail` states."""
        self._add(path, INVALID, f"{format_value(value)}: {detail}")

    def immutable(self, path: str, value: object) -> None:
        self.invalid(path, value, "field is immutable")

    def not_supported(self, path: str, value: str, supported: Iterable[str]) -> None:
        listed = ", ".join(format_value(word) for word in supported)
        self._add(path, "FieldValueNotSupported", f"{format_value(value)}: supported values: {listed}")

    def duplicate(self, path: str, value: object) -> None:
        self._add(path, "FieldValueDuplicate", format_value(value))

    def forbidden(self, path: str, detail: str) -> None:
        self._add(path, "FieldValueForbidden", detail)

    def not_found(self, path: str, value: str) -> None:
        """Reports a reference to something that the object does not have, such as a volume."""
        self._add(path, "FieldValueNotFound", format_value(value))

    def too_long(self, path: str, limit_bytes: int) -> None:
        self._add(path, "FieldValueTooLong", f"may not be more than {limit_bytes} bytes")

    def too_many(self, path: str, count: int, limit: int) -> None:
        self._add(path, "FieldValueTooMany", f"{count}: must have at most {limit} items")

    def check(self, path: str, value: str, check: Check, prefix: str = "") -> bool:
        """Runs a syntax check, and returns whether the value passes. `prefix` precedes the error message."""
        problem = check(value)
        if problem is not None:
            self.invalid(path, value, prefix + problem)
        return problem is None

    def check_required(self, path: str, value: str, check: Check, detail: str = "") -> bool:
        """Like `check`, but reports an empty value as missing, with `detail` as the explanation."""
        if value:
            return self.check(path, value, check)
        self.required(path, detail)
        return False

    def one_of(self, path: str, value: str, supported: Iterable[str], *, optional: bool = True) -> bool:
        """Checks that a value is supported, and returns whether it is. If `optional`, "" also passes."""
        supported = tuple(supported)
        if value in supported or (optional and not value):
            return True
        if value:
            self.not_supported(path, value, supported)
        else:
            self.required(path, "supported values: " + ", ".join(format_value(word) for word in supported))
        return False

    def one_of_if_set(self, path: str, message: Message, field: str, supported: Iterable[str]) -> None:
        """Checks that an optional field of the message at `path` is unset, or has a supported value."""
        if not message.HasField(field):
            return
        value = getattr(message, field)
        if value not in supported:
            self.not_supported(f"{path}.{field}".lstrip("."), value, supported)

    def check_if_set(self, path: str, message: Message, field: str, check: Check) -> None:
        """Runs a syntax check on an optional field of the message at `path`, if the field is set."""
        if message.HasField(field):
            self.check(f"{path}.{field}".lstrip("."), getattr(message, field), check)

    def not_empty_if_set(self, path: str, message: Message, field: str) -> None:
        """Checks that a field of the message at `path` is not an explicit "".

        This is for fields such as volumeMode, where Kubernetes rejects "" instead of applying the default.
        """
        if message.HasField(field) and not getattr(message, field):
            detail = '"": leave the field out for its default'
            self._add(f"{path}.{field}".lstrip("."), "FieldValueNotSupported", detail)

    def require_fields(self, path: str, message: Message, *fields: str) -> None:
        """Checks that none of these fields of the message at `path` is empty."""
        for field in fields:
            if not getattr(message, field):
                self.required(f"{path}.{field}")

    def between(self, path: str, value: int, minimum: int, maximum: int) -> None:
        """Checks that a number is within two inclusive bounds."""
        if not minimum <= value <= maximum:
            self.invalid(path, value, f"must be between {minimum} and {maximum}, inclusive")

    def max_items(self, path: str, count: int, limit: int) -> None:
        if count > limit:
            self.too_many(path, count, limit)

    def at_least(self, path: str, value: int, minimum: int) -> bool:
        """Checks an inclusive lower bound, and returns whether the value meets it."""
        if value >= minimum:
            return True
        self.invalid(path, value, f"must be greater than or equal to {minimum}")
        return False

    def quantity(self, path: str, text: str) -> Quantity | None:
        """Parses a non-negative quantity. If it is invalid, reports that and returns None."""
        try:
            amount = parse_quantity(text)
        except ValueError as problem:
            self.invalid(path, text, str(problem))
            return None
        if amount.nanos < 0:
            self.invalid(path, text, "must be greater than or equal to 0")
            return None
        return amount

    def unique(self, path: str, value: T, seen: set[T]) -> None:
        """Checks that a value is not in `seen`, and adds it."""
        if value in seen:
            self.duplicate(path, value)
        seen.add(value)
