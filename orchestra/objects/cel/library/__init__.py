"""The functions of Kubernetes 1.34's expressions, and the choice among the overloads of one."""

from collections.abc import Iterable
from functools import lru_cache
from typing import Any, Final

from orchestra.objects.cel import types
from orchestra.objects.cel.errors import no_overload
from orchestra.objects.cel.library import (
    addresses,
    authorization,
    conversions,
    formatting,
    lists,
    named_formats,
    operators,
    quantities_and_versions,
    strings,
    times,
    urls,
)
from orchestra.objects.cel.library.overloads import Function, Overload
from orchestra.objects.cel.values import kind_of


def _by_name(overloads: Iterable[Overload]) -> dict[str, list[Overload]]:
    found: dict[str, list[Overload]] = {}
    for one in overloads:
        found.setdefault(one.name, []).append(one)
    return found


FUNCTIONS: Final = _by_name(
    overload
    for module in (operators, conversions, times, strings, formatting, lists, urls, addresses,
                   quantities_and_versions, named_formats, authorization)
    for overload in module.OVERLOADS
)  # fmt: skip

# The types that an expression can name, as in `type(self) == string`.
TYPE_NAMES: Final = {
    one.value_kind: one
    for one in (
        *operators.COMPARABLE,
        types.NULL,
        types.Type("type"),
        types.list_of(types.DYN),
        types.map_of(types.DYN, types.DYN),
        types.optional_of(types.DYN),
        addresses.IP,
        addresses.CIDR,
    )
}


class Dispatcher(dict[tuple[type, ...], Function]):
    """The function for each combination of Python types that a call has met.

    A value can differ from its checked type: it may be null, or have passed through dyn.
    """

    def __init__(self, checked: tuple[Overload, ...]) -> None:
        first = checked[0]
        self._overloads = [
            one
            for one in (*checked, *FUNCTIONS[first.name])
            if (one.is_method, len(one.params)) == (first.is_method, len(first.params))
        ]

    def choose(self, *values: Any) -> Function:
        """Finds and remembers the function for some values."""
        kinds = [kind_of(value) for value in values]
        found = next((one.charging() for one in self._overloads if one.takes(kinds)), _refuse)
        self[tuple(map(type, values))] = found
        return found


def _refuse(*_: Any) -> Any:
    raise no_overload()


@lru_cache(1024)
def dispatcher(checked: tuple[Overload, ...]) -> Dispatcher:
    """The dispatcher of the calls for which the checker found these overloads."""
    return Dispatcher(checked)
