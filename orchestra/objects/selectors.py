"""Parses and evaluates label selectors.

A `Selector` is made from text (`app=web,tier in (a,b)`), from a LabelSelector message, or from a map of
labels. For convenience, the module also re-exports the field selectors of `field_selectors`.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Final

from orchestra.base.errors import BadRequest
from orchestra.objects.names import label_value, qualified_name
from orchestra.pb import meta

SELECTOR_LENGTH_MAX: Final = 32_768
# Parsing a selector with more requirements would block the API server's event loop for too long.
REQUIREMENTS_MAX: Final = 2000
# Longer texts are not cached, to limit memory: a very long selector can take a megabyte once parsed.
_CACHED_LENGTH_MAX: Final = 1024
# A selector gets an `_Index` if its number of requirements plus its number of values exceeds this.
_UNINDEXED_SIZE_MAX: Final = 32

IN: Final = "In"
NOT_IN: Final = "NotIn"
EXISTS: Final = "Exists"
DOES_NOT_EXIST: Final = "DoesNotExist"
GREATER: Final = "Gt"
LESS: Final = "Lt"

_INTEGER = re.compile(r"[+-]?\d{1,19}", re.ASCII)


@dataclass(frozen=True, slots=True)
class Requirement:
    """One condition on one label. Create it with requirement(), which validates it and sorts the values."""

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
    """The requirements of a long selector, grouped by label key so that matching is faster."""

    def __init__(self, requirements: Iterable[Requirement]) -> None:
        self._required: set[str] = set()
        self._forbidden: set[str] = set()
        self._allowed_values: dict[str, set[str]] = {}
        self._excluded_values: dict[str, set[str]] = {}
        # For each key, the Gt with the highest number and the Lt with the lowest, by (key, operator).
        self._bounds: dict[tuple[str, str], Requirement] = {}
        for term in requirements:
            self._add(term)
        # All keys that a requirement names.
        self._keys = self._required.union(self._forbidden, self._excluded_values)

    def _add(self, term: Requirement) -> None:
        if term.operator == DOES_NOT_EXIST:
            self._forbidden.add(term.key)
        elif term.operator == NOT_IN:
            self._excluded_values.setdefault(term.key, set()).update(term.values)
        else:
            self._required.add(term.key)
        if term.operator == IN:
            self._allowed_values.setdefault(term.key, set(term.values)).intersection_update(term.values)
        elif term.operator in (GREATER, LESS):
            previous = self._bounds.get((term.key, term.operator), term)
            strictest = max if term.operator == GREATER else min
            self._bounds[term.key, term.operator] = strictest(
                previous, term, key=lambda each: int(each.values[0])
            )

    def matches(self, labels: Mapping[str, str]) -> bool:
        if not all(key in labels for key in self._required):
            return False
        fewer_keys = self._keys if len(self._keys) < len(labels) else labels
        for key in fewer_keys:
            if key in self._keys and key in labels and not self._allows(key, labels[key]):
                return False
        return all(term.matches(labels) for term in self._bounds.values())

    def _allows(self, key: str, value: str) -> bool:
        if key in self._forbidden or value in self._excluded_values.get(key, ()):
            return False
        return key not in self._allowed_values or value in self._allowed_values[key]


@dataclass(frozen=True, slots=True)
class Selector:
    """A label selector. Labels match if they meet every requirement. str() is the canonical text."""

    requirements: tuple[Requirement, ...] = ()
    # If True, `matches` is always False. Such a selector stands for a LabelSelector field that is unset. Its
    # str() is "", the same as that of EVERYTHING.
    nothing: bool = False
    _index: _Index | None = field(default=None, init=False, compare=False, repr=False)

    def __post_init__(self) -> None:
        if sum(1 + len(term.values) for term in self.requirements) > _UNINDEXED_SIZE_MAX:
            object.__setattr__(self, "_index", _Index(self.requirements))

    def matches(self, labels: Mapping[str, str]) -> bool:
        if self.nothing:
            return False
        if self._index is not None:
            return self._index.matches(labels)
        return all(term.matches(labels) for term in self.requirements)

    @property
    def everything(self) -> bool:
        """Whether the selector matches every set of labels."""
        return not self.requirements and not self.nothing

    def exact(self) -> dict[str, str]:
        """Returns the labels for which the selector requires one exact value."""
        return {
            term.key: term.values[0]
            for term in self.requirements
            if term.operator == IN and len(term.values) == 1
        }

    def __str__(self) -> str:
        return ",".join(map(str, self.requirements))


EVERYTHING: Final = Selector()
NOTHING: Final = Selector(nothing=True)


def requirement(key: str, operator: str, values: Iterable[str] = ()) -> Requirement:
    """Validates the arguments, and returns them as a Requirement.

    `operator` is In, NotIn, Exists, DoesNotExist, Gt or Lt. Raises: BadRequest.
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
    return Selector(tuple(sorted(set(requirements), key=lambda term: (term.key, term.operator, term.values))))


def selector_from_map(labels: Mapping[str, str]) -> Selector:
    """Returns the selector that requires all these labels. An empty map matches everything."""
    return _selector(Requirement(key, IN, (value,)) for key, value in labels.items())


def selector_from(selector: meta.LabelSelector | None) -> Selector:
    """Converts a LabelSelector. None matches nothing, an empty message everything. Raises: BadRequest."""
    if selector is None:
        return NOTHING
    exact = [requirement(key, IN, (value,)) for key, value in selector.matchLabels.items()]
    others = [requirement(term.key, term.operator, term.values) for term in selector.matchExpressions]
    for term in others:
        if term.operator in (GREATER, LESS):
            raise BadRequest(
                f'label "{term.key}": label selectors do not have the operator "{term.operator}": '
                "write In, NotIn, Exists or DoesNotExist"
            )
    return _selector([*exact, *others])


def parse_label_selector(text: str) -> Selector:
    """Parses `a=b,a==b,a!=b,a in (x,y),a notin (x),a,!a,a>1,a<5`; "" matches everything.

    Raises: BadRequest if the text is invalid, or exceeds SELECTOR_LENGTH_MAX or REQUIREMENTS_MAX.
    """
    if len(text) > SELECTOR_LENGTH_MAX:
        raise BadRequest(f"the label selector is longer than {SELECTOR_LENGTH_MAX} characters")
    return _parse_cached(text) if len(text) <= _CACHED_LENGTH_MAX else _parse(text)


def _parse(text: str) -> Selector:
    return _selector(_Parser(text).requirements())


_parse_cached = lru_cache(maxsize=512)(_parse)

_TOKEN = re.compile(r"\s*(==|!=|[=<>!(),]|[^\s=<>!(),]+)")


class _Parser:
    """A recursive descent parser for the text of a label selector."""

    def __init__(self, text: str) -> None:
        self.text = text
        # Each token, with its offset in the text.
        self.tokens: list[tuple[str, int]] = [
            (found[1], found.start(1)) for found in _TOKEN.finditer(text.rstrip())
        ]
        # The index of the next token.
        self.position = 0

    def peek(self) -> str:
        return self.tokens[self.position][0] if self.position < len(self.tokens) else ""

    def take(self) -> str:
        token = self.peek()
        self.position += 1
        return token

    def syntax_error(self, expected: str) -> BadRequest:
        """Returns the error for an unexpected next token."""
        if self.position < len(self.tokens):
            token, column = self.tokens[self.position]
            found = f'found "{token[:64]}" at character {column + 1}'
        else:
            found = "it ends there"
        return BadRequest(f'label selector "{self.text[:200]}": expected {expected}, but {found}')

    def requirements(self) -> list[Requirement]:
        found: list[Requirement] = []
        while self.tokens:
            if len(found) == REQUIREMENTS_MAX:
                raise BadRequest(f"the label selector has more than {REQUIREMENTS_MAX} requirements")
            found.append(self.parse_requirement())
            if self.position == len(self.tokens):
                break
            if self.peek() != ",":
                raise self.syntax_error('"," between two conditions')
            self.position += 1
        return found

    def parse_requirement(self) -> Requirement:
        negated = self.peek() == "!"
        if negated:
            self.position += 1
        key = self.word("a label's key")
        if negated:
            return self.validated_requirement(key, DOES_NOT_EXIST, ())
        operator = self.peek()
        if operator in ("", ","):
            return self.validated_requirement(key, EXISTS, ())
        if operator in ("in", "notin"):
            self.position += 1
            return self.validated_requirement(key, IN if operator == "in" else NOT_IN, self.values())
        if operator in ("=", "==", "!=", "<", ">"):
            self.position += 1
            name = {"<": LESS, ">": GREATER, "!=": NOT_IN}.get(operator, IN)
            return self.validated_requirement(key, name, (self.optional_value(),))
        raise self.syntax_error("one of =, ==, !=, in, notin, <, >")

    def validated_requirement(self, key: str, operator: str, values: Iterable[str]) -> Requirement:
        try:
            return requirement(key, operator, values)
        except BadRequest as problem:
            raise BadRequest(f'label selector "{self.text[:200]}": {problem}') from None

    def word(self, expected: str) -> str:
        if self.peek() in ("", "=", "==", "!=", "<", ">", "!", "(", ")", ","):
            raise self.syntax_error(expected)
        return self.take()

    def optional_value(self) -> str:
        return "" if self.peek() in ("", ",", ")") else self.word("a value")

    def values(self) -> list[str]:
        if self.peek() != "(":
            raise self.syntax_error('"("')
        self.position += 1
        found = [self.optional_value()]
        while self.peek() == ",":
            self.position += 1
            found.append(self.optional_value())
        if self.peek() != ")":
            raise self.syntax_error('"," or ")"')
        self.position += 1
        return found
