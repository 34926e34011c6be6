"""Parses and formats Kubernetes' resource quantities, such as `500m`, `1.5`, `128Mi` and `2e3`.

As in Kubernetes, an amount is exact: a whole number of nano-units. A smaller fraction is rounded away from
zero, so that no resource request becomes 0.
"""

import re
from dataclasses import dataclass
from functools import lru_cache, total_ordering
from typing import Final

# The nano-units in one unit, and in one thousandth of a unit.
NANO: Final = 1_000_000_000
MILLI_IN_NANOS: Final = 1_000_000
# The limits for the text of a quantity: its length in characters, and the exponent after `e`.
LENGTH_MAX: Final = 64
EXPONENT_MAX: Final = 27

# Kubernetes' three formats, as in `2k`, `2e3` and `2Ki`.
DECIMAL: Final = "DecimalSI"
EXPONENT: Final = "DecimalExponent"
BINARY: Final = "BinarySI"

_DECIMAL_POWERS = {
    "n": -9, "u": -6, "m": -3, "": 0, "k": 3, "M": 6, "G": 9, "T": 12, "P": 15, "E": 18,
}  # fmt: skip
_DECIMAL_SUFFIXES = {power: suffix for suffix, power in _DECIMAL_POWERS.items()}
_BINARY_SUFFIXES = ("", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei")
_GRAMMAR = re.compile(r"([+-]?)(?:(\d+)(?:\.(\d*))?|\.(\d+))([KMGTPE]i|[numkMGTPE]|[eE][+-]?\d+)?", re.ASCII)


@total_ordering
@dataclass(frozen=True, slots=True, eq=False)
class Quantity:
    """An exact amount. Quantities are equal if their amounts are, whatever their formats."""

    nanos: int
    # How str() writes the amount: DECIMAL, EXPONENT or BINARY. A sum or a difference has the format of the
    # left operand, unless that is zero.
    format: str = DECIMAL

    def value(self) -> int:
        """Returns the amount in whole units, rounded away from zero."""
        return _divide_away_from_zero(self.nanos, NANO)

    def milli(self) -> int:
        """Returns the amount in thousandths (millicores), rounded away from zero."""
        return _divide_away_from_zero(self.nanos, MILLI_IN_NANOS)

    def __add__(self, other: "Quantity") -> "Quantity":
        return Quantity(self.nanos + other.nanos, self.format if self.nanos else other.format)

    def __sub__(self, other: "Quantity") -> "Quantity":
        return Quantity(self.nanos - other.nanos, self.format if self.nanos else other.format)

    def __neg__(self) -> "Quantity":
        return Quantity(-self.nanos, self.format)

    def __bool__(self) -> bool:
        return self.nanos != 0

    def __eq__(self, other: object) -> bool:
        return self.nanos == other.nanos if isinstance(other, Quantity) else NotImplemented

    def __lt__(self, other: "Quantity") -> bool:
        return self.nanos < other.nanos

    def __hash__(self) -> int:
        return hash(self.nanos)

    def __str__(self) -> str:
        return _format(self.nanos, self.format)


ZERO: Final = Quantity(0)


@lru_cache(maxsize=4096)
def parse_quantity(text: str) -> Quantity:
    """Parses a quantity.

    Raises: ValueError, with a message for the user, if it is malformed or exceeds LENGTH_MAX or EXPONENT_MAX.
    """
    found = _GRAMMAR.fullmatch(text) if len(text) <= LENGTH_MAX else None
    if found is None:
        raise ValueError(
            f'"{text[:LENGTH_MAX]}" is not a quantity: write a number with an optional suffix, '
            "such as 500m, 2, 1.5, 128Mi or 1G"
        )
    sign, whole, fraction, bare_fraction, suffix = found.groups()
    fraction = bare_fraction or fraction or ""
    digits = int((whole or "") + fraction or "0")
    suffix = suffix or ""
    if suffix.endswith("i"):
        amount = digits << (10 * _BINARY_SUFFIXES.index(suffix))
        power = 0
        form = BINARY
    elif suffix in _DECIMAL_POWERS:
        amount = digits
        power = _DECIMAL_POWERS[suffix]
        form = DECIMAL
    else:
        amount = digits
        power = int(suffix[1:])
        form = EXPONENT
        if power > EXPONENT_MAX:
            raise ValueError(
                f'the quantity "{text}" is too large: its exponent may be at most {EXPONENT_MAX}'
            )
        # Clamp the exponent, so that `1e-999999999` does not compute a huge power of ten. The result is the
        # same: at the clamped exponent, every amount other than 0 already rounds to one nano-unit.
        power = max(power, -2 * LENGTH_MAX)
    # The power of ten that converts `amount` to nano-units.
    shift = power + 9 - len(fraction)
    nanos = amount * 10**shift if shift >= 0 else _divide_away_from_zero(amount, 10**-shift)
    return Quantity(-nanos if sign == "-" else nanos, form)


def quantity_of(units: int) -> Quantity:
    """Returns the quantity of a number of whole units."""
    return Quantity(units * NANO)


def quantity_of_milli(milli: int) -> Quantity:
    """Returns the quantity of a number of thousandths, such as millicores."""
    return Quantity(milli * MILLI_IN_NANOS)


def quantity_of_bytes(count: int) -> Quantity:
    """Returns the quantity of a number of bytes. It is written with binary suffixes."""
    return Quantity(count * NANO, BINARY)


def milli(quantity: Quantity) -> int:
    """Returns the amount in thousandths (millicores), rounded away from zero."""
    return quantity.milli()


def as_int(quantity: Quantity) -> int:
    """Returns the amount in whole units, rounded away from zero."""
    return quantity.value()


@lru_cache(maxsize=4096)
def canonical(text: str) -> str:
    """Returns the canonical form: `500m` for `0.5`, `1Gi` for `1024Mi`. Raises: ValueError."""
    return str(parse_quantity(text))


def _divide_away_from_zero(amount: int, by: int) -> int:
    return -(-amount // by) if amount >= 0 else amount // by


def _format(nanos: int, form: str) -> str:
    # Binary suffixes are used only for whole amounts of 1024 or more. Source: Kubernetes,
    # apimachinery/pkg/api/resource/quantity.go, CanonicalizeBytes.
    if form == BINARY and abs(nanos) >= 1024 * NANO and nanos % NANO == 0:
        units = nanos // NANO
        suffix_index = 0
        while units % 1024 == 0 and suffix_index < len(_BINARY_SUFFIXES) - 1:
            units = units // 1024
            suffix_index += 1
        return f"{units}{_BINARY_SUFFIXES[suffix_index]}"
    if nanos == 0:
        return "0"
    amount = nanos
    power = -9
    # The largest suffix, E, stands for the power 18.
    while amount % 1000 == 0 and (power < 18 or form == EXPONENT):
        amount = amount // 1000
        power = power + 3
    if form == EXPONENT:
        return f"{amount}e{power}" if power else str(amount)
    return f"{amount}{_DECIMAL_SUFFIXES[power]}"
