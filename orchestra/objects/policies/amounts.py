"""Exact amounts of resources, by the resource's name, for the arithmetic of quotas and limit ranges."""

from collections.abc import Mapping

from orchestra.objects.quantity import (
    Quantity,
    parse_quantity,
    quantity_of,
    quantity_of_bytes,
    quantity_of_milli,
)
from orchestra.pb import meta

Amounts = dict[str, Quantity]


def parsed(quantities: Mapping[str, meta.Quantity]) -> Amounts:
    """The amounts in a field of a valid object, in the order of their names."""
    return {name: parse_quantity(quantities[name].string) for name in sorted(quantities)}


def from_integers(amounts: Mapping[str, int]) -> Amounts:
    """Converts the integers that `pods.resources` sums up to quantities."""
    return {name: _quantity(name, amount) for name, amount in amounts.items()}


def _quantity(name: str, amount: int) -> Quantity:
    if name == "cpu":
        return quantity_of_milli(amount)
    return quantity_of(amount) if "/" in name else shortest(quantity_of(amount))


def shortest(amount: Quantity) -> Quantity:
    """The amount with the suffix that reads best, so that a sum does not depend on the order of its parts."""
    decimal = Quantity(amount.nanos)
    binary = quantity_of_bytes(amount.value())
    is_large = amount.value() >= 1 << 20
    return binary if is_large and binary == amount and len(str(binary)) < len(str(decimal)) else decimal
