"""Gives an HTTP routing rule its precedence among the rules of its host, and encodes it for the route table.

A request gets the first rule that matches it, in the order of the ranks.
"""

import re
from enum import IntEnum
from typing import Final, NamedTuple
from urllib.parse import unquote

from orchestra.base.varint import varint
from orchestra.features.ingress.model.path_patterns import literal_start
from orchestra.features.ingress.model.route_revisions import guard_rule
from orchestra.pb import routes_v1_pb2 as routes

# The protobuf tag of Host.rules, which is encoded by hand.
_RULES_FIELD: Final = b"\x22"
# Finds what `_normalize_path` would change: percent-encoding, a backslash, or a double slash.
_NEEDS_NORMALIZING: Final = re.compile(r"[%\\]|//")


class Tier(IntEnum):
    """The first criterion of a rule's precedence: a lower tier comes first, whatever its rules match."""

    # The answers to ACME HTTP-01 challenges, and the published dashboard's rule for HTTPS.
    CHALLENGE = 0
    # Ordinary rules.
    ROUTE = 1
    # An Ingress's rules at an alias of its host. They yield to the rules that are written for that name.
    ALIAS = 2
    # Fallbacks, such as an Ingress's default backend.
    DEFAULT = 3
    # The default backend for all host names, from an Ingress that also has rules. It loses to an Ingress that
    # has nothing but a default backend, whose tier is DEFAULT.
    LAST = 4
    # The error for a sign-in path that no other rule of its host serves. See `sign_in_paths.py`.
    UNSERVED_SIGN_IN = 5


class Precedence(NamedTuple):
    """The precedence of a path outside the Gateway API's order, such as an Ingress's pattern."""

    # The rule ranks like a prefix of this length. A longer one comes first.
    length: int
    # Among rules of equal length, the lower tuple comes first. A plain prefix has (0,).
    tie_breakers: tuple[int, ...] = (0,)


class RankedRule(NamedTuple):
    """A rule with its precedence, in the form in which the table stores it."""

    # The lower rank comes first. In a tie the older source does, and within a source the earlier rule.
    rank: tuple[int, ...]
    # An encoded Rule with only the match conditions. Of several rules with an equal `match`, the first wins.
    match: bytes
    # The whole rule, encoded as an element of the field Host.rules.
    encoded: bytes
    # The rule's path, or the literal text with which its regular expression begins.
    start: str
    # If a user's rule has an invalid regular expression, the controller puts a "widened" rule in its place.
    # That rule matches a superset of the paths that the user may have meant, and answers with an HTTP error.
    # Simply dropping the user's rule would send its requests to another backend.
    is_widened: bool


def rank_rule(
    rule: routes.Rule,
    tier: Tier = Tier.ROUTE,
    precedence: Precedence | None = None,
    *,
    widens: str | None = None,
) -> RankedRule:
    """Ranks a rule by `precedence`, or else as the Gateway API does.

    The Gateway API's order is: exact path, longest prefix, method, headers, query parameters. A regular
    expression ranks just before a prefix rule for its literal start: `/api/.*` before `/api`. Of two
    expressions with the same start, the longer comes first.

    widens: if `rule` is widened (see `RankedRule.is_widened`), the user's original expression. Its length is
        used for the rank in place of the length of the expression in `rule`.
    """
    path = rule.path
    if path.type == routes.Match.PATTERN:
        start = literal_start(path.value).rstrip("/")
        tie_breaker = -len(widens or path.value)
    else:
        if _NEEDS_NORMALIZING.search(path.value):
            path = _normalize_path(path)
        start = path.value
        # The prefix /a is more specific than the text /a, which also matches /ab.
        tie_breaker = 1 if path.is_text else 0
    is_exact = precedence is None and path.type == routes.Match.EXACT
    length, tie_breakers = precedence or Precedence(len(start), (tie_breaker,))
    rank = (
        tier,
        not is_exact,
        -length,
        *tie_breakers,
        not rule.method,
        -len(rule.headers),
        -len(rule.query_parameters),
    )
    match = routes.Rule(
        path=path, method=rule.method, headers=rule.headers, query_parameters=rule.query_parameters
    )
    body = guard_rule(rule).SerializeToString()
    encoded = b"".join((_RULES_FIELD, varint(len(body)), body))
    return RankedRule(rank, match.SerializeToString(), encoded, start, widens is not None)


def with_path_pattern(ranked: RankedRule, pattern: str) -> RankedRule:
    """Returns a rule whose path is replaced by a regular expression, with the same rank."""
    path = routes.Match(type=routes.Match.PATTERN, value=pattern)
    match = routes.Rule.FromString(ranked.match)
    match.path.CopyFrom(path)
    host = routes.Host.FromString(ranked.encoded)
    rule = host.rules[0]
    _replace_path(rule, path)
    if rule.HasField("guarded"):
        _replace_path(rule.guarded, path)
    return ranked._replace(match=match.SerializeToString(), encoded=host.SerializeToString())


def _replace_path(rule: routes.Rule, pattern: routes.Match) -> None:
    """Gives a rule a pattern as its path. A rewrite of the matched prefix keeps replacing the old prefix."""
    if rule.path.type != routes.Match.PATTERN:
        changes = [rule.filters.path, rule.redirect.path]
        for backend in rule.backends:
            changes += [backend.filters.path, backend.redirect.path]
        for change in changes:
            if change.HasField("prefix"):
                change.prefix_segments = _normalize_path(rule.path).value.rstrip("/").count("/")
    rule.path.CopyFrom(pattern)


def _normalize_path(path: routes.Match) -> routes.Match:
    """Decodes a path as the proxy does. Otherwise `/%61` would count as longer than `/a`, and outrank it."""
    value = re.sub(r"[/\\]+", "/", unquote(path.value))
    if path.type == routes.Match.PREFIX and not path.is_text:
        value = value.rstrip("/")
    return routes.Match(type=path.type, value=value, is_text=path.is_text)
