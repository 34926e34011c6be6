"""Kubernetes' CEL libraries for resource quantities (`quantity()`) and semantic versions (`semver()`).

They are in one module because both have the methods `isGreaterThan`, `isLessThan` and `compareTo`.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, Final

from orchestra.objects import quantity
from orchestra.objects.cel.budget import EvalRun
from orchestra.objects.cel.errors import EvalError
from orchestra.objects.cel.library.costs import as_cel_parser, as_cel_predicate, first_argument_scan_cost
from orchestra.objects.cel.library.overloads import Overload, function, method
from orchestra.objects.cel.types import BOOL, DOUBLE, INT, STRING, object_type
from orchestra.objects.cel.values import Opaque, format_for_error
from orchestra.objects.quantity import NANO

QUANTITY: Final = object_type("kubernetes.Quantity", fields={})
SEMVER: Final = object_type("kubernetes.Semver", fields={})

_VERSION_LENGTH_MAX: Final = 1024
_NUMBER: Final = r"0|[1-9][0-9]{0,19}"
_IDENTIFIERS: Final = r"[0-9A-Za-z-]++(?:\.[0-9A-Za-z-]++)*+"
_VERSION: Final = re.compile(
    rf"({_NUMBER})\.({_NUMBER})\.({_NUMBER})(?:-({_IDENTIFIERS}))?(?:\+{_IDENTIFIERS})?"
)


@dataclass(frozen=True, slots=True, order=True)
class QuantityValue(Opaque):
    """The result of `quantity()`."""

    type_name = QUANTITY.name
    # The exact amount, in billionths.
    nanos: int
    # Whether it is written in steps of an integer, which Kubernetes' `isInteger()` requires. The last digit
    # of `1.5k` counts hundreds, so it qualifies. That of `1.0` counts tenths and that of `1000m` thousandths,
    # so they do not. A fraction with a binary suffix (`1.5Gi`) never qualifies.
    is_whole: bool = field(compare=False)

    def is_integer(self) -> bool:
        """Implements `isInteger()`: whether the quantity is whole and fits an int64."""
        return self.is_whole and -(2**63) <= self.nanos // NANO < 2**63

    def plus(self, other: "QuantityValue | int", sign: int) -> "QuantityValue":
        """Returns the sum if `sign` is 1, and the difference if it is -1."""
        if isinstance(other, int):
            other = QuantityValue(other * NANO, is_whole=True)
        return QuantityValue(self.nanos + sign * other.nanos, self.is_whole and other.is_whole)


@dataclass(frozen=True, slots=True, order=True)
class Semver(Opaque):
    """The result of `semver()`. Comparing the fields in order gives the precedence of https://semver.org."""

    type_name = SEMVER.name
    major: int
    minor: int
    patch: int
    # True if there is no pre-release part. A release sorts after its pre-releases.
    is_release: bool
    # Each pre-release identifier as (whether it is not a number, its value), so that numbers sort first.
    prerelease: tuple[tuple[bool, int | str], ...]


def parse_cel_quantity(text: str) -> QuantityValue:
    """Parses a quantity. Raises: ValueError."""
    # `parse_quantity` has an LRU cache, which must not keep huge strings in memory. So a longer text is cut
    # to one character above the limit, where `parse_quantity` still refuses it.
    nanos = quantity.parse_quantity(text[: quantity.LENGTH_MAX + 1]).nanos
    number = text[: len(text) - len(text.lstrip("+-.0123456789"))]
    # `step` is the same text with its last digit set to 1 and all others to 0: `0.01k` for `1.25k`, and `0.1`
    # for `1.0`. A quantity counts as an integer only if its step is an integer.
    step = quantity.parse_quantity(re.sub(r"[0-9]", "0", number.rstrip("."))[:-1] + "1" + text[len(number) :])
    is_binary_fraction = text.endswith("i") and "." in number
    return QuantityValue(nanos, step.nanos % NANO == 0 and not is_binary_fraction)


def _as_integer(_: EvalRun, amount: QuantityValue) -> int:
    if not amount.is_integer():
        raise EvalError("cannot convert value to integer")
    return amount.nanos // NANO


def _as_float(_: EvalRun, amount: QuantityValue) -> float:
    try:
        return amount.nanos / NANO
    except OverflowError:
        return float("inf") if amount.nanos > 0 else float("-inf")


def parse_semver(text: str, normalize: bool = False) -> Semver:
    """Parses a version. `normalize` accepts a `v` prefix, leading zeros, and a missing minor or patch."""
    written = text[: _VERSION_LENGTH_MAX + 1]
    if normalize:
        parts = [re.sub(r"^0+(?=[0-9])", "", part) for part in written.removeprefix("v").split(".", 2)]
        written = ".".join([*parts, "0", "0"][:3])
    match = _VERSION.fullmatch(written) if len(text) <= _VERSION_LENGTH_MAX else None
    identifiers = match[4].split(".") if match and match[4] else []
    if match is None or any(
        identifier.isdigit() and not re.fullmatch(_NUMBER, identifier) for identifier in identifiers
    ):
        raise ValueError(
            f'"{format_for_error(text)}" is not a semantic version: write it as 1.2.3 or 1.2.3-rc.1'
        )
    major, minor, patch = map(int, match.groups()[:3])
    if max(major, minor, patch) >= 2**63:
        raise ValueError(f'"{text}" is not a semantic version: a number is out of range')
    prerelease = tuple(
        (False, int(identifier)) if identifier.isdigit() else (True, identifier) for identifier in identifiers
    )
    return Semver(major, minor, patch, not identifiers, prerelease)


def _compare(left: Any, right: Any) -> int:
    """Returns -1, 0 or 1 if `left` is less than, equal to or greater than `right`."""
    if left < right:
        return -1
    return 1 if left > right else 0


def _comparisons() -> Iterator[Overload]:
    for pair in ((QUANTITY, QUANTITY), (SEMVER, SEMVER)):
        yield method("isGreaterThan", pair, BOOL, lambda _, left, right: left > right)
        yield method("isLessThan", pair, BOOL, lambda _, left, right: left < right)
        yield method("compareTo", pair, INT, lambda _, left, right: _compare(left, right))


OVERLOADS: Final = (
    *_comparisons(),
    function("quantity", (STRING,), QUANTITY, as_cel_parser(parse_cel_quantity), first_argument_scan_cost),
    function("isQuantity", (STRING,), BOOL, as_cel_predicate(parse_cel_quantity), first_argument_scan_cost),
    function("sign", (QUANTITY,), INT, lambda _, amount: _compare(amount.nanos, 0)),
    method("isInteger", (QUANTITY,), BOOL, lambda _, amount: amount.is_integer()),
    method("asInteger", (QUANTITY,), INT, _as_integer),
    method("asApproximateFloat", (QUANTITY,), DOUBLE, _as_float),
    *(
        method("add", (QUANTITY, operand_type), QUANTITY, lambda _, a, b: a.plus(b, sign=1))
        for operand_type in (QUANTITY, INT)
    ),
    *(
        method("sub", (QUANTITY, operand_type), QUANTITY, lambda _, a, b: a.plus(b, sign=-1))
        for operand_type in (QUANTITY, INT)
    ),
    *(
        function("semver", params, SEMVER, as_cel_parser(parse_semver), first_argument_scan_cost)
        for params in ((STRING,), (STRING, BOOL))
    ),
    *(
        function("isSemver", params, BOOL, as_cel_predicate(parse_semver), first_argument_scan_cost)
        for params in ((STRING,), (STRING, BOOL))
    ),
    method("major", (SEMVER,), INT, lambda _, version: version.major),
    method("minor", (SEMVER,), INT, lambda _, version: version.minor),
    method("patch", (SEMVER,), INT, lambda _, version: version.patch),
)
