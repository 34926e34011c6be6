"""Quantities and semantic versions, which share the methods that compare."""

import re
from collections.abc import Iterator
from dataclasses import field
from typing import Final

from orchestra.base.records import dataclass
from orchestra.objects import quantity
from orchestra.objects.cel.budget import Run
from orchestra.objects.cel.errors import EvalError
from orchestra.objects.cel.library.costs import parsable, parsing, reading_first
from orchestra.objects.cel.library.overloads import Overload, function, method
from orchestra.objects.cel.types import BOOL, DOUBLE, INT, STRING, object_type
from orchestra.objects.cel.values import Opaque, shown
from orchestra.objects.quantity import NANO

QUANTITY: Final = object_type("kubernetes.Quantity", {})
SEMVER: Final = object_type("kubernetes.Semver", {})

_VERSION_LENGTH_MAX: Final = 1024
_NUMBER: Final = r"0|[1-9][0-9]{0,19}"
_WORDS: Final = r"[0-9A-Za-z-]++(?:\.[0-9A-Za-z-]++)*+"
_VERSION: Final = re.compile(rf"({_NUMBER})\.({_NUMBER})\.({_NUMBER})(?:-({_WORDS}))?(?:\+{_WORDS})?")


@dataclass(frozen=True, slots=True, order=True)
class Quantity(Opaque):
    """An exact amount."""

    type_name = QUANTITY.name
    nanos: int
    # Kubernetes goes by the notation: `1.5k` is an integer, and `1.0`, `1000m` and `1.5Gi` are none.
    is_whole: bool = field(compare=False)

    def is_integer(self) -> bool:
        """Whether it converts to an int."""
        return self.is_whole and -(2**63) <= self.nanos // NANO < 2**63

    def plus(self, other: "Quantity | int", sign: int) -> "Quantity":
        """The sum, or with the sign -1 the difference."""
        if isinstance(other, int):
            other = Quantity(other * NANO, True)
        return Quantity(self.nanos + sign * other.nanos, self.is_whole and other.is_whole)


@dataclass(frozen=True, slots=True, order=True)
class Semver(Opaque):
    """A version, whose fields are in the order of their precedence. Source: https://semver.org"""

    type_name = SEMVER.name
    major: int
    minor: int
    patch: int
    is_release: bool
    # Numbers come before words.
    prerelease: tuple[tuple[bool, int | str], ...]


def _quantity(text: str) -> Quantity:
    # The parser's cache would keep a long text.
    nanos = quantity.parse_quantity(text[: quantity.LENGTH_MAX + 1]).nanos
    number = text[: len(text) - len(text.lstrip("+-.0123456789"))]
    # What the last digit is worth.
    step = quantity.parse_quantity(re.sub(r"[0-9]", "0", number.rstrip("."))[:-1] + "1" + text[len(number) :])
    is_binary_fraction = text.endswith("i") and "." in number
    return Quantity(nanos, step.nanos % NANO == 0 and not is_binary_fraction)


def _as_integer(_: Run, amount: Quantity) -> int:
    if not amount.is_integer():
        raise EvalError("cannot convert value to integer")
    return amount.nanos // NANO


def _as_float(_: Run, amount: Quantity) -> float:
    try:
        return amount.nanos / NANO
    except OverflowError:
        return float("inf") if amount.nanos > 0 else float("-inf")


def _semver(text: str, normalize: bool = False) -> Semver:
    written = text[: _VERSION_LENGTH_MAX + 1]
    if normalize:
        parts = [re.sub(r"^0+(?=[0-9])", "", part) for part in written.removeprefix("v").split(".", 2)]
        written = ".".join([*parts, "0", "0"][:3])
    found = _VERSION.fullmatch(written) if len(text) <= _VERSION_LENGTH_MAX else None
    words = found[4].split(".") if found and found[4] else []
    if found is None or any(word.isdigit() and not re.fullmatch(_NUMBER, word) for word in words):
        raise ValueError(f'"{shown(text)}" is not a semantic version: write it as 1.2.3 or 1.2.3-rc.1')
    major, minor, patch = map(int, found.groups()[:3])
    if max(major, minor, patch) >= 2**63:
        raise ValueError(f'"{text}" is not a semantic version: a number is out of range')
    prerelease = tuple((False, int(word)) if word.isdigit() else (True, word) for word in words)
    return Semver(major, minor, patch, not words, prerelease)


def _comparisons() -> Iterator[Overload]:
    for pair in ((QUANTITY, QUANTITY), (SEMVER, SEMVER)):
        yield method("isGreaterThan", pair, BOOL, lambda _, one, other: one > other)
        yield method("isLessThan", pair, BOOL, lambda _, one, other: one < other)
        yield method("compareTo", pair, INT, lambda _, one, other: (one > other) - (one < other))


OVERLOADS: Final = (
    *_comparisons(),
    function("quantity", (STRING,), QUANTITY, parsing(_quantity), reading_first),
    function("isQuantity", (STRING,), BOOL, parsable(_quantity), reading_first),
    function("sign", (QUANTITY,), INT, lambda _, amount: (amount.nanos > 0) - (amount.nanos < 0)),
    method("isInteger", (QUANTITY,), BOOL, lambda _, amount: amount.is_integer()),
    method("asInteger", (QUANTITY,), INT, _as_integer),
    method("asApproximateFloat", (QUANTITY,), DOUBLE, _as_float),
    *(method("add", (QUANTITY, of), QUANTITY, lambda _, a, b: a.plus(b, 1)) for of in (QUANTITY, INT)),
    *(method("sub", (QUANTITY, of), QUANTITY, lambda _, a, b: a.plus(b, -1)) for of in (QUANTITY, INT)),
    *(
        function("semver", params, SEMVER, parsing(_semver), reading_first)
        for params in ((STRING,), (STRING, BOOL))
    ),
    *(
        function("isSemver", params, BOOL, parsable(_semver), reading_first)
        for params in ((STRING,), (STRING, BOOL))
    ),
    method("major", (SEMVER,), INT, lambda _, version: version.major),
    method("minor", (SEMVER,), INT, lambda _, version: version.minor),
    method("patch", (SEMVER,), INT, lambda _, version: version.patch),
)
