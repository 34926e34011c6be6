"""Keeps the rules of one namespace from weakening the protected rules of another, on one host.

The principle is first come, first served. A rule that restricts access is a "guard", and so is a rule that
serves the sign-in service of such a rule. A rule that another namespace adds later "yields" to the guard: it
gets none of the guard's requests, whatever its precedence. A rule that was there before the guard stays as it
is, so adding protection takes nothing from others. docs/how-to/ingress.md#protected-paths has the
exceptions. A rule that keeps its rank, if only for some requests, is "admitted".
"""

from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

from orchestra.features.ingress.control.route_table.areas import (
    WHOLE_HOST,
    AreaIndex,
    area_of_request,
    overlap,
)
from orchestra.features.ingress.control.route_table.host_rules import (
    ADMIN_NAMESPACE,
    HostRule,
    host_rules_of,
    last_of,
)
from orchestra.features.ingress.control.route_table.seniority import ArrivalOrder, arrival
from orchestra.features.ingress.control.route_table.sign_in_paths import SignInPaths
from orchestra.features.ingress.control.route_table.sources import (
    HostKey,
    HostPart,
    Overlap,
    Protection,
    RouteConflict,
    namespace_of,
)
from orchestra.features.ingress.model.https import ACME_CHALLENGE_PATH
from orchestra.pb import routes_v1_pb2 as routes

# Limits the time for one host. Beyond this many pairs of overlapping rules, the remaining rules yield to all
# guards of other namespaces.
_COMPARISONS_MAX: Final = 50_000

# Each source with its contribution to a host.
Parts = list[tuple[str, HostPart]]


class Arbitration(NamedTuple):
    """The result for one host."""

    # In the order in which the sources have come to the host, and with the rules that yield changed.
    parts: Parts
    # By the source to which they are reported.
    conflicts: dict[str, list[RouteConflict]]
    # The host's new list for `Seniority`.
    arrivals: list[bytes]


def needs_arbitration(parts: Parts, sign_in_paths: Collection[str]) -> bool:
    """Whether a host is protected, has a sign-in service, or has an Ingress beside another namespace."""
    if sign_in_paths or any(part.protection is not None for _, part in parts):
        return True
    has_ingress = len(parts) > 1 and any(source.startswith("Ingress/") for source, _ in parts)
    return has_ingress and len({namespace_of(source) for source, _ in parts}) > 1


def arbitrate(
    key: HostKey, parts: Parts, before: Parts, sign_in_paths: Collection[str], arrivals: Sequence[bytes]
) -> Arbitration:
    """Decides which rules of a host yield.

    parts: the oldest source first.
    before: the same, as of the host's previous merge.
    sign_in_paths: the paths of this host that the protected rules of other hosts use for signing in.
    arrivals: the host's list from `Seniority`, which may be empty.
    """
    order = ArrivalOrder(arrivals or _arrivals_of(before))
    return _Arbiter(key, parts, sign_in_paths, order).run()


def _arrivals_of(parts: Parts) -> list[bytes]:
    """Returns a list for a host that has had none, because it had one namespace and no guards."""
    arrivals = []
    for source, part in parts:
        arrivals += [*_source_arrivals(source, part), arrival("namespace", namespace_of(source))]
        if part.certificate:
            arrivals.append(arrival("certificate", namespace_of(source)))
        arrivals += (rule.arrival for rule in host_rules_of(source, part))
    return list(dict.fromkeys(arrivals))


def _source_arrivals(source: str, part: HostPart) -> list[bytes]:
    """Returns the arrivals of which the last decides a source's place among those of its host.

    `host_tls.py` lets no source impose passthrough, client certificates or ciphers on an earlier source of
    another namespace. So a source counts as having come when it first asked for one of these.
    """
    arrivals = [arrival("source", source)]
    if part.stream is not None and part.stream.source:
        arrivals.append(arrival("stream", source))
    if part.tls is not None and part.tls.HasField("client_certificates"):
        arrivals.append(arrival("client certificates", source, part.tls.client_certificates.mode))
    if part.tls is not None and part.tls.ciphers:
        arrivals.append(arrival("ciphers", source))
    return arrivals


def _trusts(protection: Protection, namespace: str) -> bool:
    return not protection.trusted_namespaces.isdisjoint(("*", namespace))


class _Arbiter:
    """Decides for one merge of one host."""

    def __init__(
        self, key: HostKey, parts: Parts, sign_in_paths: Collection[str], order: ArrivalOrder
    ) -> None:
        self._key = key
        self._order = order
        self._parts = sorted(parts, key=lambda each: max(map(order.keep, _source_arrivals(*each))))
        # Since when each namespace has been at the host.
        self._namespace_positions = {
            namespace: order.keep(arrival("namespace", namespace))
            for namespace in (namespace_of(source) for source, _ in self._parts)
        }
        # The namespace and the protection of each source that signs in at this host.
        self._signing_in = {
            (namespace_of(source), part.protection)
            for source, part in parts
            if part.protection is not None and part.protection.sign_in_paths
        }
        # The areas of their sign-in paths, and of the sign-in paths that other hosts' sources use.
        self._local_sign_in_areas = {
            area_of_request(path) for _, it in self._signing_in for path in it.sign_in_paths
        }
        self._remote_sign_in_areas = set(map(area_of_request, sign_in_paths))
        self._sign_in_paths = SignInPaths(order)
        # By namespace: the admitted rules, the guards among them, and the last of these guards by rank.
        self._admitted: dict[str, list[HostRule]] = {name: [] for name in self._namespace_positions}
        self._guards: dict[str, AreaIndex[HostRule]] = {}
        self._last_guards: dict[str, HostRule] = {}
        # The first admitted rule with each match and rank.
        self._first_rules: dict[tuple[bytes, tuple[int, ...]], HostRule] = {}
        self._comparisons = 0
        self._conflicts: dict[str, list[RouteConflict]] = {}

    def run(self) -> Arbitration:
        rules = {source: host_rules_of(source, part) for source, part in self._parts}
        queue = self._by_seniority([rule for of_source in rules.values() for rule in of_source])
        for rule in queue:
            self._yield_where_needed(rule)
            if not rule.yields_to or rule.narrowed_pattern:
                self._admit(rule)
            else:
                self._order.keep(rule.yielding_arrival)
        self._keep_own_rules_behind(
            [rule for rule in queue if rule.protection is not None and rule.yields_to]
        )
        if len(self._admitted) > 1:
            self._report_earlier_rules()
            for rule, owner, kind in self._sign_in_paths.enforce(queue):
                if kind is Overlap.RESERVED_SIGN_IN_PATH:
                    self._add_conflict(rule.source, owner.source, rule, kind)
                else:
                    self._add_conflict(owner.source, rule.source, rule, kind)
        closing = self._sign_in_paths.closing_rules()
        parts = []
        for source, part in self._parts:
            served = [each for rule in rules[source] for each in rule.served_rules()]
            parts.append((source, part._replace(rules=[*served, *closing.get(source, ())])))
        parts = self._without_later_certificates(parts)
        return Arbitration(parts, self._conflicts, self._order.kept())

    def _by_seniority(self, rules: list[HostRule]) -> list[HostRule]:
        """Sets the positions of the rules, and sorts the rules by them."""
        order = self._order
        # A guard that has just been edited counts as new, and so does a rule that has yielded, which has no
        # position. That rule must not get ahead of the guard, so it comes last. Of the other new rules, those
        # of namespaces that already had a guard come first.
        guarding = {
            name: order.earlier_position(arrival("guards", name)) for name in self._namespace_positions
        }
        sign_in_areas = AreaIndex[str]()
        for area in self._remote_sign_in_areas | self._local_sign_in_areas:
            sign_in_areas.add(area, area)
        for rule in sorted(
            rules, key=lambda each: (order.is_earlier(each.yielding_arrival), guarding[each.namespace])
        ):
            if sign_in_areas:
                rule.sign_in_areas = [
                    area
                    for area in sign_in_areas.overlapping(rule.area)
                    if _may_be_sign_in_service(rule) or area in self._remote_sign_in_areas
                ]
            rule.since = order.position(rule.arrival)
            if rule.is_guard:
                rule.guards_since = order.position(rule.guard_arrival)
                self._sign_in_paths.reserve(rule)
        return sorted(rules, key=lambda each: each.since)

    def _admit(self, rule: HostRule) -> None:
        namespace = rule.namespace
        self._admitted[namespace].append(rule)
        self._first_rules.setdefault((rule.ranked.match, rule.rank), rule)
        self._order.keep(rule.arrival)
        if rule.is_guard:
            if namespace not in self._guards:
                self._order.keep(arrival("guards", namespace))
                self._guards[namespace] = AreaIndex()
            self._guards[namespace].add(rule.area, rule)
            if namespace not in self._last_guards or rule.rank > self._last_guards[namespace].rank:
                self._last_guards[namespace] = rule
            self._order.keep(rule.guard_arrival)

    def _can_afford(self, comparisons: int) -> bool:
        self._comparisons += comparisons
        return self._comparisons <= _COMPARISONS_MAX

    def _yield_where_needed(self, rule: HostRule) -> None:
        """Compares a rule with the rules that have come before it."""
        if rule.namespace == ADMIN_NAMESPACE or len(self._admitted) == 1:
            return
        others = [name for name in self._guards if name != rule.namespace]
        overlapping = []
        if self._comparisons <= _COMPARISONS_MAX:
            overlapping = [guard for name in others for guard in self._guards[name].overlapping(rule.area)]
        if not self._can_afford(len(others) + len(overlapping)):
            guards = [self._last_guards[name] for name in others if rule.rank <= self._last_guards[name].rank]
            if guards:
                self._yield(rule, [last_of(guards)], can_narrow=False)
            return
        guards = [
            guard
            for guard in overlapping
            if guard.guards_since < rule.since
            and rule.rank <= guard.rank
            and not self._is_permitted(rule, guard)
            and not self._was_there_first(rule, guard)
        ]
        equal = self._first_rules.get((rule.ranked.match, rule.rank), rule)
        if guards:
            self._yield(rule, guards, can_narrow=True)
        elif rule.protection is not None and equal.namespace != rule.namespace:
            # The path stays with the namespace that had it first, even if this rule's source is older.
            rule.yield_to([equal], can_narrow=False)
            self._add_conflict(rule.source, equal.source, rule, overlap=None)

    def _is_permitted(self, rule: HostRule, guard: HostRule) -> bool:
        """Whether a guard's namespace trusts that of a rule."""
        protection = guard.protection
        if protection is None:
            return self._remote_sign_in_areas.isdisjoint(guard.sign_in_areas) and all(
                namespace == rule.namespace or _trusts(each, rule.namespace)
                for namespace, each in self._signing_in
            )
        return _trusts(protection, rule.namespace)

    def _was_there_first(self, rule: HostRule, guard: HostRule) -> bool:
        """Whether a rule is newer than a guard, but its namespace has had its requests for longer."""
        if any(area in guard.sign_in_areas for area in rule.sign_in_areas) and guard.protection is None:
            return False
        is_earlier = self._namespace_positions[rule.namespace] < self._namespace_positions[guard.namespace]
        if is_earlier and guard.area == WHOLE_HOST:
            # Otherwise anybody could lock a host against its first user, by protecting "/".
            return True
        own_rules = self._admitted[rule.namespace]
        return self._can_afford(len(own_rules)) and any(
            own.path.type != routes.Match.PATTERN
            and rule.area.startswith(own.area)
            and own.rank <= guard.rank
            for own in own_rules
        )

    def _yield(self, rule: HostRule, guards: list[HostRule], *, can_narrow: bool) -> None:
        rule.yield_to(guards, can_narrow=can_narrow)
        kind = Overlap.YIELDS_TO_SIGN_IN if guards[0].protection is None else Overlap.YIELDS_TO_PROTECTION
        self._add_conflict(rule.source, guards[0].source, rule, kind)

    def _keep_own_rules_behind(self, yielding: list[HostRule]) -> None:
        """Keeps the requests of protected rules that yield from going to other rules of their own namespace.

        These other rules may lead to the same application without the protection, so they yield too.
        """
        if not yielding:
            return
        if not self._can_afford(sum(len(self._admitted[rule.namespace]) for rule in yielding)):
            guard = last_of([each for rule in yielding for each in rule.yields_to])
            for namespace in dict.fromkeys(rule.namespace for rule in yielding):
                for own in self._admitted[namespace]:
                    if own.rank <= guard.rank and own is not guard:
                        self._yield(own, [guard], can_narrow=False)
            return
        for rule in yielding:
            guard = last_of(rule.yields_to)
            # A narrowed rule loses only the requests in the areas of its guards.
            lost_areas = [each.area for each in rule.yields_to] if rule.narrowed_pattern else [rule.area]
            for own in self._admitted[rule.namespace]:
                is_between = rule.rank < own.rank <= guard.rank and guard not in own.yields_to
                if (
                    is_between
                    and overlap(own.area, rule.area)
                    and any(overlap(own.area, it) for it in lost_areas)
                ):
                    self._yield(own, [guard], can_narrow=False)

    def _report_earlier_rules(self) -> None:
        """Tells each protected source about a rule of another namespace that keeps some of its requests."""
        reported: set[HostRule] = set()
        for namespace, rules in self._admitted.items():
            others = [guards for name, guards in self._guards.items() if name != namespace]
            if namespace == ADMIN_NAMESPACE or not others:
                continue
            for rule in rules:
                overlapping = [guard for guards in others for guard in guards.overlapping(rule.area)]
                if not self._can_afford(len(others) + len(overlapping)):
                    return
                for guard in overlapping:
                    if guard not in reported and _is_unexpected(rule, guard):
                        reported.add(guard)
                        self._add_conflict(guard.source, rule.source, rule, Overlap.PRECEDES_PROTECTION)

    def _without_later_certificates(self, parts: Parts) -> Parts:
        """Keeps the certificate of a namespace with a guard from being replaced by a later one."""
        positions = {
            source: self._order.keep(arrival("certificate", namespace_of(source)))
            for source, part in parts
            if part.certificate
        }
        first = min(positions, key=positions.__getitem__, default="")
        if namespace_of(first) not in self._guards:
            return parts
        certificate = dict(parts)[first].certificate
        result = []
        for source, part in parts:
            is_foreign = namespace_of(source) != namespace_of(first)
            is_replaced = is_foreign and part.certificate not in ("", certificate)
            if is_replaced:
                self._conflicts.setdefault(source, []).append(RouteConflict(self._key, first))
            result.append((source, part._replace(certificate="") if is_replaced else part))
        return result

    def _add_conflict(self, source: str, winner: str, rule: HostRule, overlap: Overlap | None) -> None:
        # A redirect to HTTPS comes with a generated rule for this path, which the user has not written.
        if rule.path.value != ACME_CHALLENGE_PATH:
            conflict = RouteConflict(self._key, winner, rule.ranked.match, overlap=overlap)
            self._conflicts.setdefault(source, []).append(conflict)


def _is_unexpected(rule: HostRule, guard: HostRule) -> bool:
    """Whether the owner of a guard has to be warned about an admitted rule that overlaps it."""
    protection = guard.protection
    if protection is None or _trusts(protection, rule.namespace):
        return False
    if rule.rank > guard.rank or guard in rule.yields_to:
        return False
    # The guard's sign-in service is expected. For /oauth2/auth, its rule may be for /oauth2, but not for /o.
    is_sign_in_service = _may_be_sign_in_service(rule) and any(
        area in rule.sign_in_areas and rule.area.startswith("/" + area.split("/")[1])
        for area in map(area_of_request, protection.sign_in_paths)
    )
    return not is_sign_in_service or bool(protection.trusted_namespaces)


def _may_be_sign_in_service(rule: HostRule) -> bool:
    """On an application's own host, neither a protected rule nor one for all paths is its sign-in service."""
    return rule.protection is None and rule.area != WHOLE_HOST
