"""Our `dataclass` decorator makes classes that behave like those of the standard library's."""

import copy
import dataclasses
import inspect
import itertools
import operator
import pickle
from collections.abc import Callable
from dataclasses import field
from typing import Any, ClassVar

import pytest

from orchestra.base.records import dataclass

_NAMES = ("eq", "order", "unsafe_hash", "frozen", "kw_only", "slots")
_ALL_OPTIONS = [dict(zip(_NAMES, on, strict=True)) for on in itertools.product((False, True), repeat=6)]
_OPTIONS = [options for options in _ALL_OPTIONS if options["eq"] or not options["order"]]


def _with_every_kind_of_field() -> type:
    class Sample:
        shared: ClassVar[int] = 7
        name: str
        size: int = 1
        parts: tuple[int, ...] = field(default_factory=tuple)
        note: str = field(default="", compare=False, repr=False)
        unhashed: int = field(default=0, hash=False)
        fixed: int = field(default=3, init=False)
        seen: list[int] = field(default_factory=list, init=False, compare=False)
        double: int = field(init=False)
        last: int = field(default=0, kw_only=True)

        def __post_init__(self) -> None:
            object.__setattr__(self, "double", 2 * self.size)

    return Sample


def _with_own_methods() -> type:
    class Sample:  # noqa: PLW1641 - the decorator decides on the hash
        name: str
        size: int = 1

        def __repr__(self) -> str:
            return "mine"

        def __eq__(self, other: Any) -> bool:
            return self.size == getattr(other, "size", None)

    return Sample


def _without_fields() -> type:
    class Sample:
        pass

    return Sample


def _outcome(action: Callable[..., object], *arguments: object, **keywords: object) -> object:
    try:
        return action(*arguments, **keywords)
    except (TypeError, AttributeError) as error:
        return type(error)


def _behavior(cls: Any) -> list[object]:
    """What a user can observe of a class."""
    calls: list[tuple[tuple[object, ...], dict[str, object]]] = [
        ((), {}),
        (("a",), {}),
        (("a", 2, (1,)), {}),
        (("a", 1, (), "", 0, 9), {}),
        ((), {"name": "a"}),
        ((), {"name": "b", "size": 0}),
        ((), {"name": "a", "note": "x"}),
        ((), {"name": "a", "unhashed": 1}),
        ((), {"name": "a", "last": 1}),
        ((), {"name": "a", "fixed": 1}),
    ]
    made = [_outcome(cls, *arguments, **keywords) for arguments, keywords in calls]
    instances: list[Any] = [each for each in made if isinstance(each, cls)]
    assert instances
    seen: list[object] = [repr(made), repr(cls.__dataclass_params__), cls.__match_args__]
    seen.append([(each.name, each.kind) for each in inspect.signature(cls).parameters.values()])
    for compare in (operator.eq, operator.lt, operator.le, operator.gt, operator.ge):
        seen += [_outcome(compare, left, right) for left in instances for right in [*instances, 1]]
    for each in instances:
        seen.append("by identity" if cls.__hash__ is object.__hash__ else _outcome(hash, each))
        seen += [dataclasses.asdict(each), repr(copy.copy(each)), repr(copy.deepcopy(each))]
        seen.append(repr(_outcome(dataclasses.replace, each, size=5)))
        seen += [_outcome(setattr, each, "size", 4), repr(each), _outcome(delattr, each, "name")]
    return seen


@pytest.mark.parametrize("make_class", [_with_every_kind_of_field, _with_own_methods, _without_fields])
def test_a_class_behaves_like_a_standard_dataclass(make_class: Callable[[], type]) -> None:
    for options in _OPTIONS:
        # For a name that is no field, the standard `__setattr__` of a frozen class with slots has a bug.
        if make_class is _without_fields and options["frozen"] and options["slots"]:
            continue
        ours = dataclass(**options)(make_class())
        standard = dataclasses.dataclass(**options)(make_class())
        assert _behavior(ours) == _behavior(standard), options


@dataclass(frozen=True, slots=True)
class Point:
    x: int
    others: list["Point"] = field(default_factory=list)


def test_a_frozen_instance_can_be_pickled() -> None:
    point = Point(1, [Point(2)])
    assert pickle.loads(pickle.dumps(point)) == point


def test_each_instance_gets_its_own_value_from_a_factory() -> None:
    assert Point(1).others is not Point(1).others


def test_the_repr_of_an_instance_that_contains_itself_ends() -> None:
    point = Point(1)
    point.others.append(point)
    assert repr(point) == "Point(x=1, others=[...])"


@pytest.mark.parametrize("decorator", [dataclass, dataclasses.dataclass])
def test_a_subclass_adds_fields(decorator: Any) -> None:
    @decorator(frozen=True)
    class Labeled(Point):
        label: str = ""

    assert dataclasses.astuple(Labeled(1, [], "a")) == (1, [], "a")


def test_a_method_that_a_subclass_uses_first_is_still_that_of_its_base() -> None:
    @dataclass(frozen=True)
    class Base:
        x: int

    class Derived(Base):
        pass

    derived = Derived(1)
    derived.extra = 2
    assert "__init__" not in vars(Derived)
    assert repr(derived).endswith("Derived(x=1)")
    with pytest.raises(dataclasses.FrozenInstanceError):
        derived.x = 2
