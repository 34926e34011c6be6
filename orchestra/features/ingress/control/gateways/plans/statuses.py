"""Builds the JSON statuses of the Gateway API's objects.

Each function takes the stored status (`before`) and the object's plan. The result keeps the entries of other
controllers, and the lastTransitionTime of unchanged conditions. `now` is an RFC 3339 time.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

from orchestra.features.ingress.control.gateways.plans.gateways import ClassPlan, GatewayPlan
from orchestra.features.ingress.control.gateways.plans.hostnames import wider_names
from orchestra.features.ingress.control.gateways.plans.inputs import ConditionValue, Json, ResourceRef
from orchestra.features.ingress.control.gateways.plans.listener_sets import ListenerSetPlan
from orchestra.features.ingress.control.gateways.plans.listeners import Listener
from orchestra.features.ingress.control.gateways.plans.programmed import ProgrammedStatus
from orchestra.features.ingress.control.gateways.plans.routes import RoutePlan
from orchestra.features.ingress.control.gateways.plans.tls_policies import TlsPolicyPlan
from orchestra.features.ingress.control.route_table import RouteConflict
from orchestra.objects.network.gateways import CONTROLLER, GROUP

# A class's status.supportedFeatures. The Gateway API's conformance suite tests each of these.
FEATURES: Final = (
    "BackendTLSPolicy",
    "GRPCRoute",
    "GRPCRouteNamedRouteRule",
    "Gateway",
    "GatewayAddressEmpty",
    "GatewayBackendClientCertificate",
    "GatewayFrontendClientCertificateValidation",
    "GatewayFrontendClientCertificateValidationInsecureFallback",
    "GatewayHTTPListenerIsolation",
    "GatewayHTTPSListenerDetectMisdirectedRequests",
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
    "HTTPRouteCORS",
    "HTTPRouteDestinationPortMatching",
    "HTTPRouteHostRewrite",
    "HTTPRouteMethodMatching",
    "HTTPRouteNamedRouteRule",
    "HTTPRouteParentRefPort",
    "HTTPRoutePathRedirect",
    "HTTPRoutePathRewrite",
    "HTTPRoutePortRedirect",
    "HTTPRouteQueryParamMatching",
    "HTTPRouteRequestMirror",
    "HTTPRouteRequestMultipleMirrors",
    "HTTPRouteRequestPercentageMirror",
    "HTTPRouteRequestTimeout",
    "HTTPRouteResponseHeaderModification",
    "HTTPRouteRetry",
    "HTTPRouteRetryBackendTimeout",
    "HTTPRouteRetryConnectionError",
    "HTTPRouteSchemeRedirect",
    "ListenerSet",
    "ReferenceGrant",
    "TCPRoute",
    "TLSRoute",
    "TLSRouteModeMixed",
    "TLSRouteModeTerminate",
    "UDPRoute",
)
_MESSAGE_LENGTH_MAX: Final = 1024
# The limits of these lists in the Gateway API's CustomResourceDefinitions.
_CONDITIONS_MAX = 8
_PARENTS_MAX = 32
_ANCESTORS_MAX = 16


def _conditions(
    before: Json, wanted: Mapping[str, ConditionValue | None], generation: int, now: str
) -> list[Json]:
    """Returns the conditions of a status or of one of its entries. A type that maps to None is removed."""
    old = {each["type"]: each for each in before.get("conditions", ())}
    updated = []
    for kind, condition in wanted.items():
        previous = old.pop(kind, {})
        if condition is not None:
            status = str(condition.is_true)
            since = previous["lastTransitionTime"] if previous.get("status") == status else now
            explanation = {"reason": condition.reason, "message": condition.message[:_MESSAGE_LENGTH_MAX]}
            times = {"observedGeneration": generation, "lastTransitionTime": since}
            updated.append({"type": kind, "status": status, **explanation, **times})
    return _keep_order(before.get("conditions", ()), [*updated, *old.values()][:_CONDITIONS_MAX])


def _keep_order(before: Sequence[Json], after: list[Json]) -> list[Json]:
    """Returns `after`, or `before` if only the order differs.

    Otherwise two controllers that share the list could reorder it back and forth forever.
    """
    return list(before) if len(before) == len(after) and all(each in before for each in after) else after


def class_status(before: Json, plan: ClassPlan, now: str) -> Json:
    conditions = _conditions(before, {"Accepted": plan.accepted}, plan.generation, now)
    return {**before, "conditions": conditions, "supportedFeatures": [{"name": name} for name in FEATURES]}


def gateway_status(
    before: Json, plan: GatewayPlan, programmed: ProgrammedStatus, attached: Callable[[str], int], now: str
) -> Json:
    """The status of a Gateway. `attached(name)` returns the number of routes of the listener with that
    name.
    """
    generation = plan.resource.metadata.generation
    own_listeners = plan.listeners_of(plan.resource.ref)
    listeners = _listener_statuses(
        before, own_listeners, TlsOverlaps(plan), programmed, attached, generation, now
    )
    wanted = {
        "Accepted": plan.accepted,
        "Programmed": programmed.programmed,
        "ResolvedRefs": plan.identity.resolved,
        "InsecureFrontendValidationMode": plan.insecure_mode,
    }
    conditions = _conditions(before, wanted, generation, now)
    status = {**before, "conditions": conditions, "listeners": listeners, "addresses": programmed.addresses}
    if not programmed.addresses:
        del status["addresses"]
    # Older definitions of Gateways lack this field, and the API server would drop it from every write.
    if "allowedListeners" in plan.resource.spec or "attachedListenerSets" in before:
        status["attachedListenerSets"] = sum(each.accepted.is_true for each in plan.listener_sets.values())
    return status


class TlsOverlaps:
    """Finds the listeners of a Gateway that terminate TLS on one port for overlapping hostnames.

    Browsers may send the requests for two such listeners over one connection.
    """

    def __init__(self, plan: GatewayPlan) -> None:
        # By port and hostname: the listeners that have this hostname, and one that has a narrower hostname.
        self._exact: dict[tuple[int, str], list[Listener]] = {}
        self._narrower: dict[tuple[int, str], Listener] = {}
        for listener in plan.listeners:
            if listener.has_tls:
                self._exact.setdefault((listener.port, listener.hostname), []).append(listener)
                for name in wider_names(listener.hostname):
                    self._narrower.setdefault((listener.port, name), listener)

    def condition(self, listener: Listener) -> ConditionValue | None:
        """Returns a listener's condition OverlappingTLSConfig, or None if it should have none."""
        if not listener.has_tls:
            return None
        names = (listener.hostname, *wider_names(listener.hostname))
        covering = (each for name in names for each in self._exact.get((listener.port, name), ()))
        narrower = self._narrower.get((listener.port, listener.hostname))
        other = next((each for each in covering if each is not listener), narrower)
        if other is None:
            return None
        which = (
            f'the listener "{other.name}"'
            if other.owner == listener.owner
            else "another listener of the Gateway"
        )
        return ConditionValue(True, "OverlappingHostnames", f"The hostname overlaps with that of {which}")


def listener_set_status(
    before: Json,
    plan: ListenerSetPlan,
    overlaps: TlsOverlaps,
    programmed: ProgrammedStatus,
    attached: Callable[[str], int],
    now: str,
) -> Json:
    """The status of a ListenerSet. The other arguments are as for `gateway_status`."""
    generation = plan.resource.metadata.generation
    wanted = {"Accepted": plan.accepted, "Programmed": programmed.programmed}
    listeners = _listener_statuses(before, plan.listeners, overlaps, programmed, attached, generation, now)
    return {**before, "conditions": _conditions(before, wanted, generation, now), "listeners": listeners}


def _listener_statuses(
    before: Json,
    listeners: Iterable[Listener],
    overlaps: TlsOverlaps,
    programmed: ProgrammedStatus,
    attached: Callable[[str], int],
    generation: int,
    now: str,
) -> list[Json]:
    old = {each["name"]: each for each in before.get("listeners", ())}
    statuses = []
    for listener in listeners:
        wanted = {
            "Accepted": listener.accepted,
            "Programmed": programmed.listeners[listener.name],
            "ResolvedRefs": programmed.resolved[listener.name],
            "Conflicted": listener.conflicted,
            "OverlappingTLSConfig": overlaps.condition(listener),
        }
        statuses.append(
            {
                "name": listener.name,
                "supportedKinds": [{"group": GROUP, "kind": kind} for kind in listener.kinds],
                "attachedRoutes": attached(listener.name),
                "conditions": _conditions(old.get(listener.name, {}), wanted, generation, now),
            }
        )
    return statuses


def tls_policy_status(
    before: Json, plan: TlsPolicyPlan, accepted: ConditionValue, gateways: Iterable[ResourceRef], now: str
) -> Json:
    """Returns the status of a BackendTLSPolicy, with an entry for each of these Gateways."""
    stored = before.get("ancestors", [])
    ancestors = [each for each in stored if each["controllerName"] != CONTROLLER]
    wanted = {"Accepted": accepted, "ResolvedRefs": plan.resolved}
    for gateway in gateways:
        entry = {"controllerName": CONTROLLER, "ancestorRef": {"group": GROUP, **gateway._asdict()}}
        old: Json = next((each for each in stored if entry.items() <= each.items()), {})
        ancestors.append(
            {**entry, "conditions": _conditions(old, wanted, plan.resource.metadata.generation, now)}
        )
    if not stored and not ancestors:
        return before
    return {**before, "ancestors": _keep_order(stored, ancestors[:_ANCESTORS_MAX])}


def is_programmed(status: Json, generation: int) -> bool:
    """Whether a Gateway's stored status says that this generation is served."""
    return any(
        (each["type"], each["status"], each.get("observedGeneration")) == ("Programmed", "True", generation)
        for each in status.get("conditions", ())
    )


def route_status(
    before: Json, plan: RoutePlan | None, refusal: str, conflicts: Sequence[RouteConflict], now: str
) -> Json:
    """Returns the status of a route. If `plan` is None, Orchestra's entries are removed.

    refusal: the error that a node has reported for a rule of the route that HAProxy cannot serve, or "".
    conflicts: the route's rules that are not served because older routes take precedence. A conflict's
        `winner` names the older route that gets the same requests. `winner` is "" if older routes have
        instead used up the number of rules that one hostname may have.
    """
    stored = before.get("parents", [])
    parents = [each for each in stored if each["controllerName"] != CONTROLLER]
    if plan is not None:
        for parent, accepted in plan.parents:
            condition = _amend_accepted(accepted, refusal, conflicts) if accepted.is_true else accepted
            if condition.is_true and plan.remarks:
                condition = condition._replace(
                    message=f"{condition.message}. In {'; in '.join(plan.remarks)}"
                )
            dropped = ConditionValue(True, "UnsupportedValue", f"Dropped Rule {'; '.join(plan.dropped)}")
            wanted = {
                "Accepted": condition,
                "ResolvedRefs": plan.resolved,
                "PartiallyInvalid": dropped if plan.dropped and condition.is_true else None,
            }
            entry = {"controllerName": CONTROLLER, "parentRef": parent}
            old: Json = next((each for each in stored if entry.items() <= each.items()), {})
            parents.append({**entry, "conditions": _conditions(old, wanted, plan.generation, now)})
    return {**before, "parents": _keep_order(stored, parents[:_PARENTS_MAX])} if stored or parents else before


def _amend_accepted(
    accepted: ConditionValue, refusal: str, conflicts: Sequence[RouteConflict]
) -> ConditionValue:
    """Amends a true condition Accepted with a proxy's refusal, or with the route's conflicts."""
    if refusal:
        return ConditionValue(
            False,
            "UnsupportedValue",
            f"The proxy answers with an error for a rule that it cannot serve: {refusal}",
        )
    if names := sorted({conflict.host.name or "*" for conflict in conflicts if not conflict.winner}):
        # These hostnames have reached Orchestra's limit on the number of rules.
        message = f"Older routes have all the rules that one host may have: {', '.join(names)}"
        return ConditionValue(False, "UnsupportedValue", message)
    if guards := [conflict.winner for conflict in conflicts if conflict.overlap is not None]:
        return accepted._replace(
            message=f"{accepted.message}, but the protected {min(guards)} keeps the requests that it matches"
        )
    if conflicts:
        winner = min(conflict.winner for conflict in conflicts)
        return accepted._replace(
            message=f"{accepted.message}, but the older {winner} has some of its matches"
        )
    return accepted
