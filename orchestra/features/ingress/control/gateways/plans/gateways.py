"""Computes the plans of GatewayClasses and Gateways: their conditions, listening ports and certificates.

Clients can reach a Gateway's port 443 by two fronts:

- The Gateway's own front. Clients connect to port 443 of the Gateway's Service, which forwards to a "target
  port" on the proxies that is allocated to this front alone.
- A "node front". Clients connect to port 443 of a node's own address, which Ingresses and other Gateways
  share. Gateways use it only if the cluster has no "pool": IP addresses to assign to LoadBalancer Services.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from ipaddress import ip_address
from typing import NamedTuple

from orchestra.features.ingress.control.gateways.plans.gateway_tls import (
    BackendIdentity,
    FrontendTls,
    backend_identity,
)
from orchestra.features.ingress.control.gateways.plans.hostnames import most_specific, wider_names
from orchestra.features.ingress.control.gateways.plans.inputs import (
    ConditionValue,
    Fact,
    ParsedResource,
    PlanInputs,
    ResourceRef,
)
from orchestra.features.ingress.control.gateways.plans.listener_sets import (
    ListenerSetPlan,
    attach_listener_sets,
    refuse_listener_sets,
)
from orchestra.features.ingress.control.gateways.plans.listeners import (
    Listener,
    evaluate_listeners,
    refuse_conflicting,
)
from orchestra.features.ingress.control.gateways.plans.node_access import (
    Age,
    NodeAccess,
    reservations_of,
    why_port_closed,
)
from orchestra.features.ingress.control.gateways.plans.target_ports import FREE_PORT_FACT, TargetPorts
from orchestra.features.ingress.control.route_table import node_front_name
from orchestra.objects.network.gateways import CONTROLLER, NODE_PORTS_ANNOTATION
from orchestra.objects.validation.addresses import ip_problem
from orchestra.pb import routes_v1_pb2 as routes


class ClassPlan(NamedTuple):
    """The plan of a GatewayClass whose controller is Orchestra."""

    generation: int
    accepted: ConditionValue
    # The ports that its Gateways may use for node fronts. They are unrelated to a Service's NodePorts.
    node_ports: frozenset[int]


def plan_class(resource: ParsedResource) -> ClassPlan | None:
    """Plans a GatewayClass. Returns None for the class of another controller."""
    if resource.spec["controllerName"] != CONTROLLER:
        return None
    accepted = ConditionValue(True, "Accepted", "Orchestra serves the Gateways of this class")
    words = resource.metadata.annotations.get(NODE_PORTS_ANNOTATION, "80,443").replace(",", " ").split()
    ports = [int(word) for word in words if word.isdecimal() and len(word) < 6]
    if "parametersRef" in resource.spec:
        accepted = ConditionValue(
            False, "InvalidParameters", "Orchestra takes no parameters: remove parametersRef"
        )
    elif len(ports) < len(words):
        message = f'The annotation {NODE_PORTS_ANNOTATION} is no list of ports such as "80,443,8080"'
        accepted = ConditionValue(False, "InvalidParameters", message)
    return ClassPlan(resource.metadata.generation, accepted, frozenset(ports))


@dataclass(slots=True)
class GatewayPlan:
    """The plan of a Gateway of one of Orchestra's classes."""

    resource: ParsedResource
    # Its own listeners, followed by those of its ListenerSets that conflict with no earlier listener.
    listeners: Sequence[Listener]
    accepted: ConditionValue
    # Its client certificate for backends.
    identity: BackendIdentity
    # Its condition InsecureFrontendValidationMode, if it has one.
    insecure_mode: ConditionValue | None
    # The plans of all ListenerSets that name it.
    listener_sets: Mapping[ResourceRef, ListenerSetPlan] = field(default_factory=dict)
    # The values of spec.addresses.
    requested_addresses: Sequence[str] = ()
    # Its own fronts, by port.
    fronts: dict[int, routes.Front] = field(default_factory=dict)
    # The node fronts that also serve it, by port. It is empty if the cluster has a load-balancer pool.
    node_fronts: dict[int, routes.Front] = field(default_factory=dict)
    # The host names and ports that it occupies on the node fronts.
    node_reservations: dict[Fact, Age] = field(default_factory=dict)
    # The ports of its UDP listeners, which have no fronts, and those of them that are also published on the
    # nodes' addresses.
    udp_ports: list[int] = field(default_factory=list)
    udp_node_ports: list[int] = field(default_factory=list)
    # Without a pool: why node fronts do not serve all its ports, as a sentence without a full stop, or "".
    why_not_on_node_fronts: str = ""
    # The listeners' host names, by port. A listener with an error is included, unless its protocol is
    # unsupported, so that requests for a broken listener "a.b.c" do not go to the listener "*.b.c".
    hostnames_by_port: dict[int, set[str]] = field(default_factory=dict)

    def listeners_of(self, owner: ResourceRef) -> Sequence[Listener]:
        """Returns all listeners that the Gateway itself, or one of its ListenerSets, declares."""
        if owner == self.resource.ref:
            return self.listeners[: len(self.resource.spec["listeners"])]
        return self.listener_sets[owner].listeners

    def fronts_at(self, port: int) -> list[routes.Front]:
        """Returns the fronts that serve one of its ports."""
        return [fronts[port] for fronts in (self.fronts, self.node_fronts) if port in fronts]

    def route_inputs(self) -> dict[Fact, object]:
        """Returns the facts on which routes depend, each with a value that changes if those routes have to.

        All routes of the Gateway depend on the first fact. A ListenerSet changes only the others, so that it
        does not cause the routes of other ListenerSets to be planned again.
        """
        ref = self.resource.ref
        shared = self.listeners_of(ref), self.udp_ports, self.identity.pem, self._allows_listener_sets
        facts: dict[Fact, object] = {ref: (shared, self.resource.exposure_choice)}
        for listener_set, plan in self.listener_sets.items():
            facts[listener_set] = plan.listeners, plan.refusal
        for port, names in self.hostnames_by_port.items():
            facts |= {("listener host", ref, port, name): True for name in names}
        return facts

    @property
    def _allows_listener_sets(self) -> bool:
        return "allowedListeners" in self.resource.spec

    def rival_facts(self, listener: Listener, name: str) -> Iterator[Fact]:
        """Yields the facts that change if a ListenerSet takes a host name from a listener, or returns it."""
        if self._allows_listener_sets:
            for hostname in (name, *wider_names(name)):
                if hostname == listener.hostname:
                    return
                yield "listener host", self.resource.ref, listener.port, hostname

    def is_most_specific(self, listener: Listener, name: str) -> bool:
        """Whether the requests for a host name belong to this listener, and not to a more specific one."""
        return most_specific(self.hostnames_by_port[listener.port], name) == listener.hostname


def plan_gateway(
    resource: ParsedResource,
    listener_sets: Sequence[ParsedResource],
    gateway_class: ClassPlan,
    inputs: PlanInputs,
    ports: TargetPorts,
    others: Mapping[ResourceRef, GatewayPlan],
) -> GatewayPlan:
    """Plans a Gateway, and allocates the target ports of its fronts. `others` has all Gateways' plans."""
    frontend = FrontendTls(resource, inputs)
    listeners = evaluate_listeners(resource, frontend, inputs)
    refuse_conflicting(listeners)
    accepted = _unsupported_condition(resource, gateway_class) or _accepted_condition(listeners)
    plan = GatewayPlan(
        resource, listeners, accepted, backend_identity(resource, inputs), frontend.insecure_mode()
    )

    access = None
    if accepted.is_true and not inputs.has_pool():
        access = NodeAccess(
            resource,
            listeners,
            listener_sets,
            gateway_class.node_ports,
            inputs,
            reservations_by=lambda other: others[other].node_reservations,
        )
    if not accepted.is_true:
        plan.listener_sets = refuse_listener_sets(listener_sets)
    elif listener_sets:
        why_unavailable = (lambda listener: "") if access is None else access.why_cannot_join
        plan.listener_sets = attach_listener_sets(
            resource, listeners, listener_sets, frontend, inputs, why_unavailable
        )
    for listener in listeners:
        if listener.is_supported and not listener.is_udp:
            plan.hostnames_by_port.setdefault(listener.port, set()).add(listener.hostname)
    if not plan.accepted.is_true:
        return plan
    values = (each.get("value") for each in resource.spec.get("addresses", ()))
    plan.requested_addresses = list(dict.fromkeys(str(ip_address(value)) for value in values if value))
    for listener in _accepted_listeners(plan):
        target_port = ports.target(resource.ref, listener.port)
        if target_port is None:
            # All target ports are taken. Depend on this fact, to be planned again when one becomes free.
            inputs.dependencies[FREE_PORT_FACT] = None
            listener.accepted = ConditionValue(
                False, "PortUnavailable", "Other Gateways have all ports of the proxy"
            )
            continue
        if listener.port not in plan.fronts:
            name = f"{resource.ref.namespace}/{resource.ref.name}/{listener.port}"
            plan.fronts[listener.port] = _new_front(name, listener, target_port)
    plan.accepted = _accepted_condition(plan.listeners_of(resource.ref))
    plan.udp_ports = [each.port for each in listeners if each.is_udp and each.accepted.is_true]
    if access is not None:
        _assign_udp_node_ports(plan, gateway_class)
        _assign_node_fronts(plan, access)
    for listener in _accepted_listeners(plan):
        fronts = plan.fronts_at(listener.port)
        listener.fronts = () if listener.certificate_error else tuple(front.name for front in fronts)
        if listener.certificates and not listener.hostname:
            for front in fronts:
                front.default_certificate = listener.certificates[0].certificate.name
    return plan


def _new_front(name: str, listener: Listener, target_port: int = 0) -> routes.Front:
    is_tcp = listener.protocol == "TCP"
    return routes.Front(
        name=name, port=listener.port, target_port=target_port, tls=listener.is_on_tls_port, tcp=is_tcp
    )


def _accepted_listeners(plan: GatewayPlan) -> list[Listener]:
    """Returns the accepted listeners that the proxies serve, which are all but the UDP listeners."""
    return [each for each in plan.listeners if each.accepted.is_true and not each.is_udp]


def _unsupported_condition(resource: ParsedResource, gateway_class: ClassPlan) -> ConditionValue | None:
    """Returns the false condition Accepted if the class or the spec is not supported, and otherwise None."""
    if not gateway_class.accepted.is_true:
        return ConditionValue(
            False, "InvalidParameters", f"The class is not accepted. {gateway_class.accepted.message}"
        )
    if "parametersRef" in resource.spec.get("infrastructure", {}):
        message = "Orchestra takes no parameters: remove infrastructure.parametersRef"
        return ConditionValue(False, "InvalidParameters", message)
    for address in resource.spec.get("addresses", ()):
        if (kind := address.get("type", "IPAddress")) != "IPAddress":
            message = f"An address of the type {kind} is not supported: only IPAddress is"
            return ConditionValue(False, "UnsupportedAddress", message)
        if address.get("value") and ip_problem(address["value"]):
            return ConditionValue(False, "UnsupportedAddress", f'"{address["value"]}" is no IP address')
    return None


def _accepted_condition(listeners: Sequence[Listener]) -> ConditionValue:
    """Returns the Gateway's condition Accepted, which is true if at least one listener is accepted."""
    refused = [each for each in listeners if not each.accepted.is_true]
    if not refused:
        return ConditionValue(True, "Accepted", "The Gateway is valid")
    names = ", ".join(each.name for each in refused)
    message = f"These listeners are not accepted: {names}. {refused[0].accepted.message}"
    return ConditionValue(len(refused) < len(listeners), "ListenersNotValid", message)


def _assign_udp_node_ports(plan: GatewayPlan, gateway_class: ClassPlan) -> None:
    """Chooses the UDP ports to publish. If two Gateways publish a port, the nodes serve the older Service."""
    for port in plan.udp_ports:
        if port in gateway_class.node_ports:
            plan.udp_node_ports.append(port)
        else:
            plan.why_not_on_node_fronts = why_port_closed(port)


def _assign_node_fronts(plan: GatewayPlan, access: NodeAccess) -> None:
    """Gives a Gateway its node fronts, unless it conflicts with an older Gateway on any of them."""
    if access.why_displaced:
        plan.why_not_on_node_fronts = access.why_displaced
        return
    for listener in _accepted_listeners(plan):
        if why := access.why_port_unusable(listener):
            plan.why_not_on_node_fronts = why
            continue
        if listener.port not in plan.node_fronts:
            plan.node_fronts[listener.port] = _new_front(node_front_name(listener.port), listener)
        age = access.age_of(listener)
        for fact in reservations_of(listener):
            plan.node_reservations[fact] = min(age, plan.node_reservations.get(fact, age))
