"""Finds the literal prefix of a regular expression for URL paths, without compiling the expression.

Rules of Ingresses and HTTPRoutes can match paths by such a pattern. If a pattern is invalid, the requests
that were meant for its rule must not fall through to the next rule, and so to another backend. The rule is
therefore *widened*: it is replaced by a rule that answers with an HTTP error for every path that begins with
the pattern's literal prefix. For example, the invalid `/api/(` gives errors for all paths under `/api/`.
A widened rule *hides* a later rule if it takes all of that rule's requests; see `serving_order`.

The control plane widens the rules whose patterns it finds invalid, and the agent widens those whose patterns
HAProxy rejects.
"""

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

# A longer prefix is truncated, so that HAProxy does not reject the widened rule as too long.
PREFIX_CHARS_MAX: Final = 256

# The syntax at the start of a pattern that matches no text: `(?i)`, `(?:` and `^`.
_OPENING: Final = re.compile(r"(?:\(\?i\)|\(\?:|\^)*")
_LITERAL_START: Final = re.compile(_OPENING.pattern + r"([^\\.\[\](){}*+?|^$]*)")
# A run of literal text without control characters.
_PLAIN: Final = re.compile(r"[^\\.\[\](){}*+?|^$\x00-\x1f\x7f]*")
_METACHARACTER: Final = re.compile(r"[\\.\[\](){}*+?|^$]")
# An escape, a character class, or one of the characters that give a pattern its structure.
_TOKEN: Final = re.compile(r"\\.|\[\^?\]?(?:\\.|[^\]\\])*+\]?|[()|]", re.DOTALL)
# Syntax within which `_TOKEN` would misread parentheses: a quotation, a control character, a POSIX class, a
# verb, a comment, and the flag that allows comments.
_OPAQUE_SYNTAX: Final = re.compile(r"\\[Qc]|\[:|\(\*|\(\?(?:#|[a-zA-Z^-]*x)")


def literal_start(pattern: str) -> str:
    """Returns the text before a pattern's first metacharacter.

    When rules are sorted by precedence, this text counts as the path of the pattern's rule. Unlike with
    `literal_prefix`, a match need not begin with it: for `/ab|/c`, it is "/ab".
    """
    start = _LITERAL_START.match(pattern)
    assert start is not None
    return start[1]


def literal_prefix(pattern: str) -> str:
    """Returns a text with which every match begins, ignoring case. The pattern may be invalid."""
    if "|" in pattern and _OPAQUE_SYNTAX.search(pattern):
        return ""
    opening = _OPENING.match(pattern)
    assert opening is not None
    plain = _PLAIN.match(pattern, opening.end())
    assert plain is not None
    prefix = plain[0]
    if pattern[plain.end() : plain.end() + 1] in ("*", "?", "{"):
        # The quantifier may leave out the last character.
        prefix = prefix[:-1]
    # The number of open groups that began after the prefix.
    depth = 0
    for token in _TOKEN.finditer(pattern, plain.end()):
        if token[0] == "(":
            depth += 1
        elif token[0] == ")" and depth:
            depth -= 1
        elif token[0] == "|" and not depth:
            # Another alternative need not begin with the prefix.
            return ""
        elif token[0] == ")" and pattern[token.end() : token.end() + 1] in ("*", "?", "{"):
            # The group around the prefix is optional.
            return ""
    return prefix[:PREFIX_CHARS_MAX]


def printable_prefix(path: str) -> str:
    """Returns a path up to its first unprintable character.

    This is the prefix for widening an invalid rule whose path is plain text, and not a pattern.
    """
    prefix = path[:PREFIX_CHARS_MAX]
    return next((prefix[:index] for index, each in enumerate(prefix) if not each.isprintable()), prefix)


def pattern_for_prefix(prefix: str) -> str:
    """Returns a case-insensitive pattern that matches all paths that begin with `prefix`."""
    # A decoded path may contain a line feed, which a plain `.` would not match.
    return f"(?i){escape_pattern(prefix)}(?s:.*)"


def escape_pattern(text: str) -> str:
    """Returns a pattern that matches exactly this text."""
    return _METACHARACTER.sub(r"\\\g<0>", text)


class RuleOutline(NamedTuple):
    """The properties of a routing rule that `serving_order` needs."""

    # The object that defines the rule, as KIND/NAMESPACE/NAME.
    source: str
    # The rule's literal path, or the literal text with which its pattern begins.
    start: str
    # Whether the rule replaces an invalid one, and returns an error for all paths that begin with `start`.
    is_widened: bool = False


def serving_order(rules: Sequence[RuleOutline]) -> list[int]:
    """Returns the indexes of one host's rules in the order in which the proxy should try them.

    `rules` must be sorted by precedence.

    A widened rule is placed after the valid rules of other namespaces that it would hide entirely, so that a
    mistake such as `/(` does not take down another namespace's `/`. The rules of its own namespace that it
    hides move along with it. All other rules keep their order.
    """
    namespaces = [each.source.partition("/")[2].partition("/")[0] for each in rules]
    starts = [each.start.rstrip("/").lower() for each in rules]
    # The keys are the starts of the widened rules. Each value has at most two indexes of valid rules that a
    # widened rule with this start would hide:
    #   1. the last such rule;
    #   2. the last such rule that is in another namespace than 1.
    # The widened rule has to come after 1, or after 2 if 1 is in its own namespace.
    hidden: dict[str, list[int]] = {starts[index]: [] for index, each in enumerate(rules) if each.is_widened}
    lengths = set(map(len, hidden))
    for index in reversed(range(len(rules))):
        if rules[index].is_widened:
            continue
        # This valid rule is hidden by each widened rule whose start is a beginning of its own.
        for start in {starts[index][:length] for length in lengths}:
            last = hidden.get(start)
            if last is not None and len(last) < 2 and (not last or namespaces[last[0]] != namespaces[index]):
                last.append(index)

    # The index after which each widened rule is placed.
    places = {}
    for index, rule in enumerate(rules):
        if rule.is_widened:
            foreign = (each for each in hidden[starts[index]] if namespaces[each] != namespaces[index])
            places[index] = max(index, next(foreign, index))
    # By namespace and start: the last place of the widened rules so far.
    moved: dict[tuple[str, str], int] = {}
    for index, rule in enumerate(rules):
        namespace = namespaces[index]
        if rule.is_widened:
            moved[namespace, starts[index]] = max(places[index], moved.get((namespace, starts[index]), 0))
        else:
            # A rule that its own namespace's widened rule hides stays behind it, and so gets none of its
            # requests.
            hiding = (moved.get((namespace, starts[index][:length]), 0) for length in lengths)
            places[index] = max([index, *hiding])
    return sorted(places, key=lambda index: (places[index], places[index] != index, index))
