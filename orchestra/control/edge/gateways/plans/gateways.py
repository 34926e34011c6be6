"""The plan of a GatewayClass and of a Gateway: its fronts, its certificates, and its place on the nodes."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import field
from ipaddress import ip_address
from itertools import islice
from typing import Final, NamedTuple

from orchestra.base.records import dataclass
from orchestra.control.edge.gateways.plans.hostnames import most_specific, wider
from orchestra.control.edge.gateways.plans.inputs import Fact, Facts, Given, Ref, Verdict
from orchestra.control.edge.gateways.plans.listeners import Listener, judge_listeners
from orchestra.control.edge.gateways.plans.target_ports import FREE_PORT, TargetPorts
from orchestra.control.edge.route_table import HostKey, HostPart, SourceRoutes, node_front_name
from orchestra.objects.names import dns_subdomain
from orchestra.objects.network.gateways import CONTROLLER, NODE_PORTS_ANNOTATION
from orchestra.objects.validation.addresses import ip_problem
from orchestra.pb import routes_v1_pb2 as routes

# Ingresses share these ports of the nodes, so each has one protocol.
_WEB_PORTS: Final = {80: "HTTP", 443: "HTTPS"}
# How many names of a listener's further certificates are served.
_NAMES_MAX: Final = 100
# The age of a Gateway's claim to a front of the nodes: the Ingresses' default certificate comes first.
_YOUNGEST: Final = 1 << 62


class ClassPlan(NamedTuple):
    """A GatewayClass of Orchestra."""

    generation: int
    accepted: Verdict
    # The ports of the nodes that its Gateways may have.
    node_ports: frozenset[int]


def plan_class(given: Given) -> ClassPlan | None:
    """Returns None for the class of another controller."""
    if given.spec["controllerName"] != CONTROLLER:
        return None
    accepted = Verdict(True, "Accepted", "Orchestra serves the Gateways of this class")
    words = given.metadata.annotations.get(NODE_PORTS_ANNOTATION, "80,443").replace(",", " ").split()
    ports = [int(word) for word in words if word.isdecimal() and len(word) < 6]
    if "parametersRef" in given.spec:
        accepted = Verdict(False, "InvalidParameters", "Orchestra takes no parameters: remove parametersRef")
    elif len(ports) < len(words):
        message = f'The annotation {NODE_PORTS_ANNOTATION} is no list of ports such as "80,443,8080"'
        accepted = Verdict(False, "InvalidParameters", message)
    return ClassPlan(given.metadata.generation, accepted, frozenset(ports))


@dataclass(slots=True)
class GatewayPlan:
    """A Gateway of one of Orchestra's classes."""

    given: Given
    listeners: Sequence[Listener]
    accepted: Verdict
    # The values of spec.addresses.
    wished: Sequence[str] = ()
    # Its own fronts, and the fronts of the nodes that serve it too, by port.
    fronts: dict[int, routes.Front] = field(default_factory=dict)
    shared: dict[int, routes.Front] = field(default_factory=dict)
    # Without a pool: why the nodes' ports do not serve all of it, as a sentence without a full stop.
    why_unshared: str = ""
    # The listeners' host names, by port. One that is not served still keeps its name from the others.
    names: dict[int, set[str]] = field(default_factory=dict)

    @property
    def age(self) -> tuple[int, Ref]:
        """Sorts Gateways from the oldest."""
        return self.given.created, self.given.ref

    def is_for(self, listener: Listener, name: str) -> bool:
        """Whether the requests for a name belong to this listener, and not to a more specific one."""
        return most_specific(self.names[listener.port], name) == listener.hostname


def plan_gateway(
    given: Given, its_class: ClassPlan, facts: Facts, ports: TargetPorts, others: Mapping[Ref, GatewayPlan]
) -> GatewayPlan:
    """Plans a Gateway, and takes target ports for it."""
    listeners = judge_listeners(given, facts)
    plan = GatewayPlan(given, listeners, _refusal(given, its_class) or _by_listeners(listeners))
    for listener in listeners:
        if listener.accepted.reason != "UnsupportedProtocol":
            plan.names.setdefault(listener.port, set()).add(listener.hostname)
    if not plan.accepted.holds:
        return plan
    values = (each.get("value") for each in given.spec.get("addresses", ()))
    plan.wished = list(dict.fromkeys(str(ip_address(value)) for value in values if value))
    for listener in _accepted(plan):
        if (target := ports.target(given.ref, listener.port)) is None:
            facts.read[FREE_PORT] = None
            listener.accepted = Verdict(
                False, "PortUnavailable", "Other Gateways have all ports of the proxy"
            )
            continue
        name = f"{given.ref.namespace}/{given.ref.name}/{listener.port}"
        front = routes.Front(name=name, port=listener.port, target_port=target, tls=listener.has_tls)
        plan.fronts[listener.port] = front
    plan.accepted = _by_listeners(listeners)
    if not facts.has_pool():
        _share(plan, its_class, facts, lambda other: other in others and others[other].age < plan.age)
    for listener in _accepted(plan):
        its = _fronts_at(plan, listener.port)
        listener.fronts = () if listener.uncertified else tuple(front.name for front in its)
        for front in its if listener.certificates and not listener.hostname else ():
            front.default_certificate = listener.certificates[0].certificate.name
    return plan


def _accepted(plan: GatewayPlan) -> list[Listener]:
    return [each for each in plan.listeners if each.accepted.holds]


def _fronts_at(plan: GatewayPlan, port: int) -> list[routes.Front]:
    return [fronts[port] for fronts in (plan.fronts, plan.shared) if port in fronts]


def _refusal(given: Given, its_class: ClassPlan) -> Verdict | None:
    if not its_class.accepted.holds:
        return Verdict(False, "InvalidParameters", f"The class is not accepted. {its_class.accepted.message}")
    if "parametersRef" in given.spec.get("infrastructure", {}):
        message = "Orchestra takes no parameters: remove infrastructure.parametersRef"
        return Verdict(False, "InvalidParameters", message)
    for address in given.spec.get("addresses", ()):
        if (kind := address.get("type", "IPAddress")) != "IPAddress":
            message = f"An address of the type {kind} is not supported: only IPAddress is"
            return Verdict(False, "UnsupportedAddress", message)
        if address.get("value") and ip_problem(address["value"]):
            return Verdict(False, "UnsupportedAddress", f'"{address["value"]}" is no IP address')
    return None


def _by_listeners(listeners: Sequence[Listener]) -> Verdict:
    refused = [each for each in listeners if not each.accepted.holds]
    if not refused:
        return Verdict(True, "Accepted", "The Gateway is valid")
    names = ", ".join(each.name for each in refused)
    message = f"These listeners are not accepted: {names}. {refused[0].accepted.message}"
    return Verdict(len(refused) < len(listeners), "ListenersNotValid", message)


def _share(plan: GatewayPlan, its_class: ClassPlan, facts: Facts, is_older: Callable[[Ref], bool]) -> None:
    """Serves a Gateway on the nodes' ports too, unless an older one has some of its hosts there."""
    shared = {}
    for listener in _accepted(plan):
        port = listener.port
        name = listener.hostname
        if port not in its_class.node_ports:
            plan.why_unshared = (
                f"Port {port} is not open on the nodes: the class's annotation {NODE_PORTS_ANNOTATION} "
                "does not name it"
            )
            continue
        if _WEB_PORTS.get(port, listener.protocol) != listener.protocol:
            plan.why_unshared = f"Port {port} of the nodes is only for {_WEB_PORTS[port]}"
            continue
        rivals: list[Fact] = [("node host", port, each) for each in (name, *wider(name))]
        rivals += ("node hosts below", port, name), ("node port", port, not listener.has_tls)
        if older := next(
            (other for fact in rivals for other in facts.stating(fact) if is_older(other)), None
        ):
            plan.why_unshared = (
                f"The nodes do not serve it, because the older Gateway {older.namespace}/{older.name} has "
                f"port {port} there: give both different hostnames, or the masters a --load-balancer-pool"
            )
            return
        shared[port] = routes.Front(name=node_front_name(port), port=port, tls=listener.has_tls)
    plan.shared = shared


def stated_by_gateway(plan: GatewayPlan) -> Iterator[Fact]:
    """The hosts that a Gateway has on the nodes' ports, for the plans of younger ones."""
    for listener in _accepted(plan):
        if listener.port in plan.shared:
            yield "node port", listener.port, listener.has_tls
            yield "node host", listener.port, listener.hostname
            yield from (("node hosts below", listener.port, each) for each in wider(listener.hostname))


def sources_of(gateway: Ref) -> tuple[str, str]:
    """The names under which `asked_by_gateway` puts a Gateway into the table."""
    return str(gateway), f"{gateway}/nodes"


def asked_by_gateway(plan: GatewayPlan) -> tuple[SourceRoutes, SourceRoutes]:
    """A Gateway's own fronts with its listeners' hosts, and its claim to fronts of the nodes."""
    hosts: dict[HostKey, HostPart] = {}
    certificates = {}
    for listener in plan.listeners:
        if listener.hostname not in plan.names.get(listener.port, ()):
            continue
        served = listener.certificates if listener.fronts else ()
        certificates.update({each.certificate.name: each.certificate for each in served})
        is_inside = any(name in plan.names[listener.port] for name in wider(listener.hostname))
        for front in _fronts_at(plan, listener.port):
            if front.tls != listener.has_tls or not (served or is_inside):
                continue
            for name, certificate in _further_names(plan, listener) if served else ():
                hosts.setdefault(HostKey(front.name, name, name.startswith("*")), HostPart((), certificate))
            first = served[0].certificate.name if served else ""
            hosts[HostKey(front.name, listener.hostname)] = HostPart((), first, ends_search=is_inside)
    own, shared = sources_of(plan.given.ref)
    return (
        SourceRoutes(own, plan.given.created, hosts, [*plan.fronts.values()], [*certificates.values()]),
        SourceRoutes(shared, _YOUNGEST, fronts=[*plan.shared.values()]),
    )


def _further_names(plan: GatewayPlan, listener: Listener) -> Iterable[tuple[str, str]]:
    """The names for which only a later certificate of a listener is valid, each with that certificate."""
    first, *further = listener.certificates
    named = ((name, each.certificate.name) for each in further for name in sorted(each.names))
    return [
        (name, certificate)
        for name, certificate in islice(named, _NAMES_MAX)
        if not dns_subdomain(name.removeprefix("*."))
        and not first.covers(name)
        and plan.is_for(listener, name)
    ]
