"""The statuses of classes, Gateways and routes.

Each is made from the stored one. It keeps other controllers' entries, and the times of unchanged conditions.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

from orchestra.control.edge.gateways.plans.gateways import ClassPlan, GatewayPlan
from orchestra.control.edge.gateways.plans.hostnames import intersection
from orchestra.control.edge.gateways.plans.inputs import Json, Verdict
from orchestra.control.edge.gateways.plans.listeners import Listener
from orchestra.control.edge.gateways.plans.programmed import Reach
from orchestra.control.edge.gateways.plans.routes import RoutePlan
from orchestra.control.edge.route_table import RouteConflict
from orchestra.objects.network.gateways import CONTROLLER, GROUP

# The conformance suite tests each of these.
FEATURES: Final = (
    "GRPCRoute",
    "GRPCRouteNamedRouteRule",
    "Gateway",
    "GatewayAddressEmpty",
    "GatewayHTTPListenerIsolation",
    "GatewayInfrastructurePropagation",
    "GatewayPort8080",
    "GatewayStaticAddresses",
    "HTTPRoute",
    "HTTPRoute303RedirectStatusCode",
    "HTTPRoute307RedirectStatusCode",
    "HTTPRoute308RedirectStatusCode",
    "HTTPRouteBackendProtocolH2C",
    "HTTPRouteBackendProtocolWebSocket",
    "HTTPRouteBackendRequestHeaderModification",
    "HTTPRouteBackendTimeout",
    "HTTPRouteDestinationPortMatching",
    "HTTPRouteHostRewrite",
    "HTTPRouteMethodMatching",
    "HTTPRouteNamedRouteRule",
    "HTTPRouteParentRefPort",
    "HTTPRoutePathRedirect",
    "HTTPRoutePathRewrite",
    "HTTPRoutePortRedirect",
    "HTTPRouteQueryParamMatching",
    "HTTPRouteRequestTimeout",
    "HTTPRouteResponseHeaderModification",
    "HTTPRouteSchemeRedirect",
    "ReferenceGrant",
)
_MESSAGE_LENGTH_MAX: Final = 1024
# The limits of the definitions.
_CONDITIONS_MAX = 8
_PARENTS_MAX = 32


def _conditions(before: Json, wanted: Mapping[str, Verdict | None], generation: int, now: str) -> list[Json]:
    """The conditions of a status or of one of its entries. A type whose verdict is None is removed."""
    old = {each["type"]: each for each in before.get("conditions", ())}
    made = []
    for kind, verdict in wanted.items():
        previous = old.pop(kind, {})
        if verdict is not None:
            status = str(verdict.holds)
            since = previous["lastTransitionTime"] if previous.get("status") == status else now
            said = {"reason": verdict.reason, "message": verdict.message[:_MESSAGE_LENGTH_MAX]}
            times = {"observedGeneration": generation, "lastTransitionTime": since}
            made.append({"type": kind, "status": status, **said, **times})
    return _in_place(before.get("conditions", ()), [*made, *old.values()][:_CONDITIONS_MAX])


def _in_place(before: Sequence[Json], after: list[Json]) -> list[Json]:
    """Keeps the stored order of the same entries, so that two controllers do not reorder them in turn."""
    return list(before) if len(before) == len(after) and all(each in before for each in after) else after


def class_status(before: Json, plan: ClassPlan, now: str) -> Json:
    """The status of a GatewayClass."""
    conditions = _conditions(before, {"Accepted": plan.accepted}, plan.generation, now)
    return {**before, "conditions": conditions, "supportedFeatures": [{"name": name} for name in FEATURES]}


def gateway_status(
    before: Json, plan: GatewayPlan, reach: Reach, attached: Callable[[str], int], now: str
) -> Json:
    """The status of a Gateway. `attached` counts the routes of a listener, by its name."""
    generation = plan.given.metadata.generation
    old = {each["name"]: each for each in before.get("listeners", ())}
    listeners = []
    for listener in plan.listeners:
        wanted = {
            "Accepted": listener.accepted,
            "Programmed": reach.listeners[listener.name],
            "ResolvedRefs": reach.resolved[listener.name],
            "Conflicted": listener.conflicted,
            "OverlappingTLSConfig": _overlap(listener, plan.listeners),
        }
        listeners.append(
            {
                "name": listener.name,
                "supportedKinds": [{"group": GROUP, "kind": kind} for kind in listener.kinds],
                "attachedRoutes": attached(listener.name),
                "conditions": _conditions(old.get(listener.name, {}), wanted, generation, now),
            }
        )
    conditions = _conditions(
        before, {"Accepted": plan.accepted, "Programmed": reach.programmed}, generation, now
    )
    status = {**before, "conditions": conditions, "listeners": listeners, "addresses": reach.addresses}
    if not reach.addresses:
        del status["addresses"]
    return status


def _overlap(listener: Listener, listeners: Iterable[Listener]) -> Verdict | None:
    """Browsers may send the requests for such listeners over one connection."""
    for other in listeners if listener.has_tls else ():
        is_beside = other is not listener and other.has_tls and other.port == listener.port
        if is_beside and intersection(listener.hostname, other.hostname) is not None:
            message = f'The hostname overlaps with that of the listener "{other.name}"'
            return Verdict(True, "OverlappingHostnames", message)
    return None


def is_programmed(status: Json, generation: int) -> bool:
    """Whether a Gateway's stored status says that this generation is served."""
    return any(
        (each["type"], each["status"], each.get("observedGeneration")) == ("Programmed", "True", generation)
        for each in status.get("conditions", ())
    )


def route_status(
    before: Json, plan: RoutePlan | None, refusal: str, losses: Sequence[RouteConflict], now: str
) -> Json:
    """The status of a route. refusal: why a proxy fails a rule. losses: what the table does not serve."""
    stored = before.get("parents", [])
    parents = [each for each in stored if each["controllerName"] != CONTROLLER]
    for parent, accepted in plan.parents if plan else ():
        assert plan is not None
        verdict = _as_served(accepted, refusal, losses) if accepted.holds else accepted
        dropped = Verdict(True, "UnsupportedValue", f"Dropped Rule {'; '.join(plan.dropped)}")
        wanted = {
            "Accepted": verdict,
            "ResolvedRefs": plan.resolved,
            "PartiallyInvalid": dropped if plan.dropped and verdict.holds else None,
        }
        entry = {"controllerName": CONTROLLER, "parentRef": parent}
        old: Json = next((each for each in stored if entry.items() <= each.items()), {})
        parents.append({**entry, "conditions": _conditions(old, wanted, plan.generation, now)})
    return {**before, "parents": _in_place(stored, parents[:_PARENTS_MAX])} if stored or parents else before


def _as_served(accepted: Verdict, refusal: str, losses: Sequence[RouteConflict]) -> Verdict:
    if refusal:
        return Verdict(
            False, "UnsupportedValue", f"The proxy answers 500 for a rule that it cannot serve: {refusal}"
        )
    if names := sorted({loss.host.name or "*" for loss in losses if not loss.winner}):
        message = f"Older routes have all the rules that one host may have: {', '.join(names)}"
        return Verdict(False, "UnsupportedValue", message)
    if losses:
        winner = min(loss.winner for loss in losses)
        return accepted._replace(
            message=f"{accepted.message}, but the older {winner} has some of its matches"
        )
    return accepted
