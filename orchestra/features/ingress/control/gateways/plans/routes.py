"""Computes the plan of a route, such as an HTTPRoute: its listeners, its conditions and its rules."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from orchestra.features.ingress.control.gateways.plans.backend_refs import resolve_backend_ref
from orchestra.features.ingress.control.gateways.plans.gateways import GatewayPlan
from orchestra.features.ingress.control.gateways.plans.hostnames import intersection
from orchestra.features.ingress.control.gateways.plans.inputs import (
    GATEWAY,
    LISTENER_SET,
    RESOLVED,
    STREAM_ROUTE_KINDS,
    UDP_ROUTE,
    ConditionValue,
    Fact,
    Json,
    ParsedResource,
    PlanInputs,
    ResourceRef,
    UnresolvedReference,
)
from orchestra.features.ingress.control.gateways.plans.listener_sets import parent_of
from orchestra.features.ingress.control.gateways.plans.listeners import Listener, allows_namespace
from orchestra.features.ingress.control.gateways.plans.rules import RouteRules, RouteTooLarge
from orchestra.features.ingress.control.gateways.plans.tls_policies import BackendSecurity
from orchestra.features.ingress.control.gateways.plans.udp import UdpPort, UdpRoute
from orchestra.features.ingress.control.route_table import (
    HostKey,
    HostPart,
    RankedRule,
    SourceRoutes,
    rank_rule,
)
from orchestra.features.ingress.model import client_certificates
from orchestra.features.ingress.model.route_revisions import unguard_rules
from orchestra.objects.exposure.defaults import ANY_HOST
from orchestra.objects.exposure.verdicts import ObjectExposure
from orchestra.objects.network.gateways import GROUP
from orchestra.objects.network.sign_in import SIGN_IN, asks_for_sign_in
from orchestra.pb import routes_v1_pb2 as routes

# The limits of one route. Each pair of a listener and a hostname gets a copy of its rules.
_PAIRS_MAX: Final = 2048
_BYTES_MAX: Final = 16 * 1024 * 1024


@dataclass(slots=True)
class RoutePlan:
    """The plan of a route that refers to at least one Gateway that Orchestra serves."""

    # The route's metadata.generation from which the plan was computed.
    generation: int
    # Each parentRef to such a Gateway or to one of its ListenerSets, with its condition Accepted.
    parents: list[tuple[Json, ConditionValue]] = field(default_factory=list)
    # The condition ResolvedRefs. The default says that all references are resolved.
    resolved: ConditionValue = RESOLVED
    # For each rule that is not served, its field path and the reason.
    dropped: Sequence[str] = ()
    # For each detail of a served rule that the proxy does not honor, its field path and a description.
    remarks: Sequence[str] = ()
    # The Gateways whose listeners have accepted it, and the BackendTLSPolicies that name one of its Services.
    gateways: set[ResourceRef] = field(default_factory=set)
    tls_policies: Sequence[ResourceRef] = ()
    # An `attachment_fact` for each listener that has accepted the route.
    attachments: list[Fact] = field(default_factory=list)
    # Its entry for the route table, or None if the route is refused as a whole.
    table_entry: SourceRoutes | None = None
    # For a UDPRoute, the ports and backends that take the place of such an entry.
    udp: UdpRoute | None = None


class _Parent(NamedTuple):
    """A parentRef that leads to a Gateway which Orchestra serves."""

    spec: Json
    # The Gateway or the ListenerSet that it names.
    ref: ResourceRef
    gateway: GatewayPlan


class _StreamRules:
    """The compiled rules of a TLSRoute, a TCPRoute or a UDPRoute, with some attributes of `RouteRules`.

    These routes forward a "stream": a whole TCP connection, or a flow of UDP datagrams. They have no matches
    and no filters. The nodes' proxies forward the connections, and `udp.py` explains what happens to
    datagrams.

    Early versions of these kinds allow several rules. Nothing tells them apart, so their backends are merged.
    BackendTLSPolicies apply only if `security` is given.
    """

    # No rule is ever dropped, because a rule has nothing but backends.
    dropped: Sequence[str] = ()
    remarks: Sequence[str] = ()
    are_all_dropped = False

    def __init__(self, route: ParsedResource, inputs: PlanInputs, security: BackendSecurity | None) -> None:
        # The route's condition ResolvedRefs, which describes the first invalid backendRef.
        self.resolved = RESOLVED
        # An invalid backendRef is a backend without a Service. Its share of the connections is rejected.
        self.backends: list[routes.Backend] = []
        protocol = "UDP" if route.ref.kind == UDP_ROUTE else "TCP"
        for rule in route.spec.get("rules", ()):
            for reference in rule.get("backendRefs", ()):
                try:
                    namespace, service, port = resolve_backend_ref(route.ref, reference, inputs, protocol)
                    backend = routes.Backend(namespace=namespace, service=service, port=port.port)
                    if security is not None:
                        security.apply(backend, port.name)
                except UnresolvedReference as error:
                    if self.resolved.is_true:
                        self.resolved = error.condition
                    backend = routes.Backend()
                backend.weight = reference.get("weight", 1)
                if backend.weight:
                    self.backends.append(backend)
        # The size of the encoded backends, in bytes.
        self.size = sum(backend.ByteSize() for backend in self.backends)


class _RuleVariants:
    """A route's rules, compiled once for each way in which its listeners connect to the backends.

    A backend with a BackendTLSPolicy gets the client certificate of the listener's Gateway. And a policy
    applies to a TLSRoute only at a listener that terminates TLS. Compiling raises RouteTooLarge.
    """

    def __init__(self, route: ParsedResource, inputs: PlanInputs, security: BackendSecurity) -> None:
        self._route = route
        self._inputs = inputs
        self._security = security
        self._has_streams = route.ref.kind in STREAM_ROUTE_KINDS
        # The rules for every listener that needs no variant.
        self.default = (
            _StreamRules(route, inputs, None) if self._has_streams else RouteRules(route, inputs, security)
        )
        # The variants, by the client certificate's PEM.
        self._variants: dict[bytes, RouteRules | _StreamRules] = {}

    def at(self, gateway: GatewayPlan, listener: Listener) -> RouteRules | _StreamRules:
        """Returns the rules for one listener."""
        pem = gateway.identity.pem
        needs_variant = listener.has_tls if self._has_streams else bool(pem and self._security.relevant)
        if not needs_variant:
            return self.default
        if pem not in self._variants:
            rules_type = _StreamRules if self._has_streams else RouteRules
            self._variants[pem] = rules_type(self._route, self._inputs, self._security.presenting(pem))
        return self._variants[pem]


def attachment_fact(owner: ResourceRef, listener: str) -> Fact:
    """Returns the fact that means "attached to this listener of this object".

    A listener's `status.attachedRoutes` is the number of route plans whose `attachments` have this fact.
    """
    return "attached", owner, listener


def plan_route(
    route: ParsedResource,
    inputs: PlanInputs,
    gateways: Mapping[ResourceRef, GatewayPlan],
    listener_sets: Mapping[ResourceRef, ParsedResource],
    security: BackendSecurity,
) -> RoutePlan | None:
    """Plans a route. Returns None if it leads to none of `gateways`, the Gateways that Orchestra serves."""
    parents = list(_parents(route, inputs, gateways, listener_sets))
    if not parents:
        return None
    plan = RoutePlan(route.metadata.generation)
    try:
        variants = _RuleVariants(route, inputs, security)
        rules = variants.default
        plan.resolved = rules.resolved
        plan.dropped = rules.dropped
        plan.remarks = rules.remarks
        if isinstance(rules, _StreamRules) and asks_for_sign_in(route.metadata.annotations):
            why = f"The proxy sees no HTTP requests of a {route.ref.kind}, so it cannot enforce {SIGN_IN}"
        elif rules.are_all_dropped:
            why = f"No rule can be served. {'; '.join(rules.dropped)}"
        else:
            _attach(plan, route, parents, variants, inputs)
            plan.tls_policies = list(security.relevant)
            return plan
    except RouteTooLarge as error:
        why = f"The route is too large. {error}"
    refusal = ConditionValue(False, "UnsupportedValue", why)
    return RoutePlan(plan.generation, [(parent.spec, refusal) for parent in parents], plan.resolved)


def _parents(
    route: ParsedResource,
    inputs: PlanInputs,
    gateways: Mapping[ResourceRef, GatewayPlan],
    listener_sets: Mapping[ResourceRef, ParsedResource],
) -> Iterator[_Parent]:
    for spec in route.spec.get("parentRefs", ()):
        kind = spec.get("kind", GATEWAY)
        if spec.get("group", GROUP) != GROUP or kind not in (GATEWAY, LISTENER_SET):
            continue
        ref = ResourceRef(kind, spec.get("namespace") or route.ref.namespace, spec["name"])
        # Depend on the parent even if it does not exist, so that the route is planned again when it is
        # created.
        inputs.dependencies[ref] = None
        gateway_ref = parent_of(listener_sets[ref]) if ref in listener_sets else ref
        if gateway_ref is not None:
            inputs.dependencies[gateway_ref] = None
            if gateway_ref in gateways:
                yield _Parent(spec, ref, gateways[gateway_ref])


def _attach(
    plan: RoutePlan,
    route: ParsedResource,
    parents: Sequence[_Parent],
    variants: _RuleVariants,
    inputs: PlanInputs,
) -> None:
    """Fills in a plan's `parents`, `attachments` and `table_entry`. Raises: RouteTooLarge."""
    # For each (front, host name) at which the route is served, the rules that it contributes there.
    hosts: dict[HostKey, HostPart] = {}
    udp_ports: list[UdpPort] = []
    pairs = 0
    # The size of the largest copy of the rules, in their protobuf encoding.
    size = 0
    for parent in parents:
        gateway = parent.gateway
        condition, matching = _match_parent(route, parent, inputs)
        plan.parents.append((parent.spec, condition))
        pairs += sum(len(names) for _, names in matching)
        if pairs > _PAIRS_MAX:
            raise RouteTooLarge(f"It has more than {_PAIRS_MAX} pairs of a listener and a hostname")
        exposure = ObjectExposure(route.metadata.annotations, gateway.resource.exposure_choice)
        for listener, names in matching:
            plan.attachments.append(attachment_fact(listener.owner, listener.name))
            plan.gateways.add(gateway.resource.ref)
            if _serves_udp(gateway, listener):
                udp_ports.append((gateway.resource.ref, listener.port))
            # A listener that is not served, for example for lack of a certificate, has no fronts.
            if not listener.fronts:
                continue
            rules = variants.at(gateway, listener)
            size = max(size, rules.size)
            if plan.resolved.is_true:
                plan.resolved = rules.resolved
            part = _host_part(route.ref, rules, listener)
            for name in names:
                inputs.dependencies |= dict.fromkeys(gateway.rival_facts(listener, name))
                # Of the listeners on one port, only the one that best matches a host name gets its requests.
                if gateway.is_most_specific(listener, name):
                    exposed = part._replace(exposure=exposure.of(name or ANY_HOST))
                    hosts.update((HostKey(front, name), exposed) for front in listener.fronts)
    if len(hosts) * size > _BYTES_MAX:
        raise RouteTooLarge(
            f"With a copy for each port and hostname, its rules have more than {_BYTES_MAX} bytes"
        )
    # If two routes conflict in the table, the older one wins.
    plan.table_entry = SourceRoutes(
        source=str(route.ref),
        created=route.created,
        hosts=hosts,
    )
    if udp_ports and isinstance(variants.default, _StreamRules):
        plan.udp = UdpRoute(route.created, udp_ports, variants.default.backends)


def _serves_udp(gateway: GatewayPlan, listener: Listener) -> bool:
    return listener.is_udp and listener.accepted.is_true and listener.port in gateway.udp_ports


def _host_part(route: ResourceRef, rules: RouteRules | _StreamRules, listener: Listener) -> HostPart:
    """Returns what a route contributes to each of its hosts at a listener."""
    if isinstance(rules, _StreamRules):
        stream = routes.Stream(source=str(route), backends=rules.backends, terminates_tls=listener.has_tls)
        return HostPart(stream=stream)
    settings = listener.client_certificates
    if settings is None:
        return HostPart(rules=rules.rules)
    protected = [_with_client_certificates(rule, settings) for rule in rules.rules]
    return HostPart(rules=protected, tls=routes.HostTls(client_certificates=settings))


def _with_client_certificates(ranked: RankedRule, settings: routes.ClientCertificates) -> RankedRule:
    # `encoded` is a Host with only this rule.
    (rule,) = unguard_rules(routes.Host.FromString(ranked.encoded)).rules
    client_certificates.require(rule, settings)
    return ranked._replace(encoded=rank_rule(rule).encoded)


def _match_parent(
    route: ParsedResource, parent: _Parent, inputs: PlanInputs
) -> tuple[ConditionValue, list[tuple[Listener, list[str]]]]:
    """Returns the condition Accepted for one parentRef, and each matching listener with its host names."""
    gateway = parent.gateway
    kind = parent.ref.kind
    refusal = gateway.listener_sets[parent.ref].refusal if kind == LISTENER_SET else None
    if refusal is not None:
        return ConditionValue(
            False, "NoMatchingParent", f"The ListenerSet is not attached. {refusal.message}"
        ), []
    section = parent.spec.get("sectionName")
    port = parent.spec.get("port")
    named = [
        each
        for each in gateway.listeners_of(parent.ref)
        if section in (None, each.name) and port in (None, each.port)
    ]
    if not named:
        criteria = []
        if section:
            criteria.append(f'the name "{section}"')
        if port:
            criteria.append(f"port {port}")
        wanted = " and ".join(criteria)
        return ConditionValue(False, "NoMatchingParent", f"The {kind} has no listener with {wanted}"), []
    allowing = [each for each in named if _allows(each, route.ref, inputs)]
    if not allowing:
        message = f'No listener allows {route.ref.kind}s of the namespace "{route.ref.namespace}"'
        return ConditionValue(False, "NotAllowedByListeners", message), []
    matching = []
    for listener in allowing:
        shared = (intersection(listener.hostname, name) for name in route.spec.get("hostnames") or ("",))
        if names := [name for name in shared if name is not None]:
            matching.append((listener, names))
    if not matching:
        message = f"No hostname of the route matches {' or '.join(each.hostname for each in allowing)}"
        return ConditionValue(False, "NoMatchingListenerHostname", message), []
    message = "The route is attached"
    if not any(each.fronts or _serves_udp(gateway, each) for each, _ in matching):
        message += f", but its listeners are not served: see the {kind}'s status"
    return ConditionValue(True, "Accepted", message), matching


def _allows(listener: Listener, route: ResourceRef, inputs: PlanInputs) -> bool:
    return route.kind in listener.kinds and allows_namespace(
        listener.namespaces, listener.owner.namespace, route.namespace, inputs
    )
