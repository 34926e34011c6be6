"""The most that an expression can cost, as Kubernetes estimates it.

A definition that Kubernetes accepts must be accepted here, so the numbers are Kubernetes' also where they are
too low.

Source: https://kubernetes.io/docs/reference/using-api/cel/#resource-constraints
"""

from math import ceil
from typing import Final

from orchestra.base.records import dataclass
from orchestra.objects.cel.compiler.tree import UNUSED, Node
from orchestra.objects.cel.library.costs import (
    CHECK_COST,
    LIST_COST,
    MAP_COST,
    pattern_cost,
    reading,
    selector_cost,
)
from orchestra.objects.cel.library.overloads import Overload
from orchestra.objects.cel.schema_types import SchemaType
from orchestra.objects.cel.types import OPTIONAL_NAME, Type

UNBOUNDED: Final = 2**64 - 1

_SCALARS: Final = ("bool", "double", "duration", "int", "timestamp", "uint")
_TEXTS: Final = ("string", "bytes")
_ORDERINGS: Final = ("_<_", "_<=_", "_>_", "_>=_")
# What comparing two values of a library costs with ==.
_EQUALITIES: Final = {
    "net.IP": 1,
    "net.CIDR": 1,
    "kubernetes.Quantity": 1,
    "kubernetes.Semver": 1,
    "kubernetes.NamedFormat": 7,
}


@dataclass(frozen=True, slots=True)
class _Size:
    """How many bytes, items or entries a value can have."""

    least: int
    most: int

    def __or__(self, other: "_Size") -> "_Size":
        return _Size(min(self.least, other.least), max(self.most, other.most))


_ONE: Final = _Size(1, 1)
_UNKNOWN: Final = _Size(0, UNBOUNDED)


@dataclass(frozen=True, slots=True)
class _Entries:
    """The sizes of what a literal list or map holds."""

    kind: str
    key: _Size
    value: _Size


@dataclass(frozen=True, slots=True)
class _Estimate:
    """What is known of a node."""

    cost: int = 0
    size: _Size | None = None
    # The steps to the value in the schema. The first one stands for its root, whatever it is called.
    path: tuple[str, ...] = ()
    entries: _Entries | None = None

    @property
    def bounds(self) -> _Size:
        return self.size or _UNKNOWN

    @property
    def most(self) -> int:
        return self.bounds.most


def estimate(tree: Node, root: Type | None) -> int:
    """The cost of a checked tree, at most UNBOUNDED. `root` is the type whose schema bounds the values."""
    return _Estimator(root).estimate(tree).cost


def _up_to(most: int) -> _Size:
    return _Size(0, min(most, UNBOUNDED))


def _either(one: _Entries | None, other: _Entries | None) -> _Entries | None:
    return _Entries(one.kind, one.key | other.key, one.value | other.value) if one and other else None


def _spanning(parts: list[_Estimate]) -> _Size:
    return _Size(
        min((one.bounds.least for one in parts), default=0), max((one.most for one in parts), default=0)
    )


def _is_scalar(found: Type) -> bool:
    return _is_scalar(found.params[0]) if found.name == OPTIONAL_NAME else found.kind in _SCALARS


class _Estimator:
    def __init__(self, root: Type | None) -> None:
        self._root = root
        self._locals: dict[str, _Estimate] = {}

    def estimate(self, node: Node) -> _Estimate:
        found = self._fold(node) if node.kind == "fold" else self._plain(node)
        size = found.size or self._stated(found.path) or (_ONE if _is_scalar(node.type) else None)
        if size is None and node.kind == "ident" and node.name in self._locals:
            size = self._locals[node.name].size
        return _Estimate(min(found.cost, UNBOUNDED), size, found.path, found.entries)

    def _stated(self, path: tuple[str, ...]) -> _Size | None:
        """The size that the schema gives the value at a path."""
        found = self._root if path else None
        for step in path[1:]:
            if found is None:
                break
            if step in ("@items", "@values"):
                found = found.params[-1] if found.params else None
            elif step == "@keys":
                found = found.params[0] if found.kind == "map" else None
            else:
                found = found.field(step)
        if found is None:
            return None
        return _up_to(found.max_size if isinstance(found, SchemaType) else 0)

    def _plain(self, node: Node) -> _Estimate:
        parts = [self.estimate(one) for one in node.args]
        cost = sum(one.cost for one in parts)
        match node.kind:
            case "const" if not node.name:
                length = len(node.value) if isinstance(node.value, str | bytes) else 1
                return _Estimate(0, _Size(length, length))
            case "const" | "ident":
                local = self._locals.get(node.name)
                return (
                    _Estimate(1, None, local.path, local.entries)
                    if local
                    else _Estimate(1, None, (node.name,))
                )
            case "has":
                return _Estimate(cost)
            case "select":
                selecting = node.args[0].type.kind in ("map", "object")
                return _Estimate(cost + selecting, None, (*parts[0].path, node.name))
            case "list":
                entries = _Entries("list", _ONE, _spanning(parts))
                return _Estimate(cost + LIST_COST, _Size(len(parts), len(parts)), (), entries)
            case "map":
                entries = _Entries("map", _spanning(parts[::2]), _spanning(parts[1::2]))
                return _Estimate(cost + MAP_COST, _Size(len(parts) // 2, len(parts) // 2), (), entries)
        return self._call(node, parts, cost)

    def _fold(self, node: Node) -> _Estimate:
        source, start, condition, step, result = node.args
        ranged = self.estimate(source)
        first = self.estimate(start)
        outer = self._locals
        self._locals = {**outer, node.name: first}
        last = self.estimate(result)
        cost = ranged.cost + first.cost + last.cost
        if node.value == (UNUSED,):
            self._locals = outer
            if node.name == "@target":
                # cel-go's optMap does not name its receiver. It has two copies in place of the two names.
                cost = 2 * first.cost + last.cost - 2
            return _Estimate(cost, last.size, (), last.entries)
        entries = ranged.entries
        is_list = (entries.kind if entries else source.type.kind) == "list"
        key = _Estimate(
            0, entries.key if entries else None, (*ranged.path, "@indices" if is_list else "@keys")
        )
        value = _Estimate(
            0, entries.value if entries else None, (*ranged.path, "@items" if is_list else "@values")
        )
        looping = (value,) if is_list and len(node.value) == 1 else (key, value)
        self._locals.update(zip(node.value, looping, strict=False))
        stepped = self.estimate(step)
        cost += ranged.most * (self.estimate(condition).cost + stepped.cost)
        self._locals = outer
        if start.kind == "const":
            return _Estimate(cost, first.size)
        return _Estimate(cost, ranged.bounds, (), stepped.entries)

    def _call(self, node: Node, parts: list[_Estimate], cost: int) -> _Estimate:
        match node.name:
            case "_&&_" | "_||_":
                return _Estimate(cost)
            case "_?._":
                return _Estimate(cost + 1)
            case "dyn":
                return _Estimate(cost + 1, parts[0].size, (), parts[0].entries)
            case "_?_:_":
                condition, one, other = parts
                entries = _either(one.entries, other.entries)
                return _Estimate(
                    condition.cost + max(one.cost, other.cost), one.bounds | other.bounds, (), entries
                )
            case "_[_]" if node.args[0].type.name != OPTIONAL_NAME:
                container = parts[0]
                step = "@items" if node.args[0].type.kind == "list" else "@values"
                return _Estimate(
                    cost + 1, container.entries.value if container.entries else None, (*container.path, step)
                )
        calls = [self._overload(node, overload, parts) for overload in node.overloads]
        sizes = [_Estimate(0, size) for _, size in calls if size]
        entries = _either(parts[0].entries, parts[1].entries) if node.name == "_+_" else None
        return _Estimate(
            cost + max(own for own, _ in calls), _spanning(sizes) if sizes else None, (), entries
        )

    def _overload(self, node: Node, overload: Overload, parts: list[_Estimate]) -> tuple[int, _Size | None]:
        """What a call costs without its arguments, and the size of its result if that is known."""
        if not parts:
            return 1, None
        kind = overload.params[0].kind
        first = parts[0]
        last = parts[-1]
        match node.name:
            case "_+_" if kind in (*_TEXTS, "list"):
                size = _Size(first.bounds.least + last.bounds.least, min(first.most + last.most, UNBOUNDED))
                return 1 if kind == "list" else reading(size.most), size
            case "_==_" if (left := node.args[0].type) == node.args[1].type and left.name in _EQUALITIES:
                return _EQUALITIES[left.name], None
            case "_==_" if node.args[0].type.name == node.args[1].type.name == "kubernetes.URL":
                return reading((last.size or _ONE).most), None
            case name if name in ("_==_", "_!=_") or (name in _ORDERINGS and kind in _TEXTS):
                return reading(min(first.most, last.most)), None
            case "@in" if overload.params[1].kind == "list":
                return last.most, None
            case "isSorted" | "sum" | "min" | "max" | "indexOf" | "lastIndexOf":
                if not node.args[0].type.params:
                    return reading(first.most), None
                is_text = node.args[0].type.params[0].kind in _TEXTS
                return first.most * (1 + (reading(self._item_size(first)) if is_text else 0)), None
            case "sets.contains" | "sets.intersects" | "sets.equivalent":
                return 1 + first.most * last.most * (2 if node.name == "sets.equivalent" else 1), None
            case "join":
                length = first.most * self._item_size(first) if node.args[0].type.params else 0
                size = _up_to(length + (last.most * max(first.most - 1, 0) if len(parts) > 1 else 0))
                return reading(size.most), size
        return _of_text(node, overload, parts) or (1, None)

    def _item_size(self, items: _Estimate) -> int:
        return ((self._stated((*items.path, "@items")) if items.path else None) or _UNKNOWN).most


def _of_text(node: Node, overload: Overload, parts: list[_Estimate]) -> tuple[int, _Size | None] | None:
    kind = overload.params[0].kind
    first = parts[0]
    last = parts[-1]
    once = reading(first.most)
    match node.name:
        case "url" | "lowerAscii" | "upperAscii" | "substring" | "trim":
            return once, first.bounds
        case "format" | "cidr" | "isIP" | "isCIDR" | "quantity" | "isQuantity" | "semver" | "isSemver":
            return once, None
        case "ip" if kind == "string":
            return once, None
        case "bytes" if kind == "string":
            return once, _up_to(first.most * 4)
        case "string" if kind == "bytes":
            return once, _up_to(first.most)
        case "strings.quote":
            return once, _up_to(first.most * 2 + 2)
        case "ip.isCanonical":
            return reading(2 * first.most), None
        case "startsWith" | "endsWith":
            return reading(last.most), None
        case "contains":
            return once * reading(last.most), None
        case "matches" if overload.is_method:
            return pattern_cost(first.most, last.most), None
        case "find" | "findAll":
            return pattern_cost(first.most, parts[1].most), _up_to(first.most)
        case "split":
            limit = node.args[2].value if len(parts) > 2 and node.args[2].kind == "const" else first.most
            return reading(2 * first.most), _up_to(limit % (UNBOUNDED + 1))
        case "replace":
            shortest = parts[1].bounds.least
            longest = parts[2].most
            if shortest == 0:
                length = (first.most + 1) * longest + first.most
            else:
                length = first.most if longest <= shortest else ceil(first.most / shortest) * longest
            return reading(2 * first.most), _up_to(length)
        case "containsIP" | "containsCIDR":
            parsing = reading(last.most) if overload.params[1].kind == "string" else 0
            return parsing + (4 if node.name == "containsIP" else 7), None
        case "validate":
            return reading(last.most) * 32, None
        case "fieldSelector" | "labelSelector":
            return selector_cost(last.most), None
        case "check":
            return CHECK_COST, None
    return None
