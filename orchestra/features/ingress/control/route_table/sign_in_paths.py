"""Reserves the paths at which a protected Ingress expects its sign-in service, on its own host.

With `auth-url: https://$host/oauth2/auth`, the rule that serves /oauth2/auth decides who has access. That
rule may not exist yet, or may be deleted for a moment. So the path itself is reserved: the rules of a
namespace that is not trusted, and that comes to the path later, do not match it. As in ingress-nginx, its
requests also never go on to a wildcard host or to the default backend for all hosts.
"""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple
from urllib.parse import quote

from orchestra.features.ingress.control.route_table.areas import WHOLE_HOST, AreaIndex, area_of_request
from orchestra.features.ingress.control.route_table.host_rules import ADMIN_NAMESPACE, HostRule
from orchestra.features.ingress.control.route_table.ranking import RankedRule, Tier, rank_rule
from orchestra.features.ingress.control.route_table.seniority import ArrivalOrder, arrival
from orchestra.features.ingress.control.route_table.sources import Overlap
from orchestra.pb import routes_v1_pb2 as routes

# How many paths one namespace can reserve on one host. This limits the time for merging the host.
_PATHS_PER_NAMESPACE_MAX: Final = 32
_UNSERVED: Final = routes.Answer(status=503, text="No Ingress for this host serves this sign-in path.\n")


class _Reservation(NamedTuple):
    # The protected rule that signs in at the path.
    owner: HostRule
    path: str
    # The reservation's position in the `ArrivalOrder`.
    since: int


class Intrusion(NamedTuple):
    """A rule that would have served another namespace's sign-in path."""

    rule: HostRule
    # The protected rule that signs in at the path.
    owner: HostRule
    # RESERVED_SIGN_IN_PATH is reported for `rule`, and UNTRUSTED_SIGN_IN_SERVICE for `owner`.
    kind: Overlap


class SignInPaths:
    """The reservations of one host, while that host is merged."""

    def __init__(self, order: ArrivalOrder) -> None:
        self._order = order
        # By namespace and path.
        self._reservations: dict[str, dict[str, _Reservation]] = {}

    def reserve(self, rule: HostRule) -> None:
        """Reserves the sign-in paths of a rule, if it has any. Call it when the rule gets its position."""
        if rule.protection is None or not rule.protection.sign_in_paths:
            return
        reserved = self._reservations.setdefault(rule.namespace, {})
        for path in sorted(rule.protection.sign_in_paths.difference(reserved)):
            if len(reserved) < _PATHS_PER_NAMESPACE_MAX:
                since = self._order.keep(arrival("sign-in path", rule.namespace, path))
                reserved[path] = _Reservation(rule, path, since)

    def closing_rules(self) -> dict[str, list[RankedRule]]:
        """Returns, by source, the rules that refuse the unmatched requests for reserved paths."""
        rules: dict[str, list[RankedRule]] = {}
        for by_path in self._reservations.values():
            for owner, path, _ in by_path.values():
                match = routes.Match(type=routes.Match.EXACT, value=quote(path))
                rule = routes.Rule(source=owner.source, path=match, answer=_UNSERVED)
                rules.setdefault(owner.source, []).append(rank_rule(rule, Tier.UNSERVED_SIGN_IN))
        return rules

    def enforce(self, rules: Sequence[HostRule]) -> Iterator[Intrusion]:
        """Excludes the reserved paths from the rules that may not serve them. The ranks must be final."""
        if not self._reservations:
            return
        index = AreaIndex[HostRule]()
        # By namespace: the namespaces that its protected rules trust.
        trusted: dict[str, set[str]] = {}
        for rule in rules:
            index.add(rule.area, rule)
            if rule.protection is not None:
                trusted.setdefault(rule.namespace, set()).update(rule.protection.trusted_namespaces)
        reservations = [each for by_path in self._reservations.values() for each in by_path.values()]
        first_by_path: dict[str, _Reservation] = {}
        for reservation in sorted(reservations, key=lambda each: each.since):
            first_by_path.setdefault(reservation.path, reservation)
        for reservation in first_by_path.values():
            yield from _enforce(reservation, index.covering(area_of_request(reservation.path)), trusted)


def _enforce(
    reservation: _Reservation, candidates: list[HostRule], trusted: dict[str, set[str]]
) -> Iterator[Intrusion]:
    """Enforces one reservation. `candidates` are the rules that may match its path."""
    owner = reservation.owner
    earlier = {rule.namespace for rule in candidates if rule.since < reservation.since} | {owner.namespace}
    allowed = earlier.union([ADMIN_NAMESPACE], *(trusted.get(namespace, ()) for namespace in earlier))
    if "*" in allowed:
        return
    welcome = [rule for rule in candidates if rule.namespace in allowed]
    # No request for the path gets past a rule of this rank.
    final_rank = min(
        (rule.last_rank for rule in welcome if rule.always_matches(reservation.path)), default=None
    )
    if any(rule.ranked.is_widened for rule in welcome):
        # The merge moves such a rule, with the rules that it hides, behind the rules of other namespaces.
        final_rank = None
    is_unserved = all(rule.protection is not None for rule in welcome)
    for rule in candidates:
        if rule.namespace in allowed:
            continue
        if final_rank is None or rule.first_rank <= final_rank:
            rule.excluded_areas.append(area_of_request(reservation.path))
            yield Intrusion(rule, owner, Overlap.RESERVED_SIGN_IN_PATH)
        if is_unserved and rule.protection is None and rule.area != WHOLE_HOST:
            # This may well be the real sign-in service, so the owner is told how to trust it.
            is_unserved = False
            yield Intrusion(rule, owner, Overlap.UNTRUSTED_SIGN_IN_SERVICE)
