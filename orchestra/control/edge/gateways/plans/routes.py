"""The plan of a route: the listeners to which it attaches, and the hosts that get its rules."""

from collections.abc import Mapping, Sequence
from dataclasses import field
from typing import Final

from orchestra.base.records import dataclass
from orchestra.control.edge.gateways.plans.gateways import GatewayPlan
from orchestra.control.edge.gateways.plans.hostnames import intersection
from orchestra.control.edge.gateways.plans.inputs import (
    GATEWAY,
    RESOLVED,
    Fact,
    Facts,
    Given,
    Json,
    Ref,
    Verdict,
)
from orchestra.control.edge.gateways.plans.listeners import Listener
from orchestra.control.edge.gateways.plans.rules import RouteRules, TooLarge
from orchestra.control.edge.route_table import HostKey, HostPart, SourceRoutes
from orchestra.objects.network.gateways import GROUP

# The limits of one route. Each pair of a listener and a hostname gets a copy of its rules.
_PAIRS_MAX: Final = 2048
_BYTES_MAX: Final = 16 * 1024 * 1024


@dataclass(slots=True)
class RoutePlan:
    """A route that names at least one of Orchestra's Gateways."""

    generation: int
    # Each such parentRef, with its condition Accepted.
    parents: list[tuple[Json, Verdict]] = field(default_factory=list)
    resolved: Verdict = RESOLVED
    # The place of each rule that is not served, and why.
    dropped: Sequence[str] = ()
    # An `attachment` for each listener that has accepted it.
    attachments: list[Fact] = field(default_factory=list)
    asked: SourceRoutes | None = None


def attachment(gateway: Ref, listener: str) -> Fact:
    """The fact that a route is attached to a listener."""
    return "attached", gateway, listener


def plan_route(route: Given, facts: Facts, gateways: Mapping[Ref, GatewayPlan]) -> RoutePlan | None:
    """Returns None for a route of other controllers' Gateways."""
    parents = []
    for parent in route.spec.get("parentRefs", ()):
        if (parent.get("group", GROUP), parent.get("kind", GATEWAY)) == (GROUP, GATEWAY):
            ref = Ref(GATEWAY, parent.get("namespace") or route.ref.namespace, parent["name"])
            facts.read[ref] = None
            if ref in gateways:
                parents.append((parent, gateways[ref]))
    if not parents:
        return None
    plan = RoutePlan(route.metadata.generation)
    try:
        rules = RouteRules(route, facts)
        plan.resolved = rules.resolved
        plan.dropped = rules.dropped
        if not rules.are_all_dropped:
            _attach(plan, route, parents, rules, facts)
            return plan
        why = f"No rule can be served. {'; '.join(rules.dropped)}"
    except TooLarge as error:
        why = f"The route is too large. {error}"
    refusal = Verdict(False, "UnsupportedValue", why)
    return RoutePlan(plan.generation, [(parent, refusal) for parent, _ in parents], plan.resolved)


def _attach(
    plan: RoutePlan,
    route: Given,
    parents: Sequence[tuple[Json, GatewayPlan]],
    rules: RouteRules,
    facts: Facts,
) -> None:
    hosts: dict[HostKey, HostPart] = {}
    part = HostPart(rules.rules)
    pairs = 0
    for parent, gateway in parents:
        verdict, matching = _match(route, parent, gateway, facts)
        plan.parents.append((parent, verdict))
        if (pairs := pairs + sum(len(names) for _, names in matching)) > _PAIRS_MAX:
            raise TooLarge(f"It has more than {_PAIRS_MAX} pairs of a listener and a hostname")
        for listener, names in matching:
            plan.attachments.append(attachment(gateway.given.ref, listener.name))
            for name in names if listener.fronts else ():
                if gateway.is_for(listener, name):
                    hosts.update((HostKey(front, name), part) for front in listener.fronts)
    if len(hosts) * rules.size > _BYTES_MAX:
        raise TooLarge(f"With a copy for each port and hostname, its rules have more than {_BYTES_MAX} bytes")
    plan.asked = SourceRoutes(str(route.ref), route.created, hosts)


def _match(
    route: Given, parent: Json, gateway: GatewayPlan, facts: Facts
) -> tuple[Verdict, list[tuple[Listener, list[str]]]]:
    """The condition Accepted for one parentRef, and its listeners with the route's hostnames at each."""
    section = parent.get("sectionName")
    port = parent.get("port")
    named = [each for each in gateway.listeners if section in (None, each.name) and port in (None, each.port)]
    if not named:
        wanted = " and ".join([f'the name "{section}"'] * bool(section) + [f"port {port}"] * bool(port))
        return Verdict(False, "NoMatchingParent", f"The Gateway has no listener with {wanted}"), []
    allowing = [each for each in named if _allows(each, gateway.given.ref, route.ref, facts)]
    if not allowing:
        message = f'No listener allows {route.ref.kind}s of the namespace "{route.ref.namespace}"'
        return Verdict(False, "NotAllowedByListeners", message), []
    matching = []
    for listener in allowing:
        shared = (intersection(listener.hostname, name) for name in route.spec.get("hostnames") or ("",))
        if names := [name for name in shared if name is not None]:
            matching.append((listener, names))
    if not matching:
        message = f"No hostname of the route matches {' or '.join(each.hostname for each in allowing)}"
        return Verdict(False, "NoMatchingListenerHostname", message), []
    message = "The route is attached"
    if not any(listener.fronts for listener, _ in matching):
        message += ", but its listeners are not served: see the Gateway's status"
    return Verdict(True, "Accepted", message), matching


def _allows(listener: Listener, gateway: Ref, route: Ref, facts: Facts) -> bool:
    if route.kind not in listener.kinds:
        return False
    if isinstance(listener.namespaces, str):
        return listener.namespaces == "All" or route.namespace == gateway.namespace
    return listener.namespaces.matches(facts.namespace_labels(route.namespace))
