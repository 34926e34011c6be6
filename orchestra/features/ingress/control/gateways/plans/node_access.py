"""Decides which listeners of a Gateway may use the ports of the nodes' own addresses.

In a cluster without a pool of load-balancer addresses, all Gateways and Ingresses share these ports.

A listener that is served there has *reservations*: facts that stand for its port and its host name. If the
listeners of two Gateways overlap, the older listener wins. A listener is as old as the Gateway or the
ListenerSet that declares it, but never older than its Gateway. So a new ListenerSet of an old Gateway cannot
take a host name from a Gateway that already has it.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import Final

from orchestra.features.ingress.control.gateways.plans.hostnames import wider_names
from orchestra.features.ingress.control.gateways.plans.inputs import (
    Fact,
    ParsedResource,
    PlanInputs,
    ResourceRef,
)
from orchestra.features.ingress.control.gateways.plans.listeners import Listener
from orchestra.objects.network.gateways import NODE_PORTS_ANNOTATION

# Sorts listeners from the oldest: the creation time of an object, and the object.
Age = tuple[int, ResourceRef]

# Ingresses share these ports of the nodes, which restricts their protocols.
_WEB_PORTS: Final = {80: ("HTTP",), 443: ("HTTPS", "TLS")}


def why_port_closed(port: int) -> str:
    """Returns the message for a port that the GatewayClass does not allow on the nodes."""
    annotation = f"the class's annotation {NODE_PORTS_ANNOTATION}"
    return f"Port {port} is not open on the nodes: {annotation} does not name it"


def reservations_of(listener: Listener) -> Iterator[Fact]:
    """Yields the facts by which other Gateways detect a conflict with a listener.

    ("node port", PORT, TLS): it uses the port, with or without TLS.
    ("node host", PORT, NAME): it has this host name.
    ("node hosts below", PORT, NAME): it has a host name that the wildcard NAME covers.
    """
    yield "node port", listener.port, listener.is_on_tls_port
    yield "node host", listener.port, listener.hostname
    for name in wider_names(listener.hostname):
        yield "node hosts below", listener.port, name


def _conflicting_reservations(listener: Listener) -> Iterator[Fact]:
    """Yields the reservations of the same, a wider or a narrower host name, or of another use of the port."""
    for name in (listener.hostname, *wider_names(listener.hostname)):
        yield "node host", listener.port, name
    yield "node hosts below", listener.port, listener.hostname
    yield "node port", listener.port, not listener.is_on_tls_port


class NodeAccess:
    """Checks the listeners of one Gateway. Each `why_` member gives a message for a status, or "".

    own_listeners: the listeners in the Gateway's spec, without those of its ListenerSets.
    open_ports: the ports that the GatewayClass allows on the nodes.
    reservations_by: returns another Gateway's reservations, each with the age of its oldest listener.
    """

    def __init__(
        self,
        gateway: ParsedResource,
        own_listeners: Iterable[Listener],
        listener_sets: Iterable[ParsedResource],
        open_ports: Collection[int],
        inputs: PlanInputs,
        reservations_by: Callable[[ResourceRef], Mapping[Fact, Age]],
    ) -> None:
        self._gateway = gateway.ref
        self._open_ports = open_ports
        self._inputs = inputs
        self._reservations_by = reservations_by
        gateway_age = gateway.created, gateway.ref
        self._age_by_owner = {
            owner.ref: max(gateway_age, (owner.created, owner.ref)) for owner in (gateway, *listener_sets)
        }
        accepted = [each for each in own_listeners if each.accepted.is_true]
        usable = [each for each in accepted if not self.why_port_unusable(each)]
        self._has_all_ports = len(usable) == len(accepted)
        # If one of its own listeners conflicts with an older one, the nodes serve none of the Gateway's.
        self.why_displaced = next(filter(None, map(self._why_host_taken, usable)), "")

    def age_of(self, listener: Listener) -> Age:
        """Returns the age with which a listener competes against those of other Gateways."""
        return self._age_by_owner[listener.owner]

    def why_port_unusable(self, listener: Listener) -> str:
        """Returns why a listener may not use its port on the nodes' addresses."""
        port = listener.port
        if port not in self._open_ports:
            return why_port_closed(port)
        if not listener.is_udp and port in _WEB_PORTS and listener.protocol not in _WEB_PORTS[port]:
            return f"Port {port} of the nodes is only for {' and '.join(_WEB_PORTS[port])}"
        return ""

    def why_cannot_join(self, listener: Listener) -> str:
        """Returns why a ListenerSet's listener is refused: it would take the Gateway off the nodes."""
        if self.why_displaced:
            return ""
        if why := self.why_port_unusable(listener):
            # A Gateway's status has the nodes' addresses only if all of its ports are served there.
            return why if self._has_all_ports else ""
        return self._why_host_taken(listener)

    def _why_host_taken(self, listener: Listener) -> str:
        if listener.is_udp:
            return ""
        age = self.age_of(listener)
        for fact in _conflicting_reservations(listener):
            for other in self._inputs.providers_of(fact):
                if other != self._gateway and self._reservations_by(other)[fact] < age:
                    name = f"{other.namespace}/{other.name}"
                    return (
                        f"The nodes do not serve it, because the older Gateway {name} has port "
                        f"{listener.port} there: give both different hostnames, or the masters a "
                        "--load-balancer-pool"
                    )
        return ""
