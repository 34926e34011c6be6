"""The `dataclass` decorator that all of Orchestra uses in place of the standard library's.

The standard decorator compiles up to ten methods for each class while its module is imported. With hundreds
of classes that is a fifth of a server's start-up time, and most of these methods are never called. This
decorator lets the standard one collect the fields, and compiles each method when it is first used.

The classes are ordinary dataclasses: `field`, `fields`, `replace` and `asdict` of `dataclasses` work on them.
Only `InitVar` is not supported. tests/unit/test_records.py compares the two decorators.
"""

import dataclasses
import reprlib
from collections.abc import Callable
from dataclasses import MISSING, Field, FrozenInstanceError
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar, dataclass_transform

_T = TypeVar("_T")

_ORDER_OPERATORS: Final = {"__lt__": "<", "__le__": "<=", "__gt__": ">", "__ge__": ">="}
_OPERATORS: Final = {"__eq__": "==", **_ORDER_OPERATORS}
# The default of an argument of `__init__` whose field has a `default_factory`.
_UNSET: Final = object()


class _LazyMethod:
    """A descriptor that compiles a method on the first access, and replaces itself with that method."""

    __slots__ = ("_name", "_owner")

    def __init__(self, owner: type, name: str) -> None:
        self._owner = owner
        self._name = name

    def __get__(self, instance: object, accessed_class: type | None = None) -> object:
        method = _compile_method(self._owner, self._name)
        setattr(self._owner, self._name, method)
        return method.__get__(instance, accessed_class)


def _compile_method(cls: Any, name: str) -> Callable[..., object]:
    fields = dataclasses.fields(cls)
    if name == "__init__":
        source = _init_source(cls, fields)
    elif name == "__repr__":
        shown = ", ".join(f"{each.name}={{self.{each.name}!r}}" for each in fields if each.repr)
        source = f"def __repr__(self): return f'{{self.__class__.__qualname__}}({shown})'"
    elif name == "__hash__":
        hashed = [each for each in fields if (each.compare if each.hash is None else each.hash)]
        source = f"def __hash__(self): return hash({_tuple_source('self', hashed)})"
    else:
        compared = [each for each in fields if each.compare]
        left = _tuple_source("self", compared)
        right = _tuple_source("other", compared)
        source = (
            f"def {name}(self, other):\n"
            f" if other.__class__ is self.__class__: return {left} {_OPERATORS[name]} {right}\n"
            " return NotImplemented"
        )
    scope: dict[str, Any] = {"__name__": cls.__module__}
    if name == "__init__":
        scope |= _init_globals(fields)
    exec(source, scope)
    method: Callable[..., object] = scope[name]
    method.__qualname__ = f"{cls.__qualname__}.{name}"
    return reprlib.recursive_repr()(method) if name == "__repr__" else method  # type: ignore[arg-type]


def _tuple_source(variable: str, fields: list[Field[object]]) -> str:
    return "(" + "".join(f"{variable}.{each.name}," for each in fields) + ")"


def _init_globals(fields: tuple[Field[object], ...]) -> dict[str, object]:
    """Returns the globals of the generated `__init__`. The prefix `__` avoids clashes with field names."""
    names = {"__set": object.__setattr__, "__unset": _UNSET}
    for each in fields:
        if each.default_factory is not MISSING:
            names[f"__factory_{each.name}"] = each.default_factory
        elif each.default is not MISSING:
            names[f"__default_{each.name}"] = each.default
    return names


def _init_source(cls: Any, fields: tuple[Field[object], ...]) -> str:
    positional = ["self"]
    keywords: list[str] = []
    body = []
    for each in fields:
        name = argument = value = each.name
        if each.default_factory is not MISSING:
            argument = f"{name}=__unset"
            value = f"__factory_{name}()"
            if each.init:
                value += f" if {name} is __unset else {name}"
        elif each.default is not MISSING:
            argument = f"{name}=__default_{name}"
            value = name if each.init else f"__default_{name}"
        elif not each.init:
            continue
        if each.init:
            (keywords if each.kw_only else positional).append(argument)
        if cls.__dataclass_params__.frozen:
            body.append(f"__set(self, {name!r}, {value})")
        else:
            body.append(f"self.{name} = {value}")
    if hasattr(cls, "__post_init__"):
        body.append("self.__post_init__()")
    arguments = [*positional, "*", *keywords] if keywords else positional
    return f"def __init__({', '.join(arguments)}): {'; '.join(body) or 'pass'}"


def _freeze(cls: Any, has_slots: bool) -> None:
    """Makes instances immutable.

    As with the standard decorator, there is one exception: an instance of a subclass may set attributes that
    are not fields.
    """

    def refuse_assignment(self: Any, name: str, value: object) -> None:
        if type(self) is cls or name in cls.__dataclass_fields__:
            raise FrozenInstanceError(f"cannot assign to field {name!r}")
        super(cls, self).__setattr__(name, value)

    def refuse_deletion(self: Any, name: str) -> None:
        if type(self) is cls or name in cls.__dataclass_fields__:
            raise FrozenInstanceError(f"cannot delete field {name!r}")
        super(cls, self).__delattr__(name)

    cls.__setattr__ = refuse_assignment
    cls.__delattr__ = refuse_deletion
    # `pickle` and `copy` would restore the slots with `setattr`, which now raises. `_set_state` bypasses it.
    if has_slots and "__getstate__" not in vars(cls):
        cls.__getstate__ = _get_state
    if has_slots and "__setstate__" not in vars(cls):
        cls.__setstate__ = _set_state


def _get_state(self: Any) -> list[object]:
    return [getattr(self, each.name) for each in dataclasses.fields(self)]


def _set_state(self: Any, state: list[object]) -> None:
    for each, value in zip(dataclasses.fields(self), state, strict=True):
        object.__setattr__(self, each.name, value)


def _placeholder_init(self: object) -> None:
    """A temporary `__init__`, which a class has while the standard decorator processes it."""


def _lazy_dataclass(
    cls: Any = None,
    /,
    *,
    eq: bool = True,
    order: bool = False,
    unsafe_hash: bool = False,
    frozen: bool = False,
    kw_only: bool = False,
    slots: bool = False,
) -> Any:
    """Like `dataclasses.dataclass`, with the same options."""
    options = {"eq": eq, "order": order, "unsafe_hash": unsafe_hash, "frozen": frozen}
    if cls is None:
        return partial(_lazy_dataclass, **options, kw_only=kw_only, slots=slots)
    if hasattr(cls, "__dataclass_fields__"):
        # It inherits from a dataclass. That is rare, so leave the whole class to the standard decorator.
        return dataclasses.dataclass(**options, kw_only=kw_only, slots=slots)(cls)
    # Without a docstring, the standard decorator derives one with the slow `inspect.signature`.
    cls.__doc__ = cls.__doc__ or cls.__name__
    if "__init__" not in vars(cls):
        # Work around a bug in Python 3.14.1: `slots=True` fails for a class that inherits `object.__init__`.
        cls.__init__ = _placeholder_init
    cls = dataclasses.dataclass(init=False, repr=False, eq=False, kw_only=kw_only, slots=slots)(cls)
    for option, value in {"init": True, "repr": True, **options}.items():
        setattr(cls.__dataclass_params__, option, value)

    methods = ["__init__", "__repr__"]
    if eq:
        methods.append("__eq__")
    if order:
        methods += _ORDER_OPERATORS
    if unsafe_hash or (eq and frozen):
        methods.append("__hash__")
    elif eq and "__hash__" not in vars(cls):
        cls.__hash__ = None
    for name in methods:
        # Keep a method that the class defines itself. `__hash__ = None` does not count as one, because Python
        # adds that to every class that defines `__eq__` without `__hash__`.
        if vars(cls).get(name) in (None, _placeholder_init):
            setattr(cls, name, _LazyMethod(cls, name))
    if frozen:
        _freeze(cls, slots)
    return cls


if TYPE_CHECKING:
    # Type checkers have special rules for the standard decorator.
    from dataclasses import dataclass as dataclass
else:
    dataclass = _lazy_dataclass


@dataclass_transform(frozen_default=True)
def record(cls: type[_T]) -> type[_T]:
    """Makes a hashable dataclass with slots, for hot paths.

    It is not frozen at run time, because `frozen=True` makes creating an instance five times slower. The type
    checker still rejects assignments to its fields.
    """
    return dataclass(slots=True, unsafe_hash=True)(cls)
