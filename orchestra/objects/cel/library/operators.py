"""Arithmetic, comparison, indexing, and optional values."""

import math
import operator
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import permutations
from typing import Any, Final

from orchestra.objects.cel.budget import Run
from orchestra.objects.cel.errors import EvalError, no_overload
from orchestra.objects.cel.library.costs import reading
from orchestra.objects.cel.library.overloads import A, B, Function, Overload, function, method
from orchestra.objects.cel.types import (
    BOOL,
    BYTES,
    DOUBLE,
    DURATION,
    INT,
    STRING,
    TIMESTAMP,
    UINT,
    list_of,
    map_of,
    optional_of,
)  # fmt: skip
from orchestra.objects.cel.values import (
    ABSENT,
    NONE,
    NUMBERS,
    Duration,
    ListView,
    Optional,
    Timestamp,
    Uint,
    contains,
    equal,
    find,
    float_if_mixed,
    kind_of,
    shown,
)  # fmt: skip

COMPARABLE: Final = (INT, UINT, DOUBLE, BOOL, DURATION, TIMESTAMP, STRING, BYTES)

_ORDERINGS: Final = {"_<_": operator.lt, "_<=_": operator.le, "_>_": operator.gt, "_>=_": operator.ge}
_SIZED: Final = ("string", "bytes", "list", "map")
_ZERO_TIME: Final = Timestamp(-62_135_596_800 * 10**9)


def signed(number: int) -> int:
    """The number as an int. Raises: EvalError if it does not fit 64 bits."""
    if not -(2**63) <= number < 2**63:
        raise EvalError("integer overflow")
    return int(number)


def unsigned(number: int) -> Uint:
    """The number as a uint. Raises: EvalError if it does not fit 64 bits."""
    if not 0 <= number < 2**64:
        raise EvalError("unsigned integer overflow")
    return Uint(number)


def _quotient(one: int, other: int) -> int:
    if not other:
        raise EvalError("division by zero")
    return one // other if (one < 0) == (other < 0) else -(-one // other)


def _remainder(one: int, other: int) -> int:
    if not other:
        raise EvalError("modulus by zero")
    return one - other * (signed(_quotient(one, other)) if other < 0 else _quotient(one, other))


def _divided(_: Run, one: float, other: float) -> float:
    if other:
        return one / other
    return math.copysign(math.inf, one) * math.copysign(1, other) if one and not math.isnan(one) else math.nan


def _applying(does: Callable[[Any, Any], Any], fit: Callable[[Any], Any] | None = None) -> Function:
    if fit is None:
        return lambda _, one, other: does(one, other)
    return lambda _, one, other: fit(does(one, other))


def _across(does: Callable[[Any, Any], Any]) -> Function:
    return lambda _, one, other: does(float_if_mixed(one, other), float_if_mixed(other, one))


def _shorter(one: Any, other: Any) -> int:
    """The cost of a comparison."""
    return reading(min(len(one), len(other))) if kind_of(one) in _SIZED and kind_of(other) in _SIZED else 1


def _joined(run: Run, one: Any, other: Any) -> Any:
    run.allocate(len(one) + len(other))
    return one + other


def _concatenated(run: Run, one: Sequence[Any], other: Sequence[Any]) -> Sequence[Any]:
    run.work(len(one) + len(other))
    return one.plus(run, other) if isinstance(one, ListView) else [*one, *other]


def element(run: Run, container: Any, key: Any) -> Any:
    """`container[key]` and `container.key`. Of an optional container, the result is optional."""
    is_optional = False
    while type(container) is Optional:
        if container is NONE:
            return NONE
        container = container.value
        is_optional = True
    kind = kind_of(container)
    found = ABSENT
    if kind == "map":
        found = _looked_up(run, container, key)
    elif kind == "list":
        if kind_of(key) not in NUMBERS:
            raise EvalError(f"unsupported index type '{kind_of(key)}' in list")
        if type(key) is float and not key.is_integer():
            raise EvalError(f"unsupported index value {key} in list")
        if 0 <= key < len(container):
            found = container[int(key)]
    if is_optional:
        return NONE if found is ABSENT else Optional(found)
    if found is ABSENT:
        raise EvalError(f"{'index out of bounds' if kind == 'list' else 'no such key'}: {shown(key)}")
    return found


def _looked_up(run: Run, entries: Mapping[Any, Any], key: Any) -> Any:
    if type(key) is str and len(key) > 64:
        run.work(len(key) >> 6)
    return find(entries, key)


def _optional_element(run: Run, container: Any, key: Any) -> Any:
    return element(run, Optional(container), key)


def insert(entries: dict[Any, Any], key: Any, value: Any) -> None:
    """Sets an entry of a map that is being made. Raises: EvalError."""
    if type(key) not in (str, int, Uint, bool, float):
        raise EvalError(f"unsupported key type: {kind_of(key)}")
    entries[key] = value


def _with_entry(run: Run, entries: dict[Any, Any], key: Any, value: Any) -> dict[Any, Any]:
    """A step of transformMap. Only the macro sees its map, so it can grow in place."""
    if _looked_up(run, entries, key) is not ABSENT:
        raise EvalError(f"insert failed: key {shown(key)} already exists")
    insert(entries, key, value)
    return entries


def _with_entries(run: Run, entries: dict[Any, Any], more: Mapping[Any, Any]) -> dict[Any, Any]:
    run.work(2 * len(more))
    for key in more:
        _with_entry(run, entries, key, more.get(key))
    return entries


def _value(_: Run, optional: Optional) -> Any:
    if optional is NONE:
        raise EvalError("optional.none() dereference")
    return optional.value


def _unless_zero(_: Run, value: Any) -> Optional:
    is_zero = value in (Duration(0), _ZERO_TIME) if type(value) in (Duration, Timestamp) else not value
    return NONE if is_zero else Optional(value)


def _unwrapped(run: Run, items: Sequence[Any]) -> list[Any]:
    run.work(len(items))
    if any(type(item) is not Optional for item in items):
        raise no_overload()
    return [item.value for item in items if item is not NONE]


def _planned(*_: Any) -> Any:
    """Stands for the operators that the planner carries out itself."""
    raise no_overload()


def _arithmetic() -> Iterator[Overload]:
    exact = {"_+_": operator.add, "_-_": operator.sub, "_*_": operator.mul}
    for name, does in {**exact, "_/_": _quotient, "_%_": _remainder}.items():
        yield function(name, (INT, INT), INT, _applying(does, signed))
        yield function(name, (UINT, UINT), UINT, _applying(does, unsigned))
    for name, does in exact.items():
        yield function(name, (DOUBLE, DOUBLE), DOUBLE, _applying(does))
    yield function("_/_", (DOUBLE, DOUBLE), DOUBLE, _divided)
    yield function("-_", (INT,), INT, lambda _, number: signed(-number))
    yield function("-_", (DOUBLE,), DOUBLE, lambda _, number: -number)
    for text in (STRING, BYTES):
        yield function("_+_", (text, text), text, _joined, lambda one, other: reading(len(one) + len(other)))
    yield function("_+_", (list_of(A), list_of(A)), list_of(A), _concatenated)


def _comparisons() -> Iterator[Overload]:
    yield function("_==_", (A, A), BOOL, equal, _shorter)
    yield function("_!=_", (A, A), BOOL, lambda run, one, other: not equal(run, one, other), _shorter)
    for name, does in _ORDERINGS.items():
        for one in COMPARABLE:
            yield function(
                name, (one, one), BOOL, _applying(does), _shorter if one in (STRING, BYTES) else None
            )
        for pair in permutations((INT, UINT, DOUBLE), 2):
            yield function(name, pair, BOOL, _across(does))


def _containers() -> Iterator[Overload]:
    items = list_of(A)
    entries = map_of(A, B)
    for container, key, value in ((items, INT, A), (entries, A, B)):
        yield function("_[_]", (container, key), value, _planned)
        yield function("_[_]", (optional_of(container), key), optional_of(value), _planned)
        yield function("_[?_]", (container, key), optional_of(value), _planned)
        yield function("_[?_]", (optional_of(container), key), optional_of(value), _planned)
    yield function(
        "@in", (A, items), BOOL, lambda run, one, all_: contains(run, all_, one), lambda _, all_: len(all_)
    )
    yield function("@in", (A, entries), BOOL, lambda run, key, all_: _looked_up(run, all_, key) is not ABSENT)
    for sized in (STRING, BYTES, items, entries):
        for form in (function, method):
            yield form("size", (sized,), INT, lambda _, value: len(value))
    yield function("cel.@mapInsert", (entries, A, B), entries, _with_entry)
    yield function("cel.@mapInsert", (entries, entries), entries, _with_entries)


_MAYBE: Final = optional_of(A)
OVERLOADS: Final = (
    *_arithmetic(),
    *_comparisons(),
    *_containers(),
    function("!_", (BOOL,), BOOL, lambda _, value: not value),
    function("@not_strictly_false", (BOOL,), BOOL, _planned),
    function("_?_:_", (BOOL, A, A), A, _planned),
    function("optional.of", (A,), _MAYBE, lambda _, value: Optional(value)),
    function("optional.ofNonZeroValue", (A,), _MAYBE, _unless_zero),
    function("optional.none", (), _MAYBE, lambda _: NONE),
    function("optional.unwrap", (list_of(_MAYBE),), list_of(A), _unwrapped),
    method("unwrapOpt", (list_of(_MAYBE),), list_of(A), _unwrapped),
    method("hasValue", (_MAYBE,), BOOL, lambda _, optional: optional is not NONE),
    method("value", (_MAYBE,), A, _value),
    method("or", (_MAYBE, _MAYBE), _MAYBE, _planned),
    method("orValue", (_MAYBE, A), A, _planned),
    method("first", (list_of(A),), _MAYBE, lambda run, items: _optional_element(run, items, 0)),
    method("last", (list_of(A),), _MAYBE, lambda run, items: _optional_element(run, items, len(items) - 1)),
)
