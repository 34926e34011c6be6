"""Collects violations, in the words of Kubernetes' field errors."""

import json
from collections.abc import Callable, Iterable
from typing import Any

from google.protobuf.message import Message

from orchestra.base.errors import LenientViolation, Violation
from orchestra.objects.quantity import Quantity, parse_quantity

# Returns what is wrong with a text, or None.
Check = Callable[[str], str | None]

VIOLATIONS_MAX = 1_000
_SHOWN_LENGTH_MAX = 128


def shown(value: Any) -> str:
    """A value in an error message: text in quotes, messages as JSON, cut to 128 characters."""
    if isinstance(value, Message):
        from orchestra.objects.codec import to_json

        value = to_json(value)
    if isinstance(value, str):
        cut = value if len(value) <= _SHOWN_LENGTH_MAX else value[: _SHOWN_LENGTH_MAX - 1] + "…"
        return json.dumps(cut, ensure_ascii=False)
    return json.dumps(value, ensure_ascii=False, sort_keys=True, separators=(",", ":"))[:_SHOWN_LENGTH_MAX]


class WholeSentence(Violation):
    """A warning that Kubernetes words without a path before it. The path finds its line in a manifest."""

    __slots__ = ()

    def __str__(self) -> str:
        return self.message


class Findings:
    """The violations found so far, at most 1000. Each method adds one, or checks a value first."""

    _violation: type[Violation] = Violation

    def __init__(self, *, compiles: bool = True) -> None:
        self.violations: list[Violation] = []
        # Whether expressions in CEL are checked too.
        self.compiles = compiles

    @property
    def lenient(self) -> "Findings":
        """The same findings, for rules that 0.4.0 did not have: `found.lenient.required(path)`.

        What is reported through them refuses only a strict write.
        """
        view = Findings()
        view.violations = self.violations
        view._violation = LenientViolation
        return view

    def _add(self, path: str, message: str, reason: str) -> None:
        if len(self.violations) < VIOLATIONS_MAX:
            self.violations.append(self._violation(path, message, reason))
        elif self._violation is Violation and self.violations[-1].lenient:
            # Lenient violations must not crowd out every one that refuses the write.
            self.violations[-1] = Violation(path, message, reason)

    def extend(self, path: str, violations: Iterable[Violation]) -> None:
        """Adds violations whose paths start below `path`."""
        for inner, message, reason in violations:
            self._add(f"{path}.{inner}" if path else inner, message, reason)

    def required(self, path: str, detail: str = "") -> None:
        """A required field is missing."""
        message = f"Required value: {detail}" if detail else "Required value"
        self._add(path, message, "FieldValueRequired")

    def invalid(self, path: str, value: Any, detail: str) -> None:
        """A value breaks a rule. detail: which."""
        self._add(path, f"Invalid value: {shown(value)}: {detail}", "FieldValueInvalid")

    def immutable(self, path: str, value: Any) -> None:
        """A field has changed that cannot change."""
        self.invalid(path, value, "field is immutable")

    def not_supported(self, path: str, value: str, supported: Iterable[str]) -> None:
        """A value is not one of the supported ones."""
        known = ", ".join(shown(word) for word in supported)
        message = f"Unsupported value: {shown(value)}: supported values: {known}"
        self._add(path, message, "FieldValueNotSupported")

    def duplicate(self, path: str, value: Any) -> None:
        """A value occurs twice."""
        self._add(path, f"Duplicate value: {shown(value)}", "FieldValueDuplicate")

    def forbidden(self, path: str, detail: str) -> None:
        """A field cannot be set or changed here."""
        self._add(path, f"Forbidden: {detail}", "FieldValueForbidden")

    def not_found(self, path: str, value: str) -> None:
        """A reference names something that is not in the object."""
        self._add(path, f"Not found: {shown(value)}", "FieldValueNotFound")

    def too_long(self, path: str, limit_bytes: int) -> None:
        """A field has too many bytes."""
        self._add(path, f"Too long: may not be more than {limit_bytes} bytes", "FieldValueTooLong")

    def too_many(self, path: str, count: int, limit: int) -> None:
        """A list has too many items."""
        self._add(path, f"Too many: {count}: must have at most {limit} items", "FieldValueTooMany")

    def check(self, path: str, value: str, check: Check, prefix: str = "") -> bool:
        """Runs a check on a text. Returns whether the text passes."""
        problem = check(value)
        if problem is not None:
            self.invalid(path, value, prefix + problem)
        return problem is None

    def check_required(self, path: str, value: str, check: Check, detail: str = "") -> bool:
        """Runs a check on a required text."""
        if value:
            return self.check(path, value, check)
        self.required(path, detail)
        return False

    def one_of(self, path: str, value: str, supported: Iterable[str], *, optional: bool = True) -> bool:
        """Checks that a value is supported. optional: "" passes."""
        supported = tuple(supported)
        if value in supported or (optional and not value):
            return True
        if value:
            self.not_supported(path, value, supported)
        else:
            self.required(path, "supported values: " + ", ".join(shown(word) for word in supported))
        return False

    def choice(self, path: str, holder: Any, field: str, supported: Iterable[str]) -> None:
        """Checks that an optional field of `holder`, which is at `path`, is absent or supported.

        A field that is set to "" is not absent to Kubernetes, but was to 0.4.0.
        """
        if holder.HasField(field) and (value := getattr(holder, field)) not in supported:
            (self if value else self.lenient).not_supported(f"{path}.{field}".lstrip("."), value, supported)

    def optional(self, path: str, holder: Any, field: str, check: Check) -> None:
        """Runs a check on an optional field of `holder`, if it is set. It takes "" as `choice` does."""
        if holder.HasField(field):
            value = getattr(holder, field)
            (self if value else self.lenient).check(f"{path}.{field}".lstrip("."), value, check)

    def not_blank(self, path: str, holder: Any, field: str) -> None:
        """Checks that a field with a default is not set to "", to which Kubernetes gives no default."""
        if holder.HasField(field) and not getattr(holder, field):
            message = 'Unsupported value: "": leave the field out for its default'
            self._add(f"{path}.{field}".lstrip("."), message, "FieldValueNotSupported")

    def needs(self, path: str, holder: Any, *fields: str) -> None:
        """Checks that none of these fields of `holder` is empty."""
        for field in fields:
            if not getattr(holder, field):
                self.required(f"{path}.{field}")

    def between(self, path: str, value: int, least: int, most: int) -> None:
        """Checks both bounds."""
        if not least <= value <= most:
            self.invalid(path, value, f"must be between {least} and {most}, inclusive")

    def at_most(self, path: str, count: int, limit: int) -> None:
        """Checks the length of a list."""
        if count > limit:
            self.too_many(path, count, limit)

    def at_least(self, path: str, value: int, least: int) -> bool:
        """Checks a lower bound."""
        if value >= least:
            return True
        self.invalid(path, value, f"must be greater than or equal to {least}")
        return False

    def quantity(self, path: str, text: str) -> Quantity | None:
        """Parses an amount that may not be negative, None if it is invalid."""
        try:
            amount = parse_quantity(text)
        except ValueError as problem:
            self.invalid(path, text, str(problem))
            return None
        if amount.nanos < 0:
            self.invalid(path, text, "must be greater than or equal to 0")
            return None
        return amount

    def unique(self, path: str, value: Any, seen: set[Any]) -> None:
        """Checks that a value is not in `seen`, and adds it."""
        if value in seen:
            self.duplicate(path, value)
        seen.add(value)
