"""CEL's values in Python.

bool, int, float, str, bytes, None, list and dict stand for themselves, so that JSON needs no conversion.
`bool` and `Uint` are subclasses of `int`: code that tells them apart compares `type(value)`.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import field
from typing import Any, ClassVar, Final

from orchestra.base.records import dataclass
from orchestra.objects.cel.budget import Run
from orchestra.objects.cel.errors import EvalError

# What a look-up gives for a key that is not there. None is CEL's null.
ABSENT: Final[Any] = object()
_SHOWN_MAX: Final = 1024


class Uint(int):
    """An unsigned integer."""

    __slots__ = ()


@dataclass(frozen=True, slots=True, order=True)
class Duration:
    """A length of time."""

    ns: int


@dataclass(frozen=True, slots=True, order=True)
class Timestamp:
    """A moment, in nanoseconds since 1970."""

    ns: int
    # The zone in which it was written, in minutes east of UTC. Only `string()` shows it.
    offset: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class TypeValue:
    """What `type(x)` gives."""

    name: str


@dataclass(frozen=True, slots=True, eq=False)
class Optional:
    """A value that may be absent."""

    value: Any


NONE: Final = Optional(ABSENT)


class Opaque:
    """A value of a library, which only its functions look into. `==` compares two."""

    __slots__ = ()
    type_name: ClassVar[str]


class MapView(Mapping[Any, Any]):
    """A map whose values are made when an expression asks for them."""

    __slots__ = ()

    def __getitem__(self, key: Any) -> Any:
        found = self.get(key, ABSENT)
        if found is ABSENT:
            raise KeyError(key)
        return found

    def equals(self, run: Run, other: Mapping[Any, Any]) -> bool:
        """CEL's `==`."""
        return equal_maps(run, self, other)


class ListView(Sequence[Any]):
    """A list whose items are made when an expression asks for them."""

    __slots__ = ()

    def equals(self, run: Run, other: Sequence[Any]) -> bool:
        """CEL's `==`."""
        return equal_lists(run, self, other)

    def plus(self, run: Run, other: Sequence[Any]) -> Sequence[Any]:
        """CEL's `+`."""
        return [*self, *other]


class Lazy(MapView):
    """An object whose fields are computed at first use, once: the `variables` of a policy.

    A function may return what `Program.evaluate` returned. If it raises EvalError, each use of the field
    fails with that error. Any other exception ends the evaluation and reaches its caller.
    """

    __slots__ = ("_computed", "_functions")

    def __init__(self, functions: Mapping[str, Callable[[], Any]]) -> None:
        self._functions = functions
        self._computed: dict[str, Any] = {}

    def get(self, key: Any, default: Any = None) -> Any:
        if key not in self._functions:
            return default
        if key not in self._computed:
            # A field can reach itself through dyn().
            self._computed[key] = EvalError(f"the variable {key} depends on itself")
            try:
                self._computed[key] = self._functions[key]()
            except EvalError as error:
                self._computed[key] = error
            except BaseException:
                del self._computed[key]
                raise
        found = self._computed[key]
        if isinstance(found, EvalError):
            raise found.with_traceback(None)
        return found

    def __iter__(self) -> Iterator[str]:
        return iter(self._functions)

    def __len__(self) -> int:
        return len(self._functions)


_KINDS: Final[dict[type, str]] = {
    bool: "bool",
    int: "int",
    Uint: "uint",
    float: "double",
    str: "string",
    bytes: "bytes",
    type(None): "null_type",
    list: "list",
    tuple: "list",
    dict: "map",
    Duration: "google.protobuf.Duration",
    Timestamp: "google.protobuf.Timestamp",
    TypeValue: "type",
    Optional: "optional_type",
}
NUMBERS: Final = frozenset({"int", "uint", "double"})


def kind_of(value: Any) -> str:
    """The name of a value's type."""
    found = _KINDS.get(type(value))
    if found is None:
        found = _KINDS[type(value)] = (
            "map"
            if isinstance(value, Mapping)
            else "list"
            if isinstance(value, Sequence)
            else value.type_name
        )
    return found


def shown(value: Any) -> str:
    """A value as the text of an error has it."""
    if isinstance(value, bool):
        return str(value).lower()
    return str(value)[:_SHOWN_MAX] if isinstance(value, str | int | float) else kind_of(value)


def utf8(text: str) -> bytes:
    """The bytes of a text. JSON can carry half of a surrogate pair, which Python does not encode as it is."""
    return text.encode(errors="replace")


def find(mapping: Mapping[Any, Any], key: Any) -> Any:
    """The value of a key, or ABSENT."""
    if type(key) is str:
        return mapping.get(key, ABSENT)
    if kind_of(key) in ("list", "map"):
        return ABSENT
    found = mapping.get(key, ABSENT)
    # To Python, true is 1.
    if found is not ABSENT and isinstance(next(iter(mapping)), bool) != isinstance(key, bool):
        return ABSENT
    return found


def equal(run: Run, left: Any, right: Any) -> bool:
    """CEL's `==`: numbers of different types can be equal, and other values of different types are not."""
    if type(left) is str:
        if len(left) > 1024:
            run.work(len(left) >> 10)
        return bool(left == right)
    kind = kind_of(left)
    other = kind_of(right)
    if kind != other:
        return (
            kind in NUMBERS
            and other in NUMBERS
            and float_if_mixed(left, right) == float_if_mixed(right, left)
        )
    if kind == "list":
        return left.equals(run, right) if isinstance(left, ListView) else equal_lists(run, left, right)
    if kind == "map":
        return left.equals(run, right) if isinstance(left, MapView) else equal_maps(run, left, right)
    if kind == "optional_type":
        return left is right if left is NONE or right is NONE else equal(run, left.value, right.value)
    if kind == "bytes":
        run.work(len(left) >> 10)
    return bool(left == right)


def float_if_mixed(number: Any, other: Any) -> Any:
    """A number as it is compared with another: beside a double, cel-go rounds an integer to one."""
    return float(number) if type(other) is float else number


def equal_lists(run: Run, left: Sequence[Any], right: Sequence[Any]) -> bool:
    """Whether two lists have equal items in the same order."""
    if len(left) != len(right):
        return False
    for one, other in zip(left, right, strict=True):
        run.work(1)
        if not equal(run, one, other):
            return False
    return True


def equal_maps(run: Run, left: Mapping[Any, Any], right: Mapping[Any, Any]) -> bool:
    """Whether two maps have the same keys with equal values."""
    if len(left) != len(right):
        return False
    for key in left:
        run.work(2)
        one = left.get(key, ABSENT)
        other = find(right, key)
        if one is not other if one is ABSENT or other is ABSENT else not equal(run, one, other):
            return False
    return True


def contains(run: Run, items: Sequence[Any], value: Any) -> bool:
    """Whether a list has an item that equals the value."""
    if type(value) is str and type(items) is list:
        run.work(len(items) * (1 + (len(value) >> 7)) >> 4)
        return value in items
    return position(run, items, value) >= 0


def position(run: Run, items: Iterable[Any], value: Any) -> int:
    """The index of the first item that equals the value, or -1."""
    for index, item in enumerate(items):
        run.work(1)
        if equal(run, item, value):
            return index
    return -1
