"""Where a Gateway is really served: its addresses and its conditions Programmed."""

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from orchestra.control.edge.gateways.plans.gateways import GatewayPlan
from orchestra.control.edge.gateways.plans.inputs import Json, Verdict
from orchestra.control.edge.gateways.plans.listeners import Listener
from orchestra.objects.validation.addresses import ip_problem
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.control.edge.proxies import FrontStatus

# The limit of the definition.
_ADDRESSES_MAX: Final = 16


class Observed(NamedTuple):
    """What has come of a Gateway's plan."""

    # By the name of each of its fronts.
    serving: Mapping[str, "FrontStatus"]
    # Its Service, or why it has none.
    service: core.Service | str
    # Returns why a proxy has left out a certificate, or "".
    refusal_reason: Callable[[str], str]
    # The time, in seconds since the Unix epoch, at which the certificates have to be valid.
    now: int


class Reach(NamedTuple):
    """The part of a Gateway's status that depends on the nodes."""

    # As in the status, the most useful first.
    addresses: list[Json]
    programmed: Verdict
    # The condition Programmed of each listener, by its name.
    listeners: dict[str, Verdict]
    # Likewise the condition ResolvedRefs, which also changes when a certificate expires.
    resolved: dict[str, Verdict]


def reach_of(plan: GatewayPlan, observed: Observed) -> Reach:
    """A Gateway is programmed if a node serves one of its listeners, and clients have an address for it.

    It is not programmed while clients refuse one of the certificates that it serves because of its dates.
    """
    listeners = {each.name: _programmed(plan, each, observed) for each in plan.listeners}
    resolved = {each.name: each.resolved for each in plan.listeners}
    outdated = []
    for listener in plan.listeners:
        if why := _why_outdated(listener, observed.now):
            resolved[listener.name] = Verdict(False, "InvalidCertificateRef", why)
            outdated.append(f'Clients refuse the listener "{listener.name}". {why}')
    if not plan.accepted.holds:
        return Reach([], Verdict(False, "Invalid", plan.accepted.message), listeners, resolved)
    addresses = [*_node_addresses(plan, observed), *_service_addresses(plan, observed)]
    unusable = [each for each in plan.wished if each not in addresses]
    unserved = [(name, verdict) for name, verdict in listeners.items() if not verdict.holds]
    notes = [f'The listener "{name}" is not served. {verdict.message}' for name, verdict in unserved[:1]]
    if outdated:
        programmed = Verdict(False, "Invalid", outdated[0])
    elif len(unserved) == len(listeners):
        programmed = Verdict(False, unserved[0][1].reason, notes[0])
    elif unusable:
        message = (
            f"The address {unusable[0]} cannot be used: a Gateway can have one free address of the masters' "
            "--load-balancer-pool"
        )
        programmed = Verdict(False, "AddressNotUsable", message)
    elif not addresses:
        programmed = Verdict(False, "AddressNotAssigned", _why_no_address(observed.service))
    else:
        notes += filter(None, (plan.why_unshared, _note_on_nodes(plan, observed)))
        if isinstance(observed.service, str):
            notes.append(_why_no_address(observed.service))
        programmed = Verdict(True, "Programmed", ". ".join(["The Gateway is served", *notes]))
    shown = [each for each in addresses if each in plan.wished or not plan.wished][:_ADDRESSES_MAX]
    typed = [{"type": "Hostname" if ip_problem(each) else "IPAddress", "value": each} for each in shown]
    return Reach(typed, programmed, listeners, resolved)


def next_change(plan: GatewayPlan, now: int) -> int | None:
    """Returns when the next one of a Gateway's certificates expires or becomes valid, or None."""
    changes = (
        each.next_validity_change(now) for listener in plan.listeners for each in listener.certificates
    )
    return min(filter(None, changes), default=None)


def _why_outdated(listener: Listener, now: int) -> str:
    """The proxy still serves such a certificate, as it does for an Ingress: some clients accept it."""
    for each in listener.certificates:
        if why := each.why_invalid(now):
            return f'The certificate of the Secret "{each.certificate.name}" {why}'
    return ""


def _programmed(plan: GatewayPlan, listener: Listener, observed: Observed) -> Verdict:
    for verdict in (listener.accepted, plan.accepted):
        if not verdict.holds:
            return Verdict(False, "Invalid", verdict.message)
    if listener.uncertified:
        return listener.uncertified
    if why := _why_outdated(listener, observed.now):
        return Verdict(False, "Invalid", why)
    for name in (each.certificate.name for each in listener.certificates):
        if why := observed.refusal_reason(name):
            return Verdict(False, "Invalid", f"The proxy has refused the certificate {name}: {why}")
    serving = [observed.serving[front] for front in listener.fronts]
    if not any(each.nodes for each in serving):
        return Verdict(False, "Pending", f"No node serves port {listener.port}: {serving[0].why_unserved}")
    return Verdict(True, "Programmed", "The listener is served")


def _node_addresses(plan: GatewayPlan, observed: Observed) -> list[str]:
    """The addresses of the nodes that serve all ports of a Gateway under their own numbers."""
    if plan.shared.keys() != plan.fronts.keys():
        return []
    first, *others = (
        [node.public_addresses for node in observed.serving[front.name].nodes if node.port == port]
        for port, front in plan.shared.items()
    )
    complete = [addresses for addresses in first if all(addresses in each for each in others)]
    return list(dict.fromkeys(address for addresses in complete for address in addresses))


def _service_addresses(plan: GatewayPlan, observed: Observed) -> Sequence[str]:
    """A load balancer's address is shown before it is served, because DNS and certificates need it first."""
    service = observed.service
    if isinstance(service, str):
        return ()
    if service.spec.type == "LoadBalancer":
        return [each.ip or each.hostname for each in service.status.loadBalancer.ingress]
    is_served = any(observed.serving[front.name].nodes for front in plan.fronts.values())
    return service.spec.clusterIPs if is_served else ()


def _why_no_address(service: core.Service | str) -> str:
    if isinstance(service, str):
        return f"The Gateway's Service cannot be written: {service}"
    return f'The Service "{service.metadata.name}" has no address yet: see its events'


def _note_on_nodes(plan: GatewayPlan, observed: Observed) -> str:
    """Says where the nodes serve a port under another number, or why they do not serve it."""
    for port, front in plan.shared.items():
        serving = observed.serving[front.name]
        if not serving.nodes:
            return f"Port {port} of the nodes is not served: {serving.why_unserved}"
        if all(node.port != port for node in serving.nodes):
            return f"Node {serving.nodes[0].name} serves port {port} at its port {serving.nodes[0].port}"
    return ""
