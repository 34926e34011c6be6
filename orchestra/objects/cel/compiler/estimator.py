"""Estimates the worst-case cost of a type-checked CEL expression, exactly as Kubernetes does.

A CustomResourceDefinition is refused if the estimates of its rules are too high. Every definition that
Kubernetes accepts must be accepted here, so the formulas and constants are those of Kubernetes and cel-go,
even where they underestimate.

Source: https://kubernetes.io/docs/reference/using-api/cel/#resource-constraints
"""

from dataclasses import dataclass
from math import ceil
from typing import Final

from orchestra.objects.cel.compiler.tree import OPTIONAL_TARGET, UNUSED_VARIABLE, ExprNode
from orchestra.objects.cel.library.costs import (
    CHECK_COST,
    LIST_COST,
    MAP_COST,
    MESSAGE_COST,
    comparison_factor,
    pattern_cost,
    scan_cost_of,
    selector_cost,
)
from orchestra.objects.cel.library.overloads import Overload
from orchestra.objects.cel.schema_types import SchemaType
from orchestra.objects.cel.types import OPTIONAL_NAME, CelType

UNBOUNDED: Final = 2**64 - 1

_SCALAR_KINDS: Final = ("bool", "double", "duration", "int", "timestamp", "uint")
_STRING_KINDS: Final = ("string", "bytes")
_ORDERINGS: Final = ("_<_", "_<=_", "_>_", "_>=_")
# The cost of `==` for the types of Kubernetes' libraries.
_EQUALITY_COSTS: Final = {
    "net.IP": 1,
    "net.CIDR": 1,
    "kubernetes.Quantity": 1,
    "kubernetes.Semver": 1,
    "kubernetes.NamedFormat": 7,
}


@dataclass(frozen=True, slots=True)
class _Size:
    """The minimum and maximum size of a value, in bytes, items or entries. `|` is the range covering both."""

    min_size: int
    max_size: int

    def __or__(self, other: "_Size") -> "_Size":
        return _Size(min(self.min_size, other.min_size), max(self.max_size, other.max_size))


_ONE: Final = _Size(1, 1)
_UNKNOWN: Final = _Size(0, UNBOUNDED)


@dataclass(frozen=True, slots=True)
class _EntrySizes:
    """The sizes of the keys and values of a list or map that an expression builds.

    The keys of a list are its indexes.
    """

    # "list" or "map".
    kind: str
    key: _Size
    value: _Size


@dataclass(frozen=True, slots=True)
class _Estimate:
    """The estimate for one node of the tree."""

    # The cost of evaluating the node, including its children.
    cost: int = 0
    # The size of its value, or None if that is unknown.
    size: _Size | None = None
    # The path to the value in the schema: a variable's name, then field names or `@items`, `@indices`,
    # `@keys` and `@values`. As in Kubernetes, the variable's name is ignored when a size is looked up: the
    # fields are always found in the schema of `self`.
    path: tuple[str, ...] = ()
    # For a list or map that is built in the expression, as in `["a"] + ["bc"]`: the sizes of its elements.
    entries: _EntrySizes | None = None

    @property
    def bounds(self) -> _Size:
        return self.size or _UNKNOWN

    @property
    def max_size(self) -> int:
        return self.bounds.max_size


def estimate(tree: ExprNode, root: CelType | None) -> int:
    """Returns the cost of a checked tree, at most UNBOUNDED.

    `root` is the type of the variable `self`. The sizes of variables and fields come from its schema.
    """
    return _Estimator(root).estimate(tree).cost


def _up_to(max_size: int) -> _Size:
    return _Size(0, min(max_size, UNBOUNDED))


def _merge_entries(left: _EntrySizes | None, right: _EntrySizes | None) -> _EntrySizes | None:
    return _EntrySizes(left.kind, left.key | right.key, left.value | right.value) if left and right else None


def _covering_size(parts: list[_Estimate]) -> _Size:
    """Returns the smallest range of sizes that covers all parts."""
    return _Size(
        min((part.bounds.min_size for part in parts), default=0),
        max((part.max_size for part in parts), default=0),
    )


def _is_scalar(of_type: CelType) -> bool:
    return _is_scalar(of_type.params[0]) if of_type.name == OPTIONAL_NAME else of_type.kind in _SCALAR_KINDS


class _Estimator:
    def __init__(self, root: CelType | None) -> None:
        self._root = root
        # The variables of the enclosing folds.
        self._locals: dict[str, _Estimate] = {}

    def estimate(self, node: ExprNode) -> _Estimate:
        estimate = self._estimate_fold(node) if node.kind == "fold" else self._estimate_node(node)
        size = (
            estimate.size
            or self._size_from_schema(estimate.path)
            or (_ONE if _is_scalar(node.type) else None)
        )
        if size is None and node.kind == "ident" and node.name in self._locals:
            size = self._locals[node.name].size
        return _Estimate(min(estimate.cost, UNBOUNDED), size, estimate.path, estimate.entries)

    def _size_from_schema(self, path: tuple[str, ...]) -> _Size | None:
        """Returns the schema's size limit for the value at a path, or None if there is no such path."""
        of_type = self._root if path else None
        for step in path[1:]:
            if of_type is None:
                break
            if step in ("@items", "@values"):
                of_type = of_type.params[-1] if of_type.params else None
            elif step == "@keys":
                of_type = of_type.params[0] if of_type.kind == "map" else None
            else:
                of_type = of_type.field(step)
        if of_type is None:
            return None
        return _up_to(of_type.max_size if isinstance(of_type, SchemaType) else 0)

    def _estimate_node(self, node: ExprNode) -> _Estimate:
        """Estimates any node other than a fold."""
        parts = [self.estimate(child) for child in node.args]
        cost = sum(child.cost for child in parts)
        match node.kind:
            # A "const" that has a `name` is a type, like `int` in `type(x) == int`, and counts as an "ident".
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
                select_cost = 1 if node.args[0].type.kind in ("map", "object") else 0
                return _Estimate(cost + select_cost, None, (*parts[0].path, node.name))
            case "list":
                entries = _EntrySizes("list", _ONE, _covering_size(parts))
                return _Estimate(cost + LIST_COST, _Size(len(parts), len(parts)), (), entries)
            case "map":
                entries = _EntrySizes("map", _covering_size(parts[::2]), _covering_size(parts[1::2]))
                return _Estimate(cost + MAP_COST, _Size(len(parts) // 2, len(parts) // 2), (), entries)
            case "message":
                return _Estimate(cost + MESSAGE_COST)
        return self._estimate_call(node, parts, cost)

    def _estimate_fold(self, node: ExprNode) -> _Estimate:
        source, start, condition, step, result = node.args
        range_estimate = self.estimate(source)
        start_estimate = self.estimate(start)
        outer = self._locals
        self._locals = {**outer, node.name: start_estimate}
        result_estimate = self.estimate(result)
        cost = range_estimate.cost + start_estimate.cost + result_estimate.cost
        if node.value == (UNUSED_VARIABLE,):
            # A fold with this placeholder as its loop variable does not loop. It only defines a variable
            # named `node.name` with the value `start`, and then evaluates `result`.
            self._locals = outer
            if node.name == OPTIONAL_TARGET:
                # For the macro `x.optMap(...)`, our parser stores x in the variable @target, which `result`
                # reads twice. Kubernetes' parser inserts x itself in both places. To get the same cost, count
                # x twice, and subtract the cost of the two reads of @target, which is 1 each.
                cost = 2 * start_estimate.cost + result_estimate.cost - 2
            return _Estimate(cost, result_estimate.size, (), result_estimate.entries)
        entries = range_estimate.entries
        is_list = (entries.kind if entries else source.type.kind) == "list"
        key = _Estimate(
            0, entries.key if entries else None, (*range_estimate.path, "@indices" if is_list else "@keys")
        )
        value = _Estimate(
            0, entries.value if entries else None, (*range_estimate.path, "@items" if is_list else "@values")
        )
        variable_estimates = (value,) if is_list and len(node.value) == 1 else (key, value)
        self._locals.update(zip(node.value, variable_estimates, strict=False))
        step_estimate = self.estimate(step)
        cost += range_estimate.max_size * (self.estimate(condition).cost + step_estimate.cost)
        self._locals = outer
        # Macros such as `all` start with a constant and return a scalar. Those such as `map` build a list.
        if start.kind == "const":
            return _Estimate(cost, start_estimate.size)
        return _Estimate(cost, range_estimate.bounds, (), step_estimate.entries)

    def _estimate_call(self, node: ExprNode, parts: list[_Estimate], cost: int) -> _Estimate:
        """Estimates a call. `parts` are the estimates of its arguments, and `cost` is the sum of theirs."""
        match node.name:
            case "_&&_" | "_||_":
                return _Estimate(cost)
            case "_?._":
                # The optional field selection `a.?b`.
                return _Estimate(cost + 1)
            case "dyn":
                return _Estimate(cost + 1, parts[0].size, (), parts[0].entries)
            case "_?_:_":
                condition, if_true, if_false = parts
                entries = _merge_entries(if_true.entries, if_false.entries)
                return _Estimate(
                    condition.cost + max(if_true.cost, if_false.cost),
                    if_true.bounds | if_false.bounds,
                    (),
                    entries,
                )
            case "_[_]" if node.args[0].type.name != OPTIONAL_NAME:
                container = parts[0]
                step = "@items" if node.args[0].type.kind == "list" else "@values"
                return _Estimate(
                    cost + 1, container.entries.value if container.entries else None, (*container.path, step)
                )
        calls = [self._estimate_overload(node, overload, parts) for overload in node.overloads]
        sizes = [_Estimate(0, size) for _, size in calls if size]
        entries = _merge_entries(parts[0].entries, parts[1].entries) if node.name == "_+_" else None
        return _Estimate(
            cost + max(call_cost for call_cost, _ in calls),
            _covering_size(sizes) if sizes else None,
            (),
            entries,
        )

    def _estimate_overload(
        self, node: ExprNode, overload: Overload, parts: list[_Estimate]
    ) -> tuple[int, _Size | None]:
        """Returns the cost of a call without its arguments, and the size of its result if that is known."""
        if not parts:
            return 1, None
        first_param_kind = overload.params[0].kind
        first = parts[0]
        last = parts[-1]
        match node.name:
            case "_+_" if first_param_kind in (*_STRING_KINDS, "list"):
                size = _Size(
                    first.bounds.min_size + last.bounds.min_size,
                    min(first.max_size + last.max_size, UNBOUNDED),
                )
                return 1 if first_param_kind == "list" else scan_cost_of(size.max_size), size
            case "_==_" if (
                node.args[0].type == node.args[1].type and node.args[0].type.name in _EQUALITY_COSTS
            ):
                return _EQUALITY_COSTS[node.args[0].type.name], None
            case "_==_" if node.args[0].type.name == node.args[1].type.name == "kubernetes.URL":
                return scan_cost_of((last.size or _ONE).max_size), None
            case name if name in ("_==_", "_!=_") or (
                name in _ORDERINGS and first_param_kind in _STRING_KINDS
            ):
                return scan_cost_of(min(first.max_size, last.max_size)), None
            case "@in" if overload.params[1].kind == "list":
                return last.max_size, None
            case "isSorted" | "sum" | "min" | "max" | "indexOf" | "lastIndexOf":
                if not node.args[0].type.params:
                    return scan_cost_of(first.max_size), None
                is_text = node.args[0].type.params[0].kind in _STRING_KINDS
                return first.max_size * (1 + (scan_cost_of(self._item_size(first)) if is_text else 0)), None
            case "sets.contains" | "sets.intersects" | "sets.equivalent":
                return 1 + first.max_size * last.max_size * (2 if node.name == "sets.equivalent" else 1), None
            case "join":
                length = first.max_size * self._item_size(first) if node.args[0].type.params else 0
                size = _up_to(length + (last.max_size * max(first.max_size - 1, 0) if len(parts) > 1 else 0))
                return scan_cost_of(size.max_size), size
        return (
            _estimate_list_extension(node, overload, parts)
            or _estimate_string_function(node, overload, parts)
            or (1, None)
        )

    def _item_size(self, items: _Estimate) -> int:
        """Returns the maximum size of one item of a list."""
        size = self._size_from_schema((*items.path, "@items")) if items.path else None
        return (size or _UNKNOWN).max_size


def _estimate_list_extension(
    node: ExprNode, overload: Overload, parts: list[_Estimate]
) -> tuple[int, _Size] | None:
    """Returns the cost and result size of a function of `list_extensions`, or None for another function."""
    size = parts[0].bounds
    factor: float = 1
    match node.name:
        case "reverse":
            pass
        case "slice":
            # A negative length wraps around, as in Go's uint64.
            length = (_literal_count(node.args[2], size.max_size) - _literal_count(node.args[1], 0)) % 2**64
            size = _Size(length, length)
        case "lists.range":
            length = _literal_count(node.args[0], UNBOUNDED)
            size = _Size(length, length)
        case "flatten":
            factor = _literal_count(node.args[1], UNBOUNDED) if len(parts) > 1 else 1
        case "distinct" | "sort" | "@sortByAssociatedKeys":
            # Kubernetes takes the number of comparisons for the size of the result too.
            keys = parts[-1].bounds
            size = _Size(min(keys.min_size**2, UNBOUNDED), min(keys.max_size**2, UNBOUNDED))
            factor = comparison_factor(overload.params[-1].params[0].kind)
        case _:
            return None
    return ceil(size.max_size * factor) + 1 + LIST_COST, size


def _literal_count(node: ExprNode, default: int) -> int:
    """Returns the value of an integer literal, but at least 0, or `default` for any other expression."""
    return max(node.value, 0) if node.kind == "const" and type(node.value) is int else default


def _estimate_string_function(
    node: ExprNode, overload: Overload, parts: list[_Estimate]
) -> tuple[int, _Size | None] | None:
    """Returns the cost and result size of a function on strings, or None if it has no special formula."""
    first_param_kind = overload.params[0].kind
    first = parts[0]
    last = parts[-1]
    scan_cost = scan_cost_of(first.max_size)
    match node.name:
        case "url" | "lowerAscii" | "upperAscii" | "substring" | "trim":
            return scan_cost, first.bounds
        case "format" | "cidr" | "isIP" | "isCIDR" | "quantity" | "isQuantity" | "semver" | "isSemver":
            return scan_cost, None
        case "ip" if first_param_kind == "string":
            return scan_cost, None
        case "bytes" if first_param_kind == "string":
            return scan_cost, _up_to(first.max_size * 4)
        case "string" if first_param_kind == "bytes":
            return scan_cost, _up_to(first.max_size)
        case "strings.quote":
            return scan_cost, _up_to(first.max_size * 2 + 2)
        case "ip.isCanonical":
            return scan_cost_of(2 * first.max_size), None
        case "startsWith" | "endsWith":
            return scan_cost_of(last.max_size), None
        case "contains":
            return scan_cost * scan_cost_of(last.max_size), None
        case "matches" if overload.is_method:
            # This is `text.matches(regex)`. Kubernetes 1.37 also estimates `matches(text, regex)` so, which
            # would refuse definitions that 1.34 has accepted.
            return pattern_cost(first.max_size, last.max_size), None
        case "find" | "findAll":
            return pattern_cost(first.max_size, parts[1].max_size), _up_to(first.max_size)
        case "split":
            limit = node.args[2].value if len(parts) > 2 and node.args[2].kind == "const" else first.max_size
            # A negative limit wraps around, as in Go's conversion to uint64.
            return scan_cost_of(2 * first.max_size), _up_to(limit % (UNBOUNDED + 1))
        case "replace":
            old_size_min = parts[1].bounds.min_size
            new_size_max = parts[2].max_size
            if old_size_min == 0:
                length = (first.max_size + 1) * new_size_max + first.max_size
            elif new_size_max <= old_size_min:
                length = first.max_size
            else:
                length = ceil(first.max_size / old_size_min) * new_size_max
            return scan_cost_of(2 * first.max_size), _up_to(length)
        case "containsIP" | "containsCIDR":
            parse_cost = scan_cost_of(last.max_size) if overload.params[1].kind == "string" else 0
            # 4 and 7 are Kubernetes' fixed costs for the comparison itself.
            return parse_cost + (4 if node.name == "containsIP" else 7), None
        case "validate":
            # This is the method of a named format, as in `format.dns1123Label().validate(text)`. Kubernetes
            # assumes a regular expression of 128 characters, at a cost of 0.25 each.
            return scan_cost_of(last.max_size) * 32, None
        case "fieldSelector" | "labelSelector":
            return selector_cost(last.max_size), None
        case "check":
            # This is the method of Kubernetes' `authorizer` that runs an authorization check.
            return CHECK_COST, None
    return None
