"""The agent's userspace proxy: forwards TCP and UDP from ports of the node to the endpoints of Services.

It serves what the node's nftables rules cannot, such as the host ports of a rootless agent, or a node port
whose endpoints have another IP family than the node. If hostNetwork pods cannot reach cluster IPs,
`network/fallback` gives each Service a loopback address instead, and this proxy serves those too.

A *place* (`ProxyPort`) is a (port, protocol, host) to listen at, and a *route* is a place with its endpoints.
Each place of a Service that can sleep has a *gate*, which holds the connections that arrive during the sleep
until a pod has started.

After `sync`, an endpoint that is no longer ready gets no new connections, and keeps its open ones. Some of
them may still be in the pod's listen backlog, and would be reset if the pod stopped now. So `sync` returns a
task that waits until the pod has *answered* each connection, that is, sent a first byte on it. That proves
that the pod has accepted the connection.
"""

import asyncio
import random
import socket
from collections.abc import Callable, Collection, Iterable, Mapping
from functools import cached_property
from typing import TYPE_CHECKING, Protocol, cast

from orchestra.aio.waiting import spawn
from orchestra.pb import core
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey
from orchestra_agent.network.services.endpoints import (
    Address,
    ProxyPort,
    ProxyRoute,
    proxied_ports,
    routes_of,
)
from orchestra_agent.network.services.privacy import ServicePrivacy
from orchestra_agent.network.userspace_proxy.balancer import PortBalancer, Screen
from orchestra_agent.network.userspace_proxy.datagrams import DatagramPort, FlowTable, Send
from orchestra_agent.network.userspace_proxy.listeners import NodePortListeners
from orchestra_agent.network.userspace_proxy.unhealthy import UnhealthyEndpoints
from orchestra_agent.runtime.listening_sockets import SocketProvider

if TYPE_CHECKING:
    from orchestra_agent.network.userspace_proxy.connection import ProxiedConnection

CONNECTIONS_MAX = 4096
# How long `sync`'s task waits for a removed endpoint to answer its last connections.
_LAST_ANSWER_S = 1.0
# How long open connections may take to become idle when the agent shuts down, and how often that is checked.
_DRAIN_S = 2.0
_DRAIN_CHECK_S = 0.1

PortsOf = Callable[[ServiceKey], Iterable[PortBalancer]]


class Gates(Protocol):
    """Sets the `gate` of the places whose Services can sleep, and holds their datagrams."""

    def update(self, port: PortBalancer, *, sleeps: bool) -> None: ...
    def forget(self, port: PortBalancer) -> None: ...
    def hold_datagram(self, port: PortBalancer, size: int, send: Send) -> bool: ...


class NodePortProxy:
    """Serves all proxied ports of one node. Changes in the catalog take effect at the next `sync`."""

    def __init__(
        self, node: str, address: str, rng: random.Random | None = None, catalog: ServiceCatalog | None = None
    ) -> None:
        self._node = node
        # The node's zone, for topology hints. A change affects only the routes that are recomputed later.
        self.zone = ""
        self._rng = rng or random.Random()
        self.catalog = catalog or ServiceCatalog()
        # The keys whose routes the next `sync` recomputes. A key is a Service's (namespace, name), or
        # ("", uid) for the host ports of a pod. A route's `service` is its key.
        self._changed_services: set[ServiceKey] = set()
        self.catalog.subscribe(self._changed_services.add)
        # The places that each key wants. If two keys want one place, the one recomputed last gets it.
        self._ports_of: dict[ServiceKey, set[ProxyPort]] = {}
        # The routes for pods' host ports, by ("", uid).
        self._host_ports: dict[ServiceKey, list[ProxyRoute]] = {}
        # The places at which each Service's published ports are served.
        self._published: dict[ServiceKey, frozenset[ProxyPort]] = {}
        self._balancers: dict[ProxyPort, PortBalancer] = {}
        # Whether the listening sockets may differ from those that `_balancers` needs.
        self._places_changed = True
        self._syncing = asyncio.Lock()
        self._flows = FlowTable()
        self._listeners = NodePortListeners(
            address, self._accept, self._report_port, self._rng, self._receive
        )
        self._connections: set[ProxiedConnection] = set()
        # The results of `_set_routes` that the next `sync` has to wait for.
        self._awaited_answers: list[asyncio.Future[None]] = []
        # The unfinished tasks that `sync` has returned.
        self._answer_waits: set[asyncio.Task[None]] = set()
        self.unhealthy = UnhealthyEndpoints(self._tcp_endpoints, self._rng)
        self._closed = False
        # Called with a Service, a port that cannot be bound, and the reason. Once the port has been bound, it
        # is called again with the reason "".
        self.on_port: Callable[[core.Service, int, str], None] = lambda service, port, why: None
        self.screen: Screen = lambda client, endpoint, protocol: 0
        self._serves: Callable[[core.Service], bool] = lambda service: True
        self._router: Callable[[ServiceKey], list[ProxyRoute]] | None = None
        # Without it, the proxy holds no connections to Services that are scaled to zero.
        self.create_gates: Callable[[PortsOf], Gates] | None = None

    @cached_property
    def sleeping(self) -> Gates:
        """Is created when a Service first needs a gate."""
        assert self.create_gates is not None
        return self.create_gates(self._balancers_of)

    def use_sockets(self, provider: SocketProvider) -> None:
        """Makes the proxy get its listening sockets from `provider`. Call it before the first `sync`."""
        self._listeners.sockets = provider

    def serve_only(self, serves: Callable[[core.Service], bool]) -> None:
        """Serves only the Services for which `serves` is true, from the next `sync` on.

        That `sync` recomputes the routes of all Services. Those not served are left to the nftables rules.
        """
        self._serves = serves
        self._changed_services.update(self.catalog.service_keys())

    def set_router(self, router: Callable[[ServiceKey], list[ProxyRoute]] | None) -> None:
        """Makes the proxy call `router(key)` to compute a Service's routes, from the next `sync` on.

        Without a router, the only routes of a Service are its node ports.
        """
        self._router = router
        self._changed_services.update(self.catalog.service_keys())

    def set_host_ports(self, uid: str, ports: Mapping[ProxyPort, Address]) -> None:
        """Replaces the host ports that are served for a pod, from the next `sync` on."""
        key = ("", uid)
        self._host_ports.pop(key, None)
        if ports:
            self._host_ports[key] = [ProxyRoute(place, key, frozenset([to])) for place, to in ports.items()]
        self._changed_services.add(key)

    def set_published_ports(self, key: ServiceKey, places: Collection[ProxyPort]) -> None:
        """Replaces the places at which a Service answers at its own port numbers, from the next `sync` on."""
        if self._published.pop(key, frozenset()) != frozenset(places):
            self._changed_services.add(key)
        if places:
            self._published[key] = frozenset(places)

    def published_tcp_ports(self) -> dict[int, ServiceKey]:
        """Returns the Service of each TCP port that is published on this node."""
        return {
            place.port: key
            for key, places in self._published.items()
            for place in places
            if place.protocol == "TCP"
        }

    def is_listening(self, place: ProxyPort) -> bool:
        """Whether the proxy has a socket at a place."""
        return self._listeners.is_listening(place)

    def endpoints_at(self, place: ProxyPort) -> frozenset[Address] | None:
        """Returns the endpoints to which a port forwards, or None if the proxy has no route for it."""
        balancer = self._balancers.get(place)
        return None if balancer is None else balancer.route.addresses

    def reroute(self, key: ServiceKey) -> None:
        """Makes the next `sync` recompute a Service's routes."""
        self._changed_services.add(key)

    async def move(self, address: str) -> None:
        """Moves the node ports to a new address of the node."""
        await self._listeners.move(address)

    # -- routes ----------------------------------------------------------------------------------

    def update_routes(self) -> None:
        """Applies the changes of endpoints at once. The next `sync` does the rest."""
        while self._changed_services:
            key = self._changed_services.pop()
            self._awaited_answers += self._set_routes(key, self._routes(key) + self._published_routes(key))

    async def sync(self) -> "asyncio.Task[None] | None":
        """Applies all changes: first the endpoints, without yielding, and then the listening sockets.

        Returns a task that ends when the removed endpoints have answered all their connections, or after 1 s.
        Returns None if there is nothing to wait for.
        """
        self.update_routes()
        answers, self._awaited_answers = self._awaited_answers, []
        # Even a call without changes takes the lock, to wait until a concurrent call has opened its sockets.
        async with self._syncing:
            if self._places_changed:
                self._places_changed = False
                try:
                    routes = (balancer.route for balancer in self._balancers.values())
                    # A route that does not listen is kept only for accepted connections that still wait for
                    # an endpoint.
                    await self._listeners.listen([route.proxy_port for route in routes if route.listens])
                except BaseException:
                    self._places_changed = True
                    raise
        if not answers:
            return None
        return spawn(_wait_for(answers), "last answers", group=self._answer_waits)

    def _routes(self, key: ServiceKey) -> list[ProxyRoute]:
        namespace, _ = key
        if not namespace:
            return self._host_ports.get(key, [])
        if self._router is not None:
            return self._router(key)
        service = self.catalog.service(key)
        if service is None or not self._serves(service):
            return []
        slices = self.catalog.slices(key)
        return routes_of(
            service,
            slices,
            self._node,
            zone=self.zone,
            offline=self.catalog.offline,
            site_nodes=self.catalog.site_nodes,
        )

    def _published_routes(self, key: ServiceKey) -> list[ProxyRoute]:
        service = self.catalog.service(key) if key in self._published else None
        if service is None:
            return []
        by_number = {(port.port, port.protocol or "TCP"): port for port in proxied_ports(service)}
        # The Service may have lost a port since `set_published_ports` was called.
        ports = [(each, by_number[each[:2]]) for each in self._published[key] if each[:2] in by_number]
        slices = self.catalog.slices(key)
        offline = self.catalog.offline
        return routes_of(
            service,
            slices,
            self._node,
            ports=ports,
            zone=self.zone,
            offline=offline,
            external=True,
            site_nodes=self.catalog.site_nodes,
        )

    def _set_routes(self, key: ServiceKey, routes: list[ProxyRoute]) -> list[asyncio.Future[None]]:
        """Replaces a key's routes. Returns futures that end when the removed endpoints have answered."""
        answers: list[asyncio.Future[None]] = []
        wanted = {route.proxy_port: route for route in routes}
        for place in self._ports_of.get(key, set()) - set(wanted):
            # Another Service may have the port by now.
            if place in self._balancers and self._balancers[place].route.service == key:
                removed = self._balancers.pop(place)
                self._places_changed = True
                answers += removed.futures_for_first_answers(removed.route.addresses)
                if removed.gate is not None:
                    self.sleeping.forget(removed)
        for place, route in wanted.items():
            balancer = self._balancers.get(place)
            if balancer is None:
                self._balancers[place] = PortBalancer(route, self._rng)
                self._places_changed = True
            else:
                removed_addresses = set(balancer.route.addresses) - set(route.addresses)
                self._places_changed |= route.listens != balancer.route.listens
                if balancer.gate is not None and route.service != balancer.route.service:
                    self.sleeping.forget(balancer)
                balancer.set_route(route)
                answers += balancer.futures_for_first_answers(removed_addresses)
        if wanted:
            self._ports_of[key] = set(wanted)
        else:
            self._ports_of.pop(key, None)
        self._set_gates(key)
        return answers

    def _set_gates(self, key: ServiceKey) -> None:
        """Updates the gates of a Service's places, or removes them if it can no longer scale to zero."""
        can_sleep = self.create_gates is not None and self.catalog.scales_to_zero(key)
        for balancer in self._balancers_of(key):
            # An offline catalog may list endpoints of a Service that has since been scaled to zero.
            balancer.may_be_asleep = can_sleep and self.catalog.offline
            if can_sleep:
                self.sleeping.update(balancer, sleeps=self.catalog.is_asleep(key))
            elif balancer.gate is not None:
                self.sleeping.forget(balancer)

    def _balancers_of(self, key: ServiceKey) -> list[PortBalancer]:
        balancers = (self._balancers.get(place) for place in self._ports_of.get(key, ()))
        return [each for each in balancers if each is not None and each.route.service == key]

    def _tcp_endpoints(self) -> set[Address]:
        routes = (balancer.route for place, balancer in self._balancers.items() if place.protocol == "TCP")
        return {address for route in routes for address in route.addresses}

    def _report_port(self, place: ProxyPort, why: str) -> None:
        balancer = self._balancers.get(place)
        # The Service's status reports a published port that is taken.
        if balancer is None or place in self._published.get(balancer.route.service, ()):
            return
        service = self.catalog.service(balancer.route.service)
        if service is not None:
            self.on_port(service, place.port, why)

    # -- connections -----------------------------------------------------------------------------

    def _accept(self, place: ProxyPort) -> asyncio.Protocol:
        """Returns the protocol for the client's side of a new TCP connection."""
        # Imported here, because on most nodes the kernel forwards all connections.
        from orchestra_agent.network.userspace_proxy.connection import ProxiedConnection

        return (
            ProxiedConnection(self, self._balancers[place]).client if place in self._balancers else _Refuser()
        )

    def _receive(self, place: ProxyPort, bound: socket.socket) -> DatagramPort:
        """Returns the object that serves a newly bound UDP socket."""
        return DatagramPort(
            bound,
            lambda: self._balancers.get(place),
            self._flows,
            self._hold_datagram,
            self.is_forbidden,
            self.screen,
        )

    def is_forbidden(self, route: ProxyRoute, client: str) -> bool:
        """Whether a port is private, and the client with this IP address is a stranger."""
        exposure = self.catalog.exposure
        if not exposure.clients.is_stranger_peer(client):
            return False
        key = route.service
        service = self.catalog.service(key)
        if service is None:
            return bool(key[0] or exposure.private_host_ports(key[1]))
        slices = self.catalog.slices(key)
        privacy = ServicePrivacy(service, slices, exposure.view, self._node)
        return privacy.has_private_sockets(is_published=route.proxy_port in self._published.get(key, ()))

    def _hold_datagram(self, balancer: PortBalancer, size: int, send: Send) -> bool:
        """Returns whether a datagram is held until a pod has started. `send` then forwards it."""
        return self.sleeping.hold_datagram(balancer, size, send)

    def admit(self, connection: "ProxiedConnection") -> bool:
        """Registers a new connection. Returns False if there are too many, or if the proxy is closed."""
        if self._closed or len(self._connections) >= CONNECTIONS_MAX:
            return False
        self._connections.add(connection)
        return True

    def dismiss(self, connection: "ProxiedConnection") -> None:
        self._connections.discard(connection)

    def ports(self) -> list[int]:
        """The node ports that are listened on."""
        return self._listeners.ports

    def waiting(self) -> int:
        """The number of connections that wait for an endpoint."""
        return sum(balancer.waiting for balancer in self._balancers.values())

    def in_flight(self) -> dict[ProxyPort, dict[Address, int]]:
        """Returns the number of open connections and UDP flows, by place and endpoint."""
        return {place: dict(balancer.active) for place, balancer in self._balancers.items()}

    async def drain(self) -> None:
        """Stops accepting, and closes each connection once it is idle. Gives up after 2 s."""
        self._listeners.stop_accepting()
        until = asyncio.get_running_loop().time() + _DRAIN_S
        if self._listeners.ports:
            # Give asyncio time to add the connections that it has just accepted to `_connections`.
            await asyncio.sleep(_DRAIN_CHECK_S)
        while self._connections and asyncio.get_running_loop().time() < until:
            for connection in tuple(self._connections):
                if connection.is_idle():
                    connection.close()
            await asyncio.sleep(_DRAIN_CHECK_S)

    async def close(self) -> None:
        """Drains, then ends every connection."""
        await self.drain()
        self._closed = True
        for task in self._answer_waits:
            task.cancel()
        for connection in list(self._connections):
            connection.abort()
        for balancer in self._balancers.values():
            if balancer.gate is not None:
                self.sleeping.forget(balancer)
        await self.unhealthy.close()
        await self._listeners.close()


async def _wait_for(answers: list[asyncio.Future[None]]) -> None:
    # asyncio.wait does not cancel the futures at the timeout, which matters because callers share them.
    await asyncio.wait(answers, timeout=_LAST_ANSWER_S)


class _Refuser(asyncio.Protocol):
    """Refuses a connection that was accepted just as its port was removed."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        cast(asyncio.Transport, transport).abort()
