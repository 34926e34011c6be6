"""A routing rule while `tenancy.py` decides whether it yields to the rules of other namespaces.

That module defines the terms "guard" and "yield".
"""

from dataclasses import dataclass, field
from typing import Final

from orchestra.features.ingress.control.route_table.areas import area_of, pattern_outside
from orchestra.features.ingress.control.route_table.ranking import RankedRule, with_path_pattern
from orchestra.features.ingress.control.route_table.seniority import arrival
from orchestra.features.ingress.control.route_table.sources import HostPart, Protection, namespace_of
from orchestra.features.ingress.model.path_patterns import escape_pattern, literal_prefix, pattern_for_prefix
from orchestra.pb import routes_v1_pb2 as routes

# Only administrators write to this namespace, so its rules never yield.
ADMIN_NAMESPACE: Final = "kube-system"
# The proxy rejects a longer regular expression.
_PATTERN_BYTES_MAX: Final = 4096


@dataclass(slots=True, eq=False)
class HostRule:
    """A rule of one host."""

    source: str
    namespace: str
    ranked: RankedRule
    # Its precedence before it yields. The lower rank comes first.
    rank: tuple[int, ...]
    # `ranked.match`, decoded.
    conditions: routes.Rule
    path: routes.Match
    area: str
    protection: Protection | None
    # The digest for the fact that its namespace has this rule.
    arrival: bytes
    # The areas of the sign-in paths that it may serve.
    sign_in_areas: list[str] = field(default_factory=list)
    # Since when it has been there, and since when it has been a guard, as positions in the `ArrivalOrder`.
    since: int = 0
    guards_since: int = 0
    # The rules to which it yields.
    yields_to: list["HostRule"] = field(default_factory=list)
    # If it yields, but keeps its rank outside the areas of those rules: the regular expression for that.
    narrowed_pattern: str = ""
    # The areas of the sign-in paths that it must not match at any rank. See `sign_in_paths.py`.
    excluded_areas: list[str] = field(default_factory=list)

    @property
    def first_rank(self) -> tuple[int, ...]:
        """The lowest rank at which it is served."""
        return self.rank if self.narrowed_pattern else self.last_rank

    @property
    def last_rank(self) -> tuple[int, ...]:
        """The highest rank at which it is served.

        Ranked just after the rules to which it yields, it still gets the requests that these do not match.
        """
        return (*last_of(self.yields_to).rank, *self.rank) if self.yields_to else self.rank

    @property
    def is_guard(self) -> bool:
        """Whether later rules of other namespaces yield to it."""
        return self.protection is not None or bool(self.sign_in_areas)

    @property
    def guard_arrival(self) -> bytes:
        """The digest for the fact that it is a guard. Reversing `arrival` saves computing a second hash."""
        return self.arrival[::-1]

    @property
    def yielding_arrival(self) -> bytes:
        """The digest for the fact that it yields. It is `arrival`, rotated by one byte."""
        return self.arrival[1:] + self.arrival[:1]

    def always_matches(self, path: str) -> bool:
        """Whether it certainly matches every request for a path."""
        conditions = self.conditions
        if conditions.method or conditions.headers or conditions.query_parameters:
            return False
        value = self.path.value
        if self.path.type == routes.Match.PATTERN:
            prefix = literal_prefix(value)
            return value == pattern_for_prefix(prefix) and path.startswith(prefix)
        if self.path.type == routes.Match.EXACT:
            return path == value
        return f"{path}/".startswith(f"{value}/") or (self.path.is_text and path.startswith(value))

    def yield_to(self, guards: list["HostRule"], *, can_narrow: bool) -> None:
        """Leaves these rules their requests. With `can_narrow`, a pattern keeps its rank elsewhere."""
        self.yields_to += guards
        self.narrowed_pattern = ""
        areas = {guard.area for guard in self.yields_to}
        if can_narrow and self.path.type == routes.Match.PATTERN and not self.area.startswith(tuple(areas)):
            pattern = pattern_outside(self.path.value, areas)
            if len(pattern.encode()) <= _PATTERN_BYTES_MAX:
                self.narrowed_pattern = pattern

    def served_rules(self) -> list[RankedRule]:
        """Returns the rules that the proxy gets for it."""
        served = [self.ranked._replace(rank=self.last_rank) if self.yields_to else self.ranked]
        if self.excluded_areas:
            if self.path.type == routes.Match.EXACT:
                return []
            served = [
                with_path_pattern(served[0], pattern_outside(_as_pattern(self.path), self.excluded_areas))
            ]
        if self.narrowed_pattern:
            pattern = self.narrowed_pattern
            if self.excluded_areas:
                pattern = pattern_outside(pattern, self.excluded_areas)
            served.insert(0, with_path_pattern(self.ranked, pattern))
        return served


def _as_pattern(path: routes.Match) -> str:
    """Returns a regular expression for a path that is a prefix, or a regular expression already."""
    if path.type == routes.Match.PATTERN:
        return path.value
    return escape_pattern(path.value) + ("(?s:.*)" if path.is_text else "(?s:/.*)?")


def host_rules_of(source: str, part: HostPart) -> list[HostRule]:
    """Returns the rules that a source contributes to a host."""
    namespace = namespace_of(source)
    rules = []
    for ranked in part.rules:
        conditions = routes.Rule.FromString(ranked.match)
        path = conditions.path
        rank = ranked.rank
        # The first item of a rank is a `Tier`, whose `repr` is slow.
        digest = arrival("rule", namespace, ranked.match, int(rank[0]), rank[1:])
        rules.append(
            HostRule(
                source, namespace, ranked, rank, conditions, path, area_of(path), part.protection, digest
            )
        )
    return rules


def last_of(rules: list[HostRule]) -> HostRule:
    """Returns the rule with the lowest precedence."""
    return max(rules, key=lambda rule: rule.rank)
