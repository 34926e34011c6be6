"""Decides which UDPRoute serves each UDP port of a Gateway.

HAProxy cannot forward UDP, so UDPRoutes are not in the route table. Instead, the Gateway's Service gets
EndpointSlices that lead straight to the pods of the route's backends, and the nodes forward the datagrams as
for any other Service. Of several routes on one port, the oldest is served.
"""

from collections.abc import Collection, Sequence
from typing import NamedTuple

from orchestra.features.ingress.control.gateways.plans.inputs import Relation, ResourceRef
from orchestra.features.ingress.control.route_table import HostKey, RouteConflict
from orchestra.pb import routes_v1_pb2 as routes

# A Gateway and the number of one of its UDP ports.
UdpPort = tuple[ResourceRef, int]


class UdpRoute(NamedTuple):
    # Its creationTimestamp, in seconds.
    created: int
    ports: Sequence[UdpPort]
    backends: Sequence[routes.Backend]


class UdpRoutes:
    """The UDPRoutes that are attached to a listener."""

    def __init__(self) -> None:
        self._routes: dict[ResourceRef, UdpRoute] = {}
        # The ports of each route, and the namespace and name of each of its backend Services.
        self._ports: Relation[ResourceRef, UdpPort] = Relation()
        self._services: Relation[ResourceRef, tuple[str, str]] = Relation()
        # The route that is served on each port.
        self._winners: dict[UdpPort, ResourceRef] = {}

    def put(self, ref: ResourceRef, route: UdpRoute | None) -> set[ResourceRef]:
        """Adds, replaces or with None removes a route. Returns the Gateways and routes that this affects."""
        before = self._routes.pop(ref, None)
        if route is not None:
            self._routes[ref] = route
        ports = route.ports if route else ()
        self._ports.replace(ref, ports)
        backends = route.backends if route else ()
        self._services.replace(ref, ((each.namespace, each.service) for each in backends if each.service))
        affected = set()
        previous_ports = before.ports if before else ()
        for port in {*ports, *previous_ports}:
            gateway, _ = port
            affected.add(gateway)
            attached = self._ports.owners(port)
            previous = self._winners.pop(port, None)
            # Search all routes only if the winner itself has changed, so that adding a route stays cheap.
            candidates = attached if previous in (None, ref) else {previous, ref}
            winner = min((each for each in candidates if each in attached), key=self._age, default=None)
            if winner is not None:
                self._winners[port] = winner
            if winner != previous:
                affected.update(attached)
        return affected

    def _age(self, ref: ResourceRef) -> tuple[int, ResourceRef]:
        return self._routes[ref].created, ref

    def backends(self, gateway: ResourceRef, port: int) -> Sequence[routes.Backend]:
        """Returns the backends that get the datagrams for a port of a Gateway."""
        winner = self._winners.get((gateway, port))
        return () if winner is None else self._routes[winner].backends

    def conflicts_of(self, ref: ResourceRef) -> list[RouteConflict]:
        """Returns a conflict for each port on which an older route is served instead of this one."""
        if ref not in self._routes:
            return []
        winners = (self._winners[port] for port in self._routes[ref].ports)
        return [RouteConflict(HostKey(front="", name=""), str(each)) for each in winners if each != ref]

    def gateways_using(self, namespace: str, service: str) -> Collection[ResourceRef]:
        """Returns the Gateways whose routes have this Service as a backend."""
        users = self._services.owners((namespace, service))
        return {gateway for ref in users for gateway, _ in self._routes[ref].ports}
