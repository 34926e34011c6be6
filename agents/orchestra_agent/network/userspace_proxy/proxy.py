"""The node-port proxy: passes each connection to a node port on to an endpoint of its Service.

After `sync` an endpoint that is no longer ready gets no new connections, and keeps those that it has. It may
not have accepted all of them yet, so it must not be stopped before it has begun to answer each: `sync`
returns a task for that.
"""

import asyncio
import random
import socket
from collections.abc import Callable, Mapping
from functools import cached_property
from typing import TYPE_CHECKING, cast

from orchestra.pb import core
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey
from orchestra_agent.network.services.endpoints import Address, ProxyPort, ProxyRoute, routes_of
from orchestra_agent.network.userspace_proxy.balancer import Balancer
from orchestra_agent.network.userspace_proxy.connection import Connection
from orchestra_agent.network.userspace_proxy.datagrams import DatagramPort, Flows, Send
from orchestra_agent.network.userspace_proxy.listeners import NodePortListeners
from orchestra_agent.network.userspace_proxy.unhealthy import UnhealthyEndpoints
from orchestra_agent.runtime.listening_sockets import SocketProvider

if TYPE_CHECKING:
    from orchestra_agent.network.scale_to_zero.waker import Sleepers
    from orchestra_agent.network.userspace_proxy.sleeping import SleepingPorts

CONNECTIONS_MAX = 4096
# How long an endpoint that is removed has to answer its last connections.
_LAST_ANSWER_S = 1.0
# How long answers may take when the agent ends.
_DRAIN_S = 2.0
_DRAIN_CHECK_S = 0.1


class NodePortProxy:
    """All node ports of one node. Changes of Services and EndpointSlices take effect at the next `sync`."""

    def __init__(
        self, node: str, address: str, rng: random.Random | None = None, catalog: ServiceCatalog | None = None
    ) -> None:
        self._node = node
        # The node's zone, for topology hints. A change counts from the next `serve_only` on.
        self.zone = ""
        self._rng = rng or random.Random()
        self.catalog = catalog or ServiceCatalog()
        self._changed_services: set[ServiceKey] = set()
        self.catalog.subscribe(self._changed_services.add)
        self._ports_of: dict[ServiceKey, set[ProxyPort]] = {}
        # By the pod's uid, with the namespace "", which no Service has.
        self._host_ports: dict[ServiceKey, list[ProxyRoute]] = {}
        self._balancers: dict[ProxyPort, Balancer] = {}
        self._places_changed = True
        self._syncing = asyncio.Lock()
        self._flows = Flows()
        self._listeners = NodePortListeners(
            address, self._accept, self._report_port, self._rng, self._receive
        )
        self._connections: set[Connection] = set()
        self._answers: set[asyncio.Task[None]] = set()
        self.unhealthy = UnhealthyEndpoints(self._endpoints, self._rng)
        self._closed = False
        # Called with a Service whose node port cannot be listened on, the port, and why; with "" once it can.
        self.on_port: Callable[[core.Service, int, str], None] = lambda service, port, why: None
        self._serves: Callable[[core.Service], bool] = lambda service: True
        self._router: Callable[[ServiceKey], list[ProxyRoute]] | None = None
        self._sleepers: Callable[[], Sleepers] | None = None

    def wake_by(self, sleepers: "Callable[[], Sleepers]") -> None:
        """Holds the connections to Services that sleep. `sleepers` is called for the first one that wakes."""
        self._sleepers = sleepers

    @cached_property
    def sleeping(self) -> "SleepingPorts":
        """What the proxy holds for Services that sleep. The first use loads it, and needs `wake_by`."""
        from orchestra_agent.network.userspace_proxy.sleeping import SleepingPorts

        assert self._sleepers is not None
        return SleepingPorts(self._sleepers(), self._balancers_of)

    def use_sockets(self, provider: SocketProvider) -> None:
        """Makes the proxy get its listening sockets from `provider`. Call it before the first `sync`."""
        self._listeners.sockets = provider

    def serve_only(self, serves: Callable[[core.Service], bool]) -> None:
        """Serves only the Services for which `serves` is true, from the next `sync` on.

        The others are left to the kernel.
        """
        self._serves = serves
        self._changed_services.update(self.catalog.service_keys())

    def route_by(self, router: Callable[[ServiceKey], list[ProxyRoute]] | None) -> None:
        """Takes each Service's routes from `router`, from the next `sync` on.

        Without a router the proxy serves only node ports.
        """
        self._router = router
        self._changed_services.update(self.catalog.service_keys())

    def set_host_ports(self, uid: str, ports: Mapping[ProxyPort, Address]) -> None:
        """Serves a pod's hostPorts from the next `sync` on, in place of those that it had."""
        key = ("", uid)
        self._host_ports.pop(key, None)
        if ports:
            self._host_ports[key] = [ProxyRoute(place, key, frozenset([to])) for place, to in ports.items()]
        self._changed_services.add(key)

    def reroute(self, key: ServiceKey) -> None:
        """Has the next `sync` compute a Service's routes again."""
        self._changed_services.add(key)

    async def move(self, address: str) -> None:
        """Listens at another address of the node."""
        await self._listeners.move(address)

    # -- routes ----------------------------------------------------------------------------------

    async def sync(self) -> "asyncio.Task[None] | None":
        """Puts changes into effect: endpoints at once, then listening sockets.

        Returns a task that ends when removed endpoints have begun to answer each connection that they were
        given, None if they have. Bound: 1 s.
        """
        answers: list[asyncio.Future[None]] = []
        while self._changed_services:
            key = self._changed_services.pop()
            answers += self._set_routes(key, self._routes(key))
        # A caller that has changed nothing also waits for the sockets of an earlier one.
        async with self._syncing:
            if self._places_changed:
                self._places_changed = False
                try:
                    routes = (balancer.route for balancer in self._balancers.values())
                    await self._listeners.listen([route.proxy_port for route in routes if route.listens])
                except BaseException:
                    self._places_changed = True
                    raise
        if not answers:
            return None
        waiting = asyncio.get_running_loop().create_task(_wait_for(answers))
        self._answers.add(waiting)
        waiting.add_done_callback(self._answers.discard)
        return waiting

    def _routes(self, key: ServiceKey) -> list[ProxyRoute]:
        if not key[0]:
            return self._host_ports.get(key, [])
        if self._router is not None:
            return self._router(key)
        service = self.catalog.service(key)
        if service is None or not self._serves(service):
            return []
        slices = self.catalog.slices(key)
        return routes_of(service, slices, self._node, zone=self.zone, offline=self.catalog.offline)

    def _set_routes(self, key: ServiceKey, routes: list[ProxyRoute]) -> list[asyncio.Future[None]]:
        """Changes a Service's ports. Returns the answers that removed endpoints still owe."""
        answers: list[asyncio.Future[None]] = []
        wanted = {route.proxy_port: route for route in routes}
        for place in self._ports_of.get(key, set()) - set(wanted):
            # Another Service may have the port by now.
            if place in self._balancers and self._balancers[place].route.service == key:
                removed = self._balancers.pop(place)
                self._places_changed = True
                answers += removed.first_answers(removed.route.addresses)
                if removed.gate is not None:
                    self.sleeping.forget(removed)
        for place, route in wanted.items():
            balancer = self._balancers.get(place)
            if balancer is None:
                self._balancers[place] = Balancer(route, self._rng)
                self._places_changed = True
            else:
                left = set(balancer.route.addresses) - set(route.addresses)
                self._places_changed |= route.listens != balancer.route.listens
                if balancer.gate is not None and route.service != balancer.route.service:
                    self.sleeping.forget(balancer)
                balancer.set_route(route)
                answers += balancer.first_answers(left)
        if wanted:
            self._ports_of[key] = set(wanted)
        else:
            self._ports_of.pop(key, None)
        self._set_gates(key)
        return answers

    def _set_gates(self, key: ServiceKey) -> None:
        wakes = self._sleepers is not None and self.catalog.scales_to_zero(key)
        for balancer in self._balancers_of(key):
            balancer.may_be_asleep = wakes and self.catalog.offline
            if wakes:
                self.sleeping.follow(balancer, sleeps=self.catalog.is_asleep(key))
            elif balancer.gate is not None:
                self.sleeping.forget(balancer)

    def _balancers_of(self, key: ServiceKey) -> list[Balancer]:
        found = (self._balancers.get(place) for place in self._ports_of.get(key, ()))
        return [each for each in found if each is not None and each.route.service == key]

    def _endpoints(self) -> set[Address]:
        routes = (balancer.route for place, balancer in self._balancers.items() if place.protocol == "TCP")
        return {address for route in routes for address in route.addresses}

    def _report_port(self, place: ProxyPort, why: str) -> None:
        balancer = self._balancers.get(place)
        if balancer is not None and (service := self.catalog.service(balancer.route.service)) is not None:
            self.on_port(service, place.port, why)

    # -- connections -----------------------------------------------------------------------------

    def _accept(self, place: ProxyPort) -> asyncio.Protocol:
        return Connection(self, self._balancers[place]).client if place in self._balancers else _Refuser()

    def _receive(self, place: ProxyPort, bound: socket.socket) -> DatagramPort:
        return DatagramPort(bound, lambda: self._balancers.get(place), self._flows, self._hold_datagram)

    def _hold_datagram(self, port: Balancer, size: int, send: Send) -> bool:
        return self.sleeping.hold_datagram(port, size, send)

    def admit(self, connection: Connection) -> bool:
        """Counts a new connection. False if there are too many, or the proxy ends."""
        if self._closed or len(self._connections) >= CONNECTIONS_MAX:
            return False
        self._connections.add(connection)
        return True

    def dismiss(self, connection: Connection) -> None:
        """A connection has ended."""
        self._connections.discard(connection)

    def ports(self) -> list[int]:
        """The node ports that are listened on."""
        return self._listeners.ports

    def waiting(self) -> int:
        """The number of connections that wait for an endpoint."""
        return sum(balancer.waiting for balancer in self._balancers.values())

    def in_flight(self) -> dict[ProxyPort, dict[Address, int]]:
        """Open connections and UDP flows by port and endpoint."""
        return {port: dict(balancer.active) for port, balancer in self._balancers.items()}

    async def drain(self) -> None:
        """Accepts no more connections, and waits for answers that are being sent. Bound: 2 s."""
        self._listeners.stop_accepting()
        until = asyncio.get_running_loop().time() + _DRAIN_S
        if self._listeners.ports:
            # Connections that were accepted just now are not counted yet.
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
        for task in self._answers:
            task.cancel()
        for connection in list(self._connections):
            connection.abort()
        for balancer in self._balancers.values():
            if balancer.gate is not None:
                self.sleeping.forget(balancer)
        await self.unhealthy.close()
        await self._listeners.close()


async def _wait_for(answers: list[asyncio.Future[None]]) -> None:
    # asyncio.wait does not cancel them at the timeout: others may wait for the same ones.
    await asyncio.wait(answers, timeout=_LAST_ANSWER_S)


class _Refuser(asyncio.Protocol):
    """Refuses a connection that was accepted just as its port was removed."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        cast(asyncio.Transport, transport).abort()
