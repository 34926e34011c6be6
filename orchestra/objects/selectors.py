"""Label selectors, from text (`app=web,tier in (a,b)`) and from objects; re-exports field selectors."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import field
from functools import lru_cache
from typing import Final

from orchestra.base.errors import BadRequest
from orchestra.base.lazy_patterns import lazy_pattern
from orchestra.base.records import dataclass
from orchestra.objects.field_selectors import FieldSelector, parse_field_selector
from orchestra.objects.names import label_value, qualified_name
from orchestra.pb import meta

__all__ = [
    "EVERYTHING",
    "NOTHING",
    "FieldSelector",
    "Requirement",
    "Selector",
    "check_label_key",
    "check_label_value",
    "parse_field_selector",
    "parse_label_selector",
    "requirement",
    "selector_from",
    "selector_from_map",
]

SELECTOR_LENGTH_MAX: Final = 32_768
# As many as the selectors of one object may have. Parsing more would pause a master's event loop.
REQUIREMENTS_MAX: Final = 2000
# A longer selector is not cached, because its requirements can take a megabyte.
_CACHED_LENGTH_MAX: Final = 1024
# A selector with more requirements and values than this is indexed by label key.
_UNINDEXED_SIZE_MAX: Final = 32

IN: Final = "In"
NOT_IN: Final = "NotIn"
EXISTS: Final = "Exists"
DOES_NOT_EXIST: Final = "DoesNotExist"
GREATER: Final = "Gt"
LESS: Final = "Lt"

_INTEGER = lazy_pattern(r"[+-]?\d{1,19}", re.ASCII)


@dataclass(frozen=True, slots=True)
class Requirement:
    """One condition on one label. Made by requirement(), which sorts the values."""

    key: str
    operator: str
    values: tuple[str, ...] = ()

    def matches(self, labels: Mapping[str, str]) -> bool:
        """Whether the labels match. A missing label matches only NotIn and DoesNotExist."""
        operator = self.operator
        if operator == EXISTS:
            return self.key in labels
        if operator == DOES_NOT_EXIST:
            return self.key not in labels
        value = labels.get(self.key)
        if operator == IN:
            return value is not None and value in self.values
        if operator == NOT_IN:
            return value is None or value not in self.values
        if value is None or not _INTEGER.fullmatch(value):
            return False
        bound = int(self.values[0])
        return int(value) > bound if operator == GREATER else int(value) < bound

    def __str__(self) -> str:
        match self.operator:
            case "Exists":
                return self.key
            case "DoesNotExist":
                return f"!{self.key}"
            case "Gt":
                return f"{self.key}>{self.values[0]}"
            case "Lt":
                return f"{self.key}<{self.values[0]}"
        positive = self.operator == IN
        if len(self.values) == 1:
            return f"{self.key}{'=' if positive else '!='}{self.values[0]}"
        return f"{self.key} {'in' if positive else 'notin'} ({','.join(self.values)})"


class _Index:
    """The requirements of a long selector by label key. A match costs no more than reading the labels."""

    def __init__(self, requirements: Iterable[Requirement]) -> None:
        self._required: set[str] = set()
        self._forbidden: set[str] = set()
        self._allowed_values: dict[str, set[str]] = {}
        self._excluded_values: dict[str, set[str]] = {}
        # The strictest Gt and the strictest Lt, by key and operator.
        self._bounds: dict[tuple[str, str], Requirement] = {}
        for one in requirements:
            self._add(one)
        self._keys = self._required.union(self._forbidden, self._excluded_values)

    def _add(self, one: Requirement) -> None:
        if one.operator == DOES_NOT_EXIST:
            self._forbidden.add(one.key)
        elif one.operator == NOT_IN:
            self._excluded_values.setdefault(one.key, set()).update(one.values)
        else:
            self._required.add(one.key)
        if one.operator == IN:
            self._allowed_values.setdefault(one.key, set(one.values)).intersection_update(one.values)
        elif one.operator in (GREATER, LESS):
            known = self._bounds.get((one.key, one.operator), one)
            strictest = max if one.operator == GREATER else min
            self._bounds[one.key, one.operator] = strictest(known, one, key=lambda each: int(each.values[0]))

    def matches(self, labels: Mapping[str, str]) -> bool:
        if not all(key in labels for key in self._required):
            return False
        fewer_keys = self._keys if len(self._keys) < len(labels) else labels
        for key in fewer_keys:
            if key in self._keys and key in labels and not self._allows(key, labels[key]):
                return False
        return all(one.matches(labels) for one in self._bounds.values())

    def _allows(self, key: str, value: str) -> bool:
        if key in self._forbidden or value in self._excluded_values.get(key, ()):
            return False
        return key not in self._allowed_values or value in self._allowed_values[key]


@dataclass(frozen=True, slots=True)
class Selector:
    """Labels match if they match every requirement.

    str() is the canonical text. nothing: matches no labels.
    """

    requirements: tuple[Requirement, ...] = ()
    nothing: bool = False
    _index: _Index | None = field(default=None, init=False, compare=False, repr=False)

    def __post_init__(self) -> None:
        if sum(1 + len(one.values) for one in self.requirements) > _UNINDEXED_SIZE_MAX:
            object.__setattr__(self, "_index", _Index(self.requirements))

    def matches(self, labels: Mapping[str, str]) -> bool:
        """Whether the labels match."""
        if self.nothing:
            return False
        if self._index is not None:
            return self._index.matches(labels)
        return all(one.matches(labels) for one in self.requirements)

    @property
    def everything(self) -> bool:
        """Whether it matches all labels."""
        return not self.requirements and not self.nothing

    def exact(self) -> dict[str, str]:
        """The labels for which it requires one exact value."""
        return {
            one.key: one.values[0] for one in self.requirements if one.operator == IN and len(one.values) == 1
        }

    def __str__(self) -> str:
        return ",".join(map(str, self.requirements))


EVERYTHING: Final = Selector()
NOTHING: Final = Selector(nothing=True)


def check_label_key(key: str) -> str | None:
    """What is wrong with a label's key, or None."""
    return qualified_name(key)


def check_label_value(value: str) -> str | None:
    """What is wrong with a label's value, or None."""
    return label_value(value)


def requirement(key: str, operator: str, values: Iterable[str] = ()) -> Requirement:
    """Checks and makes a Requirement.

    operator: In, NotIn, Exists, DoesNotExist, Gt or Lt. Raises: BadRequest.
    """
    distinct = tuple(sorted(set(values)))
    problem = qualified_name(key)
    if problem:
        raise BadRequest(f'label key "{key[:64]}": {problem}')
    if operator in (IN, NOT_IN):
        if not distinct:
            raise BadRequest(f'label "{key}": operator {operator} needs at least one value')
    elif operator in (EXISTS, DOES_NOT_EXIST):
        if distinct:
            raise BadRequest(f'label "{key}": operator {operator} takes no values')
    elif operator in (GREATER, LESS):
        if len(distinct) != 1 or not _INTEGER.fullmatch(distinct[0]):
            raise BadRequest(f'label "{key}": operator {operator} needs exactly one value, a whole number')
    else:
        raise BadRequest(
            f'label "{key}": unknown operator "{operator[:64]}": '
            "write In, NotIn, Exists, DoesNotExist, Gt or Lt"
        )
    for value in distinct:
        problem = label_value(value)
        if problem:
            raise BadRequest(f'label "{key}": value "{value[:64]}": {problem}')
    return Requirement(key, operator, distinct)


def _selector(requirements: Iterable[Requirement]) -> Selector:
    return Selector(tuple(sorted(set(requirements), key=lambda one: (one.key, one.operator, one.values))))


def selector_from_map(labels: Mapping[str, str]) -> Selector:
    """Requires exactly these labels; an empty map matches everything."""
    return _selector(Requirement(key, IN, (value,)) for key, value in labels.items())


def selector_from(selector: meta.LabelSelector | None) -> Selector:
    """The Selector of a LabelSelector; None matches nothing, an empty one everything. Raises: BadRequest."""
    if selector is None:
        return NOTHING
    exact = [requirement(key, IN, (value,)) for key, value in selector.matchLabels.items()]
    others = [requirement(one.key, one.operator, one.values) for one in selector.matchExpressions]
    for one in others:
        if one.operator in (GREATER, LESS):
            raise BadRequest(
                f'label "{one.key}": label selectors do not have the operator "{one.operator}": '
                "write In, NotIn, Exists or DoesNotExist"
            )
    return _selector([*exact, *others])


def parse_label_selector(text: str) -> Selector:
    """Parses `a=b,a==b,a!=b,a in (x,y),a notin (x),a,!a,a>1,a<5`; "" matches everything.

    Raises: BadRequest with the position of the mistake. Bound: SELECTOR_LENGTH_MAX, REQUIREMENTS_MAX.
    """
    if len(text) > SELECTOR_LENGTH_MAX:
        raise BadRequest(f"the label selector is longer than {SELECTOR_LENGTH_MAX} characters")
    return _parse_cached(text) if len(text) <= _CACHED_LENGTH_MAX else _parse(text)


def _parse(text: str) -> Selector:
    return _selector(_Parser(text).requirements())


_parse_cached = lru_cache(maxsize=512)(_parse)

_TOKEN = lazy_pattern(r"\s*(==|!=|[=<>!(),]|[^\s=<>!(),]+)")


class _Parser:
    """Recursive descent over the tokens of a selector."""

    def __init__(self, text: str) -> None:
        self.text = text
        self.tokens: list[tuple[str, int]] = [
            (found[1], found.start(1)) for found in _TOKEN.finditer(text.rstrip())
        ]
        self.at = 0

    def peek(self) -> str:
        return self.tokens[self.at][0] if self.at < len(self.tokens) else ""

    def take(self) -> str:
        token = self.peek()
        self.at += 1
        return token

    def fail(self, expected: str) -> BadRequest:
        if self.at < len(self.tokens):
            token, column = self.tokens[self.at]
            found = f'found "{token[:64]}" at character {column + 1}'
        else:
            found = "it ends there"
        return BadRequest(f'label selector "{self.text[:200]}": expected {expected}, but {found}')

    def requirements(self) -> list[Requirement]:
        found: list[Requirement] = []
        while self.tokens:
            if len(found) == REQUIREMENTS_MAX:
                raise BadRequest(f"the label selector has more than {REQUIREMENTS_MAX} requirements")
            found.append(self.one())
            if self.at == len(self.tokens):
                break
            if self.peek() != ",":
                raise self.fail('"," between two conditions')
            self.at += 1
        return found

    def one(self) -> Requirement:
        negated = self.peek() == "!"
        self.at += negated
        key = self.word("a label's key")
        if negated:
            return self.checked(key, DOES_NOT_EXIST, ())
        operator = self.peek()
        if operator in ("", ","):
            return self.checked(key, EXISTS, ())
        if operator in ("in", "notin"):
            self.at += 1
            return self.checked(key, IN if operator == "in" else NOT_IN, self.values())
        if operator in ("=", "==", "!=", "<", ">"):
            self.at += 1
            name = {"<": LESS, ">": GREATER, "!=": NOT_IN}.get(operator, IN)
            return self.checked(key, name, (self.maybe_word(),))
        raise self.fail("one of =, ==, !=, in, notin, <, >")

    def checked(self, key: str, operator: str, values: Iterable[str]) -> Requirement:
        try:
            return requirement(key, operator, values)
        except BadRequest as problem:
            raise BadRequest(f'label selector "{self.text[:200]}": {problem}') from None

    def word(self, expected: str) -> str:
        if self.peek() in ("", "=", "==", "!=", "<", ">", "!", "(", ")", ","):
            raise self.fail(expected)
        return self.take()

    def maybe_word(self) -> str:
        return "" if self.peek() in ("", ",", ")") else self.word("a value")

    def values(self) -> list[str]:
        if self.peek() != "(":
            raise self.fail('"("')
        self.at += 1
        found = [self.maybe_word()]
        while self.peek() == ",":
            self.at += 1
            found.append(self.maybe_word())
        if self.peek() != ")":
            raise self.fail('"," or ")"')
        self.at += 1
        return found
