"""Computes the part of a Gateway's status that depends on the nodes: addresses and Programmed conditions."""

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from orchestra.features.ingress.control.gateways.plans.gateways import GatewayPlan
from orchestra.features.ingress.control.gateways.plans.inputs import ConditionValue, Json
from orchestra.features.ingress.control.gateways.plans.listener_sets import ListenerSetPlan
from orchestra.features.ingress.control.gateways.plans.listeners import Listener
from orchestra.objects.network.published_ports import ports_condition
from orchestra.objects.validation.addresses import ip_problem
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.features.ingress.control.proxies import FrontStatus

# The limit of status.addresses in the Gateway's CustomResourceDefinition.
_ADDRESSES_MAX: Final = 16
_SERVED: Final = ConditionValue(True, "Programmed", "The listener is served")


class ObservedGateway(NamedTuple):
    """The observed state from which a Gateway's status is computed."""

    # By the front's name.
    front_statuses: Mapping[str, "FrontStatus"]
    # Its Service, or why it has none.
    service: core.Service | str
    # Returns why a proxy has refused the certificate with this name, or "".
    refusal_reason: Callable[[str], str]
    # The time, in seconds since the Unix epoch, at which the certificates have to be valid.
    now: int
    # The Service that publishes its UDP ports on the nodes, or why it has none, or "" if it needs none.
    udp_service: core.Service | str = ""


class ProgrammedStatus(NamedTuple):
    """The part of a Gateway's status that depends on the nodes."""

    # The entries of status.addresses: first the addresses of nodes, and then those of the Service.
    addresses: list[Json]
    programmed: ConditionValue
    # The condition Programmed of each listener, by its name.
    listeners: dict[str, ConditionValue]
    # The condition ResolvedRefs of each listener, by its name. It turns false when a certificate expires.
    resolved: dict[str, ConditionValue]


def programmed_status(plan: GatewayPlan, observed: ObservedGateway) -> ProgrammedStatus:
    """Returns a Gateway's addresses and its conditions Programmed.

    A Gateway is programmed if a node serves one of its listeners, and clients have an address for it. It is
    not programmed while one of its certificates has expired or is not valid yet.
    """
    own_listeners = plan.listeners_of(plan.resource.ref)
    listeners = {each.name: _listener_programmed(plan, each, observed) for each in own_listeners}
    resolved_refs = {each.name: _listener_resolved(each, observed.now) for each in own_listeners}
    if not plan.accepted.is_true:
        return ProgrammedStatus(
            [], ConditionValue(False, "Invalid", plan.accepted.message), listeners, resolved_refs
        )
    addresses = [*_node_addresses(plan, observed), *_service_addresses(plan, observed)]
    unusable = [each for each in plan.requested_addresses if each not in addresses]
    notes = _unserved_notes(listeners)
    if (failure := _listeners_failure(own_listeners, listeners, observed.now)) is not None:
        programmed = failure
    elif unusable:
        message = (
            f"The address {unusable[0]} cannot be used: a Gateway can have one free address of the masters' "
            "--load-balancer-pool"
        )
        programmed = ConditionValue(False, "AddressNotUsable", message)
    elif not addresses:
        programmed = ConditionValue(False, "AddressNotAssigned", _why_no_address(observed.service))
    else:
        notes += filter(
            None, (plan.why_not_on_node_fronts, _node_front_remark(plan, observed), _udp_remark(observed))
        )
        if isinstance(observed.service, str):
            notes.append(_why_no_address(observed.service))
        programmed = ConditionValue(True, "Programmed", ". ".join(["The Gateway is served", *notes]))
    shown = [each for each in addresses if each in plan.requested_addresses or not plan.requested_addresses][
        :_ADDRESSES_MAX
    ]
    typed = [{"type": "Hostname" if ip_problem(each) else "IPAddress", "value": each} for each in shown]
    return ProgrammedStatus(typed, programmed, listeners, resolved_refs)


def listener_set_programmed(
    plan: GatewayPlan, listener_set: ListenerSetPlan, observed: ObservedGateway, *, has_address: bool
) -> ProgrammedStatus:
    """Returns the conditions Programmed of a Gateway's ListenerSet, which has no addresses of its own."""
    listeners = {each.name: _listener_programmed(plan, each, observed) for each in listener_set.listeners}
    resolved_refs = {each.name: _listener_resolved(each, observed.now) for each in listener_set.listeners}
    accepted = listener_set.accepted
    if not accepted.is_true:
        programmed = accepted
    elif (failure := _listeners_failure(listener_set.listeners, listeners, observed.now)) is not None:
        programmed = failure
    elif not has_address:
        programmed = ConditionValue(
            False, "ParentNotProgrammed", "The Gateway has no address: see its status"
        )
    else:
        message = ". ".join(["The ListenerSet is served", *_unserved_notes(listeners)])
        programmed = ConditionValue(True, "Programmed", message)
    return ProgrammedStatus([], programmed, listeners, resolved_refs)


def _unserved_notes(programmed: Mapping[str, ConditionValue]) -> list[str]:
    """Returns a sentence about the first listener that is not served, if there is one."""
    notes = [
        f'The listener "{name}" is not served. {each.message}'
        for name, each in programmed.items()
        if not each.is_true
    ]
    return notes[:1]


def _listeners_failure(
    listeners: Sequence[Listener], programmed: Mapping[str, ConditionValue], now: int
) -> ConditionValue | None:
    """Returns the false condition Programmed for the owner of these listeners, if they cause it."""
    for listener in listeners:
        if why := _why_certificate_invalid(listener, now):
            return ConditionValue(False, "Invalid", f'Clients refuse the listener "{listener.name}". {why}')
    if any(each.is_true for each in programmed.values()):
        return None
    return ConditionValue(False, programmed[listeners[0].name].reason, _unserved_notes(programmed)[0])


def _listener_resolved(listener: Listener, now: int) -> ConditionValue:
    # `listener.resolved` does not consider the dates of the certificates.
    why = _why_certificate_invalid(listener, now)
    return ConditionValue(False, "InvalidCertificateRef", why) if why else listener.resolved


def next_certificate_change(plan: GatewayPlan, now: int) -> int | None:
    """Returns the next Unix time at which a certificate of a Gateway expires or becomes valid, if any."""
    changes = (
        each.next_validity_change(now) for listener in plan.listeners for each in listener.certificates
    )
    return min(filter(None, changes), default=None)


def _why_certificate_invalid(listener: Listener, now: int) -> str:
    """Returns why one of a listener's certificates is not valid at this time, or "".

    The proxy still serves such a certificate, as it does for an Ingress, because some clients accept it.
    """
    for each in listener.certificates:
        if why := each.why_invalid(now):
            secret_name = each.certificate.name
            return f'The certificate of the Secret "{secret_name}" {why}'
    return ""


def _listener_programmed(plan: GatewayPlan, listener: Listener, observed: ObservedGateway) -> ConditionValue:
    if listener.conflicted.is_true:
        return listener.accepted
    for condition in (listener.accepted, plan.accepted):
        if not condition.is_true:
            return ConditionValue(False, "Invalid", condition.message)
    if listener.is_udp:
        if isinstance(observed.service, str):
            return ConditionValue(False, "Pending", _why_no_address(observed.service))
        return _SERVED
    if listener.certificate_error:
        return listener.certificate_error
    if why := _why_certificate_invalid(listener, observed.now):
        return ConditionValue(False, "Invalid", why)
    for name in (each.certificate.name for each in listener.certificates):
        if why := observed.refusal_reason(name):
            return ConditionValue(False, "Invalid", f"The proxy has refused the certificate {name}: {why}")
    serving = [observed.front_statuses[front] for front in listener.fronts]
    if not any(each.nodes for each in serving):
        return ConditionValue(
            False, "Pending", f"No node serves port {listener.port}: {serving[0].why_unserved}"
        )
    return _SERVED


def _node_addresses(plan: GatewayPlan, observed: ObservedGateway) -> list[str]:
    """Returns the addresses of the nodes on which clients can reach all ports of a Gateway."""
    if plan.node_fronts.keys() != plan.fronts.keys() or plan.udp_node_ports != plan.udp_ports:
        return []
    if not plan.udp_ports:
        return _proxy_addresses(plan, observed)
    service = observed.udp_service
    published = [] if isinstance(service, str) else [each.ip for each in service.status.loadBalancer.ingress]
    if not plan.fronts:
        return published
    return _proxy_addresses(plan, observed) if published else []


def _proxy_addresses(plan: GatewayPlan, observed: ObservedGateway) -> list[str]:
    """Returns the addresses of the nodes whose proxies serve all node fronts of a Gateway."""
    # A node that has to listen on another port, such as 8080 in place of 80, does not count.
    nodes_of_first_port, *nodes_of_other_ports = (
        [node.public_addresses for node in observed.front_statuses[front.name].nodes if node.port == port]
        for port, front in plan.node_fronts.items()
    )
    # Each node is represented by its addresses.
    serving_all_ports = [
        addresses
        for addresses in nodes_of_first_port
        if all(addresses in nodes for nodes in nodes_of_other_ports)
    ]
    return list(dict.fromkeys(address for addresses in serving_all_ports for address in addresses))


def _service_addresses(plan: GatewayPlan, observed: ObservedGateway) -> Sequence[str]:
    """Returns the addresses of a Gateway's Service.

    A load balancer's address is returned even before a node serves the Gateway, so that DNS records and
    certificates can already be set up for it.
    """
    service = observed.service
    if isinstance(service, str):
        return ()
    if service.spec.type == "LoadBalancer":
        return [each.ip or each.hostname for each in service.status.loadBalancer.ingress]
    is_served = any(observed.front_statuses[front.name].nodes for front in plan.fronts.values())
    return service.spec.clusterIPs if is_served or plan.udp_ports else ()


def _why_no_address(service: core.Service | str) -> str:
    if isinstance(service, str):
        return f"The Gateway's Service cannot be written: {service}"
    return f'The Service "{service.metadata.name}" has no address yet: see its events'


def _node_front_remark(plan: GatewayPlan, observed: ObservedGateway) -> str:
    """Returns a remark if the nodes serve a node front on another port number or not at all, or else ""."""
    for port, front in plan.node_fronts.items():
        serving = observed.front_statuses[front.name]
        if not serving.nodes:
            return f"Port {port} of the nodes is not served: {serving.why_unserved}"
        if all(node.port != port for node in serving.nodes):
            return f"Node {serving.nodes[0].name} serves port {port} at its port {serving.nodes[0].port}"
    return ""


def _udp_remark(observed: ObservedGateway) -> str:
    """Returns a remark if the nodes do not publish the UDP ports that they should, or else ""."""
    service = observed.udp_service
    if isinstance(service, str):
        return f"The nodes do not serve its UDP ports: {service}" if service else ""
    condition = ports_condition(service)
    return (
        condition.message.removesuffix(".") if condition is not None and condition.status == "False" else ""
    )
