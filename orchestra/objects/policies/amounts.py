"""Exact quantities by resource name, for the arithmetic of ResourceQuotas and LimitRanges."""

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


def parse_amounts(quantities: Mapping[str, meta.Quantity]) -> Amounts:
    """Parses a ResourceList of an object that has passed validation. The result is sorted by name."""
    return {name: parse_quantity(quantities[name].string) for name in sorted(quantities)}


def from_integers(amounts: Mapping[str, int]) -> Amounts:
    """Converts totals, such as a pod's requests, from millicores (CPU), bytes or devices to quantities."""
    return {name: _quantity(name, amount) for name, amount in amounts.items()}


def _quantity(name: str, amount: int) -> Quantity:
    if name == "cpu":
        return quantity_of_milli(amount)
    # A name with a slash is an extended resource, which counts devices and not bytes.
    return quantity_of(amount) if "/" in name else in_shortest_format(quantity_of(amount))


def in_shortest_format(amount: Quantity) -> Quantity:
    """Returns the amount in a format that depends only on its value, so that equal amounts print the same.

    The format is binary (Mi, Gi) if the amount is at least 1Mi and that format is exact and shorter, and
    otherwise decimal. Without this, the format of a sum would depend on the order of its terms.
    """
    decimal = Quantity(amount.nanos)
    binary = quantity_of_bytes(amount.value())
    is_large = amount.value() >= 1 << 20
    return binary if is_large and binary == amount and len(str(binary)) < len(str(decimal)) else decimal
