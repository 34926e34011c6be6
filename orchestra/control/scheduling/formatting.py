"""Formats resource amounts, counts and lists of names for explanations of why a pod is not scheduled."""

from collections.abc import Sequence
from typing import Final

from orchestra.objects.quantity import quantity_of_bytes, quantity_of_milli

MIB: Final = 1 << 20
_NAMES_MAX: Final = 3


def as_sentence(text: str) -> str:
    """Returns a text with its first letter capitalized."""
    return text[:1].upper() + text[1:]


def is_bytes(resource: str) -> bool:
    """Whether the amounts of a resource are bytes."""
    return resource in ("memory", "ephemeral-storage", "storage") or resource.startswith("hugepages-")


def amount_text(resource: str, amount: int, *, round_up: bool = True) -> str:
    """Formats millicores as in `250m`, bytes in whole MiB as in `120Mi`, and other amounts as integers."""
    if resource == "cpu":
        return str(quantity_of_milli(amount))
    if not is_bytes(resource):
        return str(amount)
    if round_up:
        amount += MIB - 1
    return str(quantity_of_bytes(amount // MIB * MIB))


def abbreviated_list(names: Sequence[str], total: int = 0) -> str:
    """Joins the first few names, as in `a, b, c and 7 more`.

    If `names` is only the beginning of a longer list, `total` is the length of that list.
    """
    shown = list(names[:_NAMES_MAX])
    if omitted := max(total, len(names)) - len(shown):
        shown.append(f"{omitted} more")
    return " and ".join(filter(None, (", ".join(shown[:-1]), *shown[-1:])))


def count_text(count: int, noun: str) -> str:
    """Returns a number with its noun, such as `1 pod` or `2 pods`."""
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"
