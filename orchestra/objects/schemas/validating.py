"""Validates a custom object against all keywords of its OpenAPI schema, except the CEL rules.

`old` is the value before the update, or ABSENT. As in Kubernetes, the faults of a value that an update leaves
unchanged are dropped ("ratcheting").

The constants in the arguments of `_spend` are rough estimates of each operation's time, in steps.
"""

from collections.abc import Iterator
from typing import Any, Final

from orchestra.base.errors import Violation
from orchestra.objects.cel import patterns
from orchestra.objects.codec.problems import INVALID, NOT_SUPPORTED, REQUIRED, TYPE_INVALID, MapKey
from orchestra.objects.schemas.correlation import ABSENT, ChangeDetector, list_map_key, old_field, old_items
from orchestra.objects.schemas.embedded import embedded_violations
from orchestra.objects.schemas.faults import (
    DUPLICATE,
    FAULTS_MAX,
    PATH,
    TOO_LONG,
    TOO_MANY,
    CombinatorFault,
    SchemaFault,
)
from orchestra.objects.schemas.formats import format_check
from orchestra.objects.schemas.nodes import NO_CONSTRAINTS, Constraints, SchemaNode
from orchestra.objects.schemas.paths import PathLink, format_path
from orchestra.objects.schemas.values import (
    EXACT_FLOAT_MAX,
    INTEGER_MAX,
    INTEGER_MIN,
    hashable_key,
    normalize_number,
    weight,
)
from orchestra.objects.schemas.work_limit import ValidationBudget
from orchestra.objects.validation.causes import with_path_prefix
from orchestra.objects.validation.violations import format_value

_CHARACTERS_PER_STEP: Final = 32

_TYPE_NAMES: Final[dict[type, str]] = {
    bool: "boolean",
    dict: "object",
    float: "number",
    int: "integer",
    list: "array",
    str: "string",
    type(None): "null",
}
_PATTERNS_KEPT_MAX: Final = 32
# RE2 compiles a pattern to a program. A search is charged for its worst case, in which every instruction of
# that program runs for every character. Running this many instructions counts as one step.
_INSTRUCTIONS_PER_STEP: Final = 500
# The fixed cost of a search.
_STEPS_PER_SEARCH: Final = 3


class Validator:
    """Validates one value. Under allOf, anyOf, oneOf and not, it visits a value once for each subschema."""

    __slots__ = (
        "_comparison",
        "_fault_count",
        "_matcher",
        "_spend",
        "duplicates",
        "embedded_errors",
        "faults",
    )

    def __init__(self, budget: ValidationBudget, comparison: ChangeDetector) -> None:
        self.faults: list[SchemaFault] = []
        # Two kinds of errors are not in `faults`, so that `check` does not drop them for unchanged values:
        # duplicate items in lists of the types set and map, and errors in the apiVersion, kind or metadata of
        # embedded resources (x-kubernetes-embedded-resource).
        self.duplicates: list[SchemaFault] = []
        self.embedded_errors: list[Violation] = []
        self._comparison = comparison
        # The number of faults, including those beyond FAULTS_MAX that `faults` does not hold.
        self._fault_count = 0
        self._spend = budget.spend
        self._matcher = _PatternMatcher(budget)

    def check(self, node: SchemaNode, value: Any, link: PathLink, old: Any = ABSENT) -> None:
        """Checks a value and its descendants. Except at the root, an unchanged value's faults are dropped."""
        count_before = self._fault_count
        kind = type(value)
        if kind is int and not INTEGER_MIN <= value <= INTEGER_MAX:
            # A whole number beyond 64 bits counts as a float: Go clients cannot read it as an integer.
            value = normalize_number(value)
            kind = float
        if kind not in node.python_types and node.python_types:
            self._check_type_mismatch(node, value, link)
        if node.constraints is not NO_CONSTRAINTS:
            self._check_constraints(node.constraints, value, link)
        if kind is dict:
            self._check_object(node, value, link, old)
        elif kind is list:
            self._check_list(node, value, link, old)
        if (
            old is not ABSENT
            and self._fault_count > count_before
            and link
            and self._comparison.is_unchanged(node, value, old)
        ):
            self._drop_faults(count_before)

    def _add(self, fault: SchemaFault) -> None:
        self._fault_count += 1
        if len(self.faults) < FAULTS_MAX:
            self.faults.append(fault)

    def _drop_faults(self, keep_count: int) -> None:
        """Drops all faults after the first `keep_count`."""
        self._fault_count = keep_count
        del self.faults[keep_count:]

    def _check_type_mismatch(self, node: SchemaNode, value: Any, link: PathLink) -> None:
        """Reports a value of an unexpected Python type, unless it is an allowed null or a whole float."""
        kind = type(value)
        # Up to EXACT_FLOAT_MAX, a float can represent every integer exactly.
        is_whole = kind is float and value.is_integer() and abs(value) <= EXACT_FLOAT_MAX
        if (value is None and node.nullable) or (is_whole and int in node.python_types):
            return
        if value is not None and kind not in (str, list) and _is_known_format(node.constraints.format):
            # Here Kubernetes' message names the format as the expected type, and the Go type of the value.
            self._add(
                _wrong_type_fault(
                    link, node.constraints.format, {int: "int64", float: "float64"}.get(kind, "")
                )
            )
        else:
            wanted = "integer,string" if node.int_or_string else node.type
            self._add(_wrong_type_fault(link, wanted, _TYPE_NAMES.get(kind, kind.__name__)))

    def _check_object(self, node: SchemaNode, value: dict[str, Any], link: PathLink, old: Any) -> None:
        properties = node.properties
        map_values = node.map_values
        self._spend(len(value))
        # `additionalProperties: false` cannot be combined with `properties` in a CRD, so no key is allowed.
        if node.allows_additional is False:
            for key in value:
                self._add(
                    SchemaFault(link, INVALID, key, (PATH, ".", key, " in body is a forbidden property"))
                )
        elif properties or map_values is not None:
            for key, item in value.items():
                child = properties.get(key, map_values)
                if child is None:
                    continue
                kind = type(item)
                # Fast path: a string or boolean of the right type and without constraints is valid.
                if (
                    (kind is str or kind is bool)
                    and child.constraints is NO_CONSTRAINTS
                    and kind in child.python_types
                ):
                    continue
                # Faults in the top-level apiVersion and kind are reported even if the value is unchanged.
                is_new = old is ABSENT or (link is None and key in ("apiVersion", "kind"))
                child_link = (link, key if child is not map_values else _DottedMapKey(key))
                self.check(child, item, child_link, ABSENT if is_new else old_field(old, key))
        for key in node.required:
            if key not in value:
                self._spend(1)
                self._add(SchemaFault((link, key), REQUIRED))
        if node.is_embedded_resource and link is not None and len(self.embedded_errors) < FAULTS_MAX:
            self._spend(20 + 4 * weight(value.get("metadata")))
            for violation in embedded_violations(value)[:FAULTS_MAX]:
                self.embedded_errors.append(
                    with_path_prefix(f"{format_path(_with_bracketed_keys(link))}.", violation)
                )

    def _check_list(self, node: SchemaNode, value: list[Any], link: PathLink, old: Any) -> None:
        if (child := node.items) is None:
            return
        self._spend(len(value))
        if old is ABSENT:
            for index, item in enumerate(value):
                self.check(child, item, (link, index))
        else:
            # Only the items of a list of the type map have an old value: the old item that has the same
            # values in the fields that x-kubernetes-list-map-keys names.
            for index, old_item in enumerate(old_items(node, value, old)):
                self.check(child, value[index], (link, index), old_item)
        if node.list_type != "atomic" and len(self.duplicates) < FAULTS_MAX:
            self._check_unique(node, value, link)

    def _check_unique(self, node: SchemaNode, items: list[Any], link: PathLink) -> None:
        """Checks a list of the type set or map. Of items that duplicate each other, it reports the second."""
        is_map = node.list_type == "map"
        if is_map:
            self._spend(len(items) * (len(node.list_keys) // 8))
            for index, item in enumerate(items):
                if item is not None and type(item) is not dict:
                    detail = "must be an object for an array of list-type map"
                    self.duplicates.append(
                        SchemaFault((_with_bracketed_keys(link), index), INVALID, item, detail)
                    )
                    return
        counts: dict[Any, int] = {}
        for index, item in enumerate(items):
            key = list_map_key(node, item or {}) if is_map else hashable_key(item)
            counts[key] = count = counts.get(key, 0) + 1
            if count == 2 and len(self.duplicates) < FAULTS_MAX:
                shown_value = (
                    {name: item[name] for name in node.list_keys if name in (item or ())} if is_map else item
                )
                self.duplicates.append(
                    SchemaFault((_with_bracketed_keys(link), index), DUPLICATE, shown_value)
                )

    def _check_constraints(self, constraints: Constraints, value: Any, link: PathLink) -> None:
        kind = type(value)
        if value is not None and (
            constraints.anyOf or constraints.oneOf or constraints.allOf or constraints.negated
        ):
            self._check_combinators(constraints, value, link)
        if kind is str:
            if constraints.format:
                self._spend(5 + len(value) // _CHARACTERS_PER_STEP)
            for fault in _string_faults(constraints, value, link, self._matcher):
                self._add(fault)
        elif kind is int or kind is float:
            for fault in _number_faults(constraints, value, link):
                self._add(fault)
        elif kind is list:
            self._check_size(len(value), constraints.minItems, constraints.maxItems, link, "items")
        elif kind is dict:
            self._check_size(
                len(value), constraints.minProperties, constraints.maxProperties, link, "properties"
            )
        if constraints.enum:
            key = hashable_key(value)
            if type(key) is tuple:
                # For an object, a list or a boolean, the key is a tuple that holds the value's JSON text.
                self._spend(len(key[0]) // 16)
            if key not in constraints.enum_keys:
                self._add(SchemaFault(link, NOT_SUPPORTED, value, constraints.enum))

    def _check_size(
        self, size: int, minimum: int | None, maximum: int | None, link: PathLink, noun: str
    ) -> None:
        if minimum is not None and size < minimum:
            # The message reads "<path> in body should have at least ...".
            self._add(_should_fault(link, size, f"have at least {minimum} {noun}"))
        if maximum is not None and size > maximum:
            self._add(
                SchemaFault(
                    link, TOO_MANY, size, f"must have at most {maximum} item{'' if maximum == 1 else 's'}"
                )
            )

    def _check_combinators(self, constraints: Constraints, value: Any, link: PathLink) -> None:
        if constraints.anyOf:
            passed, closest_faults = self._try_alternatives(constraints.anyOf, value, link, enough=1)
            if not passed:
                self._add_combinator_fault(link, "validate at least one schema (anyOf)", closest_faults)
        if constraints.oneOf:
            passed, closest_faults = self._try_alternatives(
                constraints.oneOf, value, link, enough=len(constraints.oneOf)
            )
            if passed != 1:
                count = f"{passed} valid alternatives" if passed else "none valid"
                requirement = f"validate one and only one schema (oneOf). Found {count}"
                self._add_combinator_fault(link, requirement, [] if passed else closest_faults)
        failed = 0
        for node in constraints.allOf:
            count_before = self._fault_count
            self._spend(2)
            self.check(node, value, link)
            if self._fault_count > count_before:
                failed += 1
        if failed:
            suffix = ". None validated" if failed == len(constraints.allOf) else ""
            self._add_combinator_fault(link, f"validate all the schemas (allOf){suffix}", [])
        if (
            constraints.negated is not None
            and self._try_alternatives((constraints.negated,), value, link, enough=1)[0]
        ):
            self._add_combinator_fault(link, "not validate the schema (not)", [])

    def _try_alternatives(
        self, nodes: tuple[SchemaNode, ...], value: Any, link: PathLink, enough: int
    ) -> tuple[int, list[SchemaFault]]:
        """Checks a value against alternative schemas, and stops once `enough` of them match.

        Returns the number that match, and the faults of the failing schema that comes closest, which is the
        one with the highest `_count_covered`.
        """
        passed = 0
        closest_faults = []
        best_coverage = -1
        for node in nodes:
            count_before = self._fault_count
            self._spend(3)
            self.check(node, value, link)
            if self._fault_count == count_before:
                passed += 1
            else:
                coverage = self._count_covered(node, value)
                if coverage > best_coverage:
                    closest_faults = self.faults[count_before:]
                    best_coverage = coverage
            self._drop_faults(count_before)
            if passed == enough:
                break
        return passed, closest_faults

    def _count_covered(self, node: SchemaNode | None, value: Any) -> int:
        """Returns the number of the value's descendants that `properties` and `items` describe."""
        if node is None or type(value) not in (dict, list):
            return 0
        self._spend(len(value))
        if type(value) is list:
            return sum(1 + self._count_covered(node.items, item) for item in value) if node.items else 0
        properties = node.properties
        return sum(
            1 + self._count_covered(properties[key], item) for key, item in value.items() if key in properties
        )

    def _add_combinator_fault(self, link: PathLink, requirement: str, causes: list[SchemaFault]) -> None:
        """Adds the fault of a failed allOf, anyOf, oneOf or not, and then the faults that explain it."""
        for fault in (CombinatorFault(link, INVALID, "", ('"', PATH, '" must ', requirement)), *causes):
            self._add(fault)


class _DottedMapKey(str):
    """A key under `additionalProperties`, as a step of a path.

    It is printed as `.key`. Kubernetes prints `[key]` in some errors, which use `_with_bracketed_keys`.
    """

    __slots__ = ()


def _is_known_format(name: str) -> bool:
    return format_check(name) is not None


def _with_bracketed_keys(link: PathLink) -> PathLink:
    """Returns the path with its map keys changed so that they are printed in brackets."""
    if link is None:
        return None
    parent, step = link
    return _with_bracketed_keys(parent), MapKey(step) if isinstance(step, _DottedMapKey) else step


class _PatternMatcher:
    """Matches the regular expressions of one validation, and charges their worst-case time."""

    __slots__ = ("_budget", "_compiled")

    def __init__(self, budget: ValidationBudget) -> None:
        self._budget = budget
        self._compiled: dict[str, patterns.Pattern] = {}

    def matches(self, source: str, text: str) -> bool:
        """Whether a pattern matches anywhere in a text. Raises: PatternError."""
        pattern = self._compiled.get(source)
        if pattern is None:
            if len(self._compiled) >= _PATTERNS_KEPT_MAX:
                self._compiled.clear()
            pattern = self._compiled[source] = patterns.compile_pattern(source, self._budget.spend_on_pattern)
        self._budget.spend(_STEPS_PER_SEARCH)
        return pattern.search(
            text, lambda instructions: self._budget.spend(instructions // _INSTRUCTIONS_PER_STEP)
        )


def _should_fault(link: PathLink, value: Any, *requirement: Any) -> SchemaFault:
    """Returns the fault `<path> in body should <requirement>`."""
    return SchemaFault(link, INVALID, value, (PATH, " in body should ", *requirement))


def _wrong_type_fault(link: PathLink, expected: str, actual: str) -> SchemaFault:
    """Returns the fault for a wrong type or format. `actual` is the type's name, or the malformed string."""
    return SchemaFault(
        link, TYPE_INVALID, actual, (PATH, " in body must be of type ", expected, ": ", format_value(actual))
    )


def _string_faults(
    constraints: Constraints, text: str, link: PathLink, matcher: _PatternMatcher
) -> Iterator[SchemaFault]:
    """Yields at most one fault for the length or the pattern, and one for the format."""
    if constraints.maxLength is not None and len(text) > constraints.maxLength:
        # The limit counts characters. The message says "bytes" because Kubernetes' message does.
        unit = "byte" if constraints.maxLength == 1 else "bytes"
        yield SchemaFault(link, TOO_LONG, text, f"may not be more than {constraints.maxLength} {unit}")
    elif constraints.minLength is not None and len(text) < constraints.minLength:
        yield _should_fault(link, text, f"be at least {constraints.minLength} chars long")
    elif constraints.pattern:
        try:
            if not matcher.matches(constraints.pattern, text):
                yield _should_fault(link, text, "match '", constraints.pattern, "'")
        except patterns.PatternError as problem:
            yield _should_fault(
                link, text, "match '", constraints.pattern, f", but pattern is invalid: {problem}'"
            )
    check = format_check(constraints.format) if constraints.format else None
    if check is not None and not check(text):
        yield _wrong_type_fault(link, constraints.format, text)


def _number_faults(constraints: Constraints, value: float, link: PathLink) -> Iterator[SchemaFault]:
    """Yields the faults of a number."""
    # As in Kubernetes, the bounds are truncated if the value is an integer: 1 satisfies `minimum: 1.5`.
    convert = int if type(value) is int else float
    if (factor := constraints.multipleOf) is not None:
        factor = convert(factor) if factor >= 1 else factor
        if factor <= 0:
            detail = ("factor MultipleOf declared for ", PATH, f" must be positive: {_format_bound(factor)}")
            yield SchemaFault(link, INVALID, int(factor) if factor == int(factor) else factor, detail)
        elif not _is_multiple(value, factor):
            yield _should_fault(link, value, f"be a multiple of {_format_bound(factor)}")
    if constraints.minimum is not None:
        minimum = convert(constraints.minimum)
        is_exclusive = constraints.exclusiveMinimum
        if value < minimum or (is_exclusive and value == minimum):
            yield _should_fault(
                link,
                value,
                f"be greater than {'' if is_exclusive else 'or equal to '}{_format_bound(minimum)}",
            )
    if constraints.maximum is not None:
        maximum = convert(constraints.maximum)
        is_exclusive = constraints.exclusiveMaximum
        if value > maximum or (is_exclusive and value == maximum):
            yield _should_fault(
                link, value, f"be less than {'' if is_exclusive else 'or equal to '}{_format_bound(maximum)}"
            )


def _is_multiple(value: float, factor: float) -> bool:
    if type(factor) is int:
        return value % factor == 0
    # An integer beyond the range of a float cannot be divided. It then counts as no multiple.
    times = value / factor if abs(value) < 1e308 else 1e308
    # The tolerance is Kubernetes': 0.3 is a multiple of 0.1. Above EXACT_FLOAT_MAX, a float is too imprecise
    # to tell whether the quotient is an integer.
    return abs(times) <= EXACT_FLOAT_MAX and abs(times - round(times)) <= 2e-9 * abs(times)


def _format_bound(bound: float) -> str:
    return repr(bound).removesuffix(".0")
