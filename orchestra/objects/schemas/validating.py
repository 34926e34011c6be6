"""Checks a value against all of its schema but the rules in CEL."""

from typing import Any, Final

from orchestra.base.errors import Violation
from orchestra.objects.codec.problems import INVALID, NOT_SUPPORTED, REQUIRED, MapKey
from orchestra.objects.schemas.correlation import ABSENT, Comparison, key_of, old_field, old_items
from orchestra.objects.schemas.embedded import embedded_violations
from orchestra.objects.schemas.faults import DUPLICATE, FAULTS_MAX, PATH, TOO_MANY, CombinatorFault, Fault
from orchestra.objects.schemas.formats import format_check
from orchestra.objects.schemas.nodes import NO_LIMITS, Limits, Node
from orchestra.objects.schemas.paths import Link, text_of
from orchestra.objects.schemas.scalars import Matcher, number_faults, should, string_faults, wrong_type
from orchestra.objects.schemas.values import EXACT_MAX, INTEGER_MAX, INTEGER_MIN, identity, number, weight
from orchestra.objects.schemas.work_limit import Effort
from orchestra.objects.validation.causes import with_path_prefix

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


class Validator:
    """One walk over a value. Below allOf, anyOf, oneOf and not it looks at a value once for each schema."""

    __slots__ = (
        "_comparison",
        "_found",
        "_matcher",
        "_spend",
        "duplicates",
        "embedded",
        "faults",
    )

    def __init__(self, effort: Effort, comparison: Comparison) -> None:
        self.faults: list[Fault] = []
        # Ratcheting does not apply to these two: repeated items of sets and maps, and embedded resources.
        self.duplicates: list[Fault] = []
        self.embedded: list[Violation] = []
        self._comparison = comparison
        # The number of faults, with those past FAULTS_MAX.
        self._found = 0
        self._spend = effort.spend
        self._matcher = Matcher(effort)

    def check(self, node: Node, value: Any, link: Link, old: Any = ABSENT) -> None:
        """Checks a value and all below it. Below the root, a value that equals the old one has no faults."""
        before = self._found
        kind = type(value)
        if kind is int and not INTEGER_MIN <= value <= INTEGER_MAX:
            # JSON has a large float without a fraction, and Go's clients could not read it as an integer.
            value = number(value)
            kind = float
        if kind not in node.accepted and node.accepted:
            self._other_type(node, value, link)
        if node.limits is not NO_LIMITS:
            self._limits(node.limits, value, link)
        if kind is dict:
            self._fields(node, value, link, old)
        elif kind is list:
            self._items(node, value, link, old)
        if (
            old is not ABSENT
            and self._found > before
            and link
            and self._comparison.unchanged(node, value, old)
        ):
            self._forget(before)

    def _add(self, fault: Fault) -> None:
        self._found += 1
        if len(self.faults) < FAULTS_MAX:
            self.faults.append(fault)

    def _forget(self, kept: int) -> None:
        self._found = kept
        del self.faults[kept:]

    def _other_type(self, node: Node, value: Any, link: Link) -> None:
        kind = type(value)
        is_whole = kind is float and value.is_integer() and abs(value) <= EXACT_MAX
        if (value is None and node.nullable) or (is_whole and int in node.accepted):
            return
        if value is not None and kind not in (str, list) and format_check(node.limits.format):
            self._add(wrong_type(link, node.limits.format, {int: "int64", float: "float64"}.get(kind, "")))
        else:
            wanted = "integer,string" if node.int_or_string else node.type
            self._add(wrong_type(link, wanted, _TYPE_NAMES.get(kind, kind.__name__)))

    def _fields(self, node: Node, value: dict[str, Any], link: Link, old: Any) -> None:
        properties = node.properties
        other = node.values
        self._spend(len(value))
        if node.additional is False:
            for key in value:
                self._add(Fault(link, INVALID, key, (PATH, ".", key, " in body is a forbidden property")))
        elif properties or other is not None:
            for key, item in value.items():
                child = properties.get(key, other)
                if child is None:
                    continue
                kind = type(item)
                if (kind is str or kind is bool) and child.limits is NO_LIMITS and kind in child.accepted:
                    continue
                # A request's own apiVersion and kind can always be corrected.
                is_new = old is ABSENT or (link is None and key in ("apiVersion", "kind"))
                at = (link, key if child is not other else _Key(key))
                self.check(child, item, at, ABSENT if is_new else old_field(old, key))
        for key in node.required:
            if key not in value:
                self._spend(1)
                self._add(Fault((link, key), REQUIRED))
        if node.embedded and link is not None and len(self.embedded) < FAULTS_MAX:
            self._spend(20 + 4 * weight(value.get("metadata")))
            for violation in embedded_violations(value)[:FAULTS_MAX]:
                self.embedded.append(with_path_prefix(f"{text_of(_bracketed(link))}.", violation))

    def _items(self, node: Node, value: list[Any], link: Link, old: Any) -> None:
        if (child := node.items) is None:
            return
        self._spend(len(value))
        if old is ABSENT:
            for index, item in enumerate(value):
                self.check(child, item, (link, index))
        else:
            for index, before in enumerate(old_items(node, value, old)):
                self.check(child, value[index], (link, index), before)
        if node.list_type != "atomic" and len(self.duplicates) < FAULTS_MAX:
            self._unique(node, value, link)

    def _unique(self, node: Node, items: list[Any], link: Link) -> None:
        """Reports the second of each group of items that are equal, or have equal keys."""
        is_map = node.list_type == "map"
        if is_map:
            self._spend(len(items) * (len(node.list_keys) // 8))
            for index, item in enumerate(items):
                if item is not None and type(item) is not dict:
                    detail = "must be an object for an array of list-type map"
                    self.duplicates.append(Fault((_bracketed(link), index), INVALID, item, detail))
                    return
        counts: dict[Any, int] = {}
        for index, item in enumerate(items):
            key = key_of(node, item or {}) if is_map else identity(item)
            counts[key] = count = counts.get(key, 0) + 1
            if count == 2 and len(self.duplicates) < FAULTS_MAX:
                said = (
                    {name: item[name] for name in node.list_keys if name in (item or ())} if is_map else item
                )
                self.duplicates.append(Fault((_bracketed(link), index), DUPLICATE, said))

    def _limits(self, limits: Limits, value: Any, link: Link) -> None:
        kind = type(value)
        if value is not None and (limits.anyOf or limits.oneOf or limits.allOf or limits.negated):
            self._alternatives(limits, value, link)
        if kind is str:
            if limits.format:
                self._spend(5 + len(value) // _CHARACTERS_PER_STEP)
            for fault in string_faults(limits, value, link, self._matcher):
                self._add(fault)
        elif kind is int or kind is float:
            for fault in number_faults(limits, value, link):
                self._add(fault)
        elif kind is list:
            self._size(len(value), limits.minItems, limits.maxItems, link, "items")
        elif kind is dict:
            self._size(len(value), limits.minProperties, limits.maxProperties, link, "properties")
        if limits.enum:
            key = identity(value)
            if type(key) is tuple:
                self._spend(len(key[0]) // 16)
            if key not in limits.allowed:
                self._add(Fault(link, NOT_SUPPORTED, value, limits.enum))

    def _size(self, size: int, least: int | None, most: int | None, link: Link, what: str) -> None:
        if least is not None and size < least:
            self._add(should(link, size, f"have at least {least} {what}"))
        if most is not None and size > most:
            self._add(Fault(link, TOO_MANY, size, f"must have at most {most} item{'' if most == 1 else 's'}"))

    def _alternatives(self, limits: Limits, value: Any, link: Link) -> None:
        if limits.anyOf:
            passed, nearest = self._try(limits.anyOf, value, link, enough=1)
            if not passed:
                self._must(link, "validate at least one schema (anyOf)", nearest)
        if limits.oneOf:
            passed, nearest = self._try(limits.oneOf, value, link, enough=len(limits.oneOf))
            if passed != 1:
                count = f"{passed} valid alternatives" if passed else "none valid"
                what = f"validate one and only one schema (oneOf). Found {count}"
                self._must(link, what, [] if passed else nearest)
        failed = 0
        for node in limits.allOf:
            before = self._found
            self._spend(2)
            self.check(node, value, link)
            failed += self._found > before
        if failed:
            none = ". None validated" if failed == len(limits.allOf) else ""
            self._must(link, f"validate all the schemas (allOf){none}", [])
        if limits.negated is not None and self._try((limits.negated,), value, link, enough=1)[0]:
            self._must(link, "not validate the schema (not)", [])

    def _try(self, nodes: tuple[Node, ...], value: Any, link: Link, enough: int) -> tuple[int, list[Fault]]:
        """Counts the schemas that a value meets, and returns its faults against the nearest other one."""
        passed = 0
        nearest = []
        most = -1
        for node in nodes:
            before = self._found
            self._spend(3)
            self.check(node, value, link)
            if self._found == before:
                passed += 1
            elif (said := self._reach(node, value)) > most:
                nearest = self.faults[before:]
                most = said
            self._forget(before)
            if passed == enough:
                break
        return passed, nearest

    def _reach(self, node: Node | None, value: Any) -> int:
        """The number of values below this one that a schema says something of."""
        if node is None or type(value) not in (dict, list):
            return 0
        self._spend(len(value))
        if type(value) is list:
            return sum(1 + self._reach(node.items, item) for item in value) if node.items else 0
        known = node.properties
        return sum(1 + self._reach(known[key], item) for key, item in value.items() if key in known)

    def _must(self, link: Link, what: str, causes: list[Fault]) -> None:
        for fault in (CombinatorFault(link, INVALID, "", ('"', PATH, '" must ', what)), *causes):
            self._add(fault)


class _Key(str):
    """A map's key in a path. Kubernetes writes it after a dot in most faults, and else in brackets."""

    __slots__ = ()


def _bracketed(link: Link) -> Link:
    if link is None:
        return None
    parent, step = link
    return _bracketed(parent), MapKey(step) if isinstance(step, _Key) else step
