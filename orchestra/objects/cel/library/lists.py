"""The functions of lists, and of lists as sets."""

from collections.abc import Callable, Iterator, Sequence
from itertools import pairwise
from typing import Any, Final

from orchestra.objects.cel.budget import Run
from orchestra.objects.cel.errors import EvalError, no_overload
from orchestra.objects.cel.library.operators import COMPARABLE, signed, unsigned
from orchestra.objects.cel.library.overloads import A, Function, Overload, function, method
from orchestra.objects.cel.types import BOOL, DOUBLE, DURATION, INT, UINT, list_of
from orchestra.objects.cel.values import NUMBERS, Duration, Uint, contains, kind_of, position

_COMPARABLE_KINDS: Final = frozenset(one.value_kind for one in COMPARABLE)
_ZEROS: Final = {INT: 0, UINT: Uint(0), DOUBLE: 0.0, DURATION: Duration(0)}


def _traversed(run: Run, items: Sequence[Any]) -> list[Any]:
    """The items, after charging for one look at each."""
    run.work(len(items))
    found = list(items)
    run.charge(sum(len(item) // 10 if type(item) in (str, bytes) else 1 for item in found) - 1)
    return found


def _comparable(run: Run, items: Sequence[Any]) -> list[Any]:
    found = _traversed(run, items)
    kinds = set(map(kind_of, found))
    if not (kinds <= NUMBERS or (len(kinds) == 1 and kinds <= _COMPARABLE_KINDS)):
        raise no_overload()
    return found


def _extreme(pick: Callable[[list[Any]], Any]) -> Function:
    def extreme(run: Run, items: Sequence[Any]) -> Any:
        if not items:
            raise EvalError(f"{pick.__name__} called on empty list")
        return pick(_comparable(run, items))

    return extreme


def _summing(zero: Any) -> Function:
    def total(run: Run, items: Sequence[Any]) -> Any:
        found = _traversed(run, items)
        kinds = set(map(type, found))
        if kinds == {Duration}:
            return Duration(signed(sum(item.ns for item in found)))
        for kind, fit in ((int, signed), (Uint, unsigned), (float, float)):
            if kinds == {kind}:
                return fit(sum(found))
        if kinds:
            raise no_overload()
        return zero

    return total


def _last_index_of(run: Run, items: Sequence[Any], value: Any) -> int:
    from_end = position(run, reversed(_traversed(run, items)), value)
    return from_end if from_end < 0 else len(items) - 1 - from_end


def _includes(run: Run, items: Sequence[Any], others: Sequence[Any]) -> bool:
    return all(contains(run, items, other) for other in others)


def _pairs(one: Sequence[Any], other: Sequence[Any]) -> int:
    return 1 + len(one) * len(other)


def _intersects(run: Run, items: Sequence[Any], others: Sequence[Any]) -> bool:
    return bool(items) and any(contains(run, items, other) for other in others)


def _is_sorted(run: Run, items: Sequence[Any]) -> bool:
    return not any(one > other for one, other in pairwise(_comparable(run, items)))


def _of_comparable() -> Iterator[Overload]:
    for item in COMPARABLE:
        items = list_of(item)
        yield method("isSorted", (items,), BOOL, _is_sorted)
        yield method("min", (items,), item, _extreme(min))
        yield method("max", (items,), item, _extreme(max))


_ITEMS: Final = list_of(A)
_TWO: Final = (_ITEMS, _ITEMS)
OVERLOADS: Final = (
    *_of_comparable(),
    *(method("sum", (list_of(item),), item, _summing(zero)) for item, zero in _ZEROS.items()),
    method(
        "indexOf", (_ITEMS, A), INT, lambda run, items, value: position(run, _traversed(run, items), value)
    ),
    method("lastIndexOf", (_ITEMS, A), INT, _last_index_of),
    function("sets.contains", _TWO, BOOL, _includes, _pairs),
    function("sets.intersects", _TWO, BOOL, _intersects, _pairs),
    function(
        "sets.equivalent",
        _TWO,
        BOOL,
        lambda run, one, other: _includes(run, one, other) and _includes(run, other, one),
        lambda one, other: 2 * _pairs(one, other) - 1,
    ),
)
