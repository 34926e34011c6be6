"""CEL's operators (arithmetic, comparison, indexing, `in`), `size`, and the functions of optional values.

Operators are named as in cel-go, where `_` marks an operand: `_+_`, `-_`, `_[_]`. Names with `@` are
internal, and cannot be written in an expression. Work is charged at about one unit for each list item or map
entry that an operation handles.
"""

import math
import operator
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import permutations
from typing import Any, Final

from orchestra.objects.cel.budget import EvalRun
from orchestra.objects.cel.errors import EvalError, no_overload_error
from orchestra.objects.cel.library.costs import scan_cost_of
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
    NUMBER_KINDS,
    Duration,
    ListView,
    MapView,
    Optional,
    Timestamp,
    Uint,
    contains,
    equal,
    float_if_mixed,
    format_for_error,
    kind_of,
    lookup,
)  # fmt: skip

# The types whose values can be ordered with `<`.
COMPARABLE: Final = (INT, UINT, DOUBLE, BOOL, DURATION, TIMESTAMP, STRING, BYTES)

_ORDERINGS: Final = {"_<_": operator.lt, "_<=_": operator.le, "_>_": operator.gt, "_>=_": operator.ge}
_SIZED_KINDS: Final = ("string", "bytes", "list", "map")
# Go's zero time, the start of the year 1.
_ZERO_TIME: Final = Timestamp(-62_135_596_800 * 10**9)


def checked_int(number: int) -> int:
    """Returns the number as a CEL int. Raises: EvalError if it does not fit in 64 bits."""
    if not -(2**63) <= number < 2**63:
        raise EvalError("integer overflow")
    return int(number)


def checked_uint(number: int) -> Uint:
    """Returns the number as a CEL uint. Raises: EvalError if it does not fit in 64 bits."""
    if not 0 <= number < 2**64:
        raise EvalError("unsigned integer overflow")
    return Uint(number)


def _quotient(dividend: int, divisor: int) -> int:
    """Divides integers, rounding toward zero as Go does."""
    if not divisor:
        raise EvalError("division by zero")
    return dividend // divisor if (dividend < 0) == (divisor < 0) else -(-dividend // divisor)


def _remainder(dividend: int, divisor: int) -> int:
    if not divisor:
        raise EvalError("modulus by zero")
    quotient = _quotient(dividend, divisor)
    if divisor < 0:
        # As in cel-go, the smallest int modulo -1 is an overflow.
        quotient = checked_int(quotient)
    return dividend - divisor * quotient


def _divide_doubles(_: EvalRun, dividend: float, divisor: float) -> float:
    """Divides doubles. As in IEEE 754, division by zero gives an infinity or NaN."""
    if divisor:
        return dividend / divisor
    if not dividend or math.isnan(dividend):
        return math.nan
    return math.copysign(math.inf, dividend) * math.copysign(1, divisor)


def _binary_function(
    operation: Callable[[Any, Any], Any], check_range: Callable[[Any], Any] | None = None
) -> Function:
    """Wraps a binary Python function as a CEL function. `check_range` checks the result for overflow."""
    if check_range is None:
        return lambda _, left, right: operation(left, right)
    return lambda _, left, right: check_range(operation(left, right))


def _mixed_number_comparison(operation: Callable[[Any, Any], Any]) -> Function:
    """Wraps a comparison as a CEL function for two numbers of different types.

    As in cel-go, an integer is first converted to a double if the other number is one.
    """
    return lambda _, left, right: operation(float_if_mixed(left, right), float_if_mixed(right, left))


def _comparison_cost(left: Any, right: Any) -> int:
    """Returns the cost of a comparison, which scans the shorter operand."""
    return (
        scan_cost_of(min(len(left), len(right)))
        if kind_of(left) in _SIZED_KINDS and kind_of(right) in _SIZED_KINDS
        else 1
    )


def _concatenate_strings(run: EvalRun, left: Any, right: Any) -> Any:
    run.charge_string(len(left) + len(right))
    return left + right


def _concatenate_lists(run: EvalRun, left: Sequence[Any], right: Sequence[Any]) -> Sequence[Any]:
    run.charge_work(len(left) + len(right))
    # If the list has the x-kubernetes-list-type `set` or `map`, `plus` merges instead of concatenating.
    return left.plus(run, right) if isinstance(left, ListView) else [*left, *right]


def get_element(run: EvalRun, container: Any, key: Any) -> Any:
    """Implements `container[key]` and `container.key`. If the container is optional, so is the result."""
    is_optional = False
    while type(container) is Optional:
        if container is NONE:
            return NONE
        container = container.value
        is_optional = True
    kind = kind_of(container)
    found = ABSENT
    if kind == "map":
        found = _charged_lookup(run, container, key)
    elif kind == "list":
        if kind_of(key) not in NUMBER_KINDS:
            raise EvalError(f"unsupported index type '{kind_of(key)}' in list")
        if type(key) is float and not key.is_integer():
            raise EvalError(f"unsupported index value {key} in list")
        if 0 <= key < len(container):
            found = container[int(key)]
    if is_optional:
        return NONE if found is ABSENT else Optional(found)
    if found is ABSENT:
        raise EvalError(
            f"{'index out of bounds' if kind == 'list' else 'no such key'}: {format_for_error(key)}"
        )
    return found


def _charged_lookup(run: EvalRun, entries: Mapping[Any, Any], key: Any) -> Any:
    if type(key) is str and len(key) > 64:
        # Hashing a long key takes time.
        run.charge_work(len(key) >> 6)
    return lookup(entries, key)


def _has_key(run: EvalRun, key: object, entries: Mapping[Any, Any]) -> bool:
    if _charged_lookup(run, entries, key) is ABSENT:
        return False
    return not isinstance(entries, MapView) or entries.has_key(key)


def _optional_element(run: EvalRun, container: Any, key: Any) -> Any:
    """Implements `container[?key]`: returns the element as an optional, which is empty if it is missing."""
    return get_element(run, Optional(container), key)


def insert(entries: dict[Any, Any], key: Any, value: Any) -> None:
    """Sets an entry of a map that is being built. Raises: EvalError for an unsupported type of key."""
    if type(key) not in (str, int, Uint, bool, float):
        raise EvalError(f"unsupported key type: {kind_of(key)}")
    entries[key] = value


def _insert_new_entry(run: EvalRun, entries: dict[Any, Any], key: Any, value: Any) -> dict[Any, Any]:
    """Adds an entry to `entries`, in place. That is the map that the macro `transformMap` is building."""
    if _charged_lookup(run, entries, key) is not ABSENT:
        raise EvalError(f"insert failed: key {format_for_error(key)} already exists")
    insert(entries, key, value)
    return entries


def _insert_new_entries(run: EvalRun, entries: dict[Any, Any], more: Mapping[Any, Any]) -> dict[Any, Any]:
    # Each entry takes a lookup and an insertion.
    run.charge_work(2 * len(more))
    for key in more:
        _insert_new_entry(run, entries, key, more.get(key))
    return entries


def _optional_value(_: EvalRun, optional: Optional) -> Any:
    if optional is NONE:
        raise EvalError("optional.none() dereference")
    return optional.value


def _optional_of_non_zero(_: EvalRun, value: Any) -> Optional:
    is_zero = value in (Duration(0), _ZERO_TIME) if type(value) in (Duration, Timestamp) else not value
    return NONE if is_zero else Optional(value)


def _unwrap_optionals(run: EvalRun, items: Sequence[Any]) -> list[Any]:
    run.charge_work(len(items))
    if any(type(item) is not Optional for item in items):
        raise no_overload_error()
    return [item.value for item in items if item is not NONE]


def _implemented_by_planner(*_: Any) -> Any:
    """A placeholder for operators that need only a signature here, for the type checker.

    The planner has its own code for them.
    """
    raise no_overload_error()


def _arithmetic() -> Iterator[Overload]:
    python_operators = {"_+_": operator.add, "_-_": operator.sub, "_*_": operator.mul}
    for name, operation in {**python_operators, "_/_": _quotient, "_%_": _remainder}.items():
        yield function(name, (INT, INT), INT, _binary_function(operation, checked_int))
        yield function(name, (UINT, UINT), UINT, _binary_function(operation, checked_uint))
    for name, operation in python_operators.items():
        yield function(name, (DOUBLE, DOUBLE), DOUBLE, _binary_function(operation))
    yield function("_/_", (DOUBLE, DOUBLE), DOUBLE, _divide_doubles)
    yield function("-_", (INT,), INT, lambda _, number: checked_int(-number))
    yield function("-_", (DOUBLE,), DOUBLE, lambda _, number: -number)
    for string_type in (STRING, BYTES):
        yield function(
            "_+_",
            (string_type, string_type),
            string_type,
            _concatenate_strings,
            lambda left, right: scan_cost_of(len(left) + len(right)),
        )
    yield function("_+_", (list_of(A), list_of(A)), list_of(A), _concatenate_lists)


def _comparisons() -> Iterator[Overload]:
    yield function("_==_", (A, A), BOOL, equal, _comparison_cost)
    yield function(
        "_!=_", (A, A), BOOL, lambda run, left, right: not equal(run, left, right), _comparison_cost
    )
    for name, operation in _ORDERINGS.items():
        for of_type in COMPARABLE:
            yield function(
                name,
                (of_type, of_type),
                BOOL,
                _binary_function(operation),
                _comparison_cost if of_type in (STRING, BYTES) else None,
            )
        for pair in permutations((INT, UINT, DOUBLE), 2):
            yield function(name, pair, BOOL, _mixed_number_comparison(operation))


def _containers() -> Iterator[Overload]:
    items = list_of(A)
    entries = map_of(A, B)
    for container, key, value in ((items, INT, A), (entries, A, B)):
        yield function("_[_]", (container, key), value, _implemented_by_planner)
        yield function("_[_]", (optional_of(container), key), optional_of(value), _implemented_by_planner)
        yield function("_[?_]", (container, key), optional_of(value), _implemented_by_planner)
        yield function("_[?_]", (optional_of(container), key), optional_of(value), _implemented_by_planner)
    yield function(
        "@in",
        (A, items),
        BOOL,
        lambda run, value, values: contains(run, values, value),
        lambda _, values: len(values),
    )
    yield function("@in", (A, entries), BOOL, _has_key)
    for sized in (STRING, BYTES, items, entries):
        for declare in (function, method):
            yield declare("size", (sized,), INT, lambda _, value: len(value))
    yield function("cel.@mapInsert", (entries, A, B), entries, _insert_new_entry)
    yield function("cel.@mapInsert", (entries, entries), entries, _insert_new_entries)


_OPTIONAL: Final = optional_of(A)
OVERLOADS: Final = (
    *_arithmetic(),
    *_comparisons(),
    *_containers(),
    function("!_", (BOOL,), BOOL, lambda _, value: not value),
    # cel-go's macros `all` and `exists` call this, but Orchestra's do not, so it needs no implementation.
    function("@not_strictly_false", (BOOL,), BOOL, _implemented_by_planner),
    function("_?_:_", (BOOL, A, A), A, _implemented_by_planner),
    function("optional.of", (A,), _OPTIONAL, lambda _, value: Optional(value)),
    function("optional.ofNonZeroValue", (A,), _OPTIONAL, _optional_of_non_zero),
    function("optional.none", (), _OPTIONAL, lambda _: NONE),
    function("optional.unwrap", (list_of(_OPTIONAL),), list_of(A), _unwrap_optionals),
    method("unwrapOpt", (list_of(_OPTIONAL),), list_of(A), _unwrap_optionals),
    method("hasValue", (_OPTIONAL,), BOOL, lambda _, optional: optional is not NONE),
    method("value", (_OPTIONAL,), A, _optional_value),
    method("or", (_OPTIONAL, _OPTIONAL), _OPTIONAL, _implemented_by_planner),
    method("orValue", (_OPTIONAL, A), A, _implemented_by_planner),
    method("first", (list_of(A),), _OPTIONAL, lambda run, items: _optional_element(run, items, 0)),
    method(
        "last", (list_of(A),), _OPTIONAL, lambda run, items: _optional_element(run, items, len(items) - 1)
    ),
)
