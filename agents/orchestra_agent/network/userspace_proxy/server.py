"""The userspace proxy's server: forwards TCP and UDP from the sockets that it is given, along their routes.

Each place of a Service that can sleep has a *gate*, which holds the connections that arrive during the sleep
until a pod has started.

An endpoint that leaves a route gets no new connections, and keeps its open ones. Some of them may still be in
the pod's listen backlog, and would be reset if the pod stopped now. So the agent waits until the pod has
*answered* each connection, that is, sent a first byte on it. That proves that the pod has accepted it.
"""

import asyncio
import random
import socket
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import cached_property
from typing import Final, Protocol, cast

from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey
from orchestra_agent.network.services.endpoints import Address, ProxyPort, ProxyRoute
from orchestra_agent.network.services.privacy import ServicePrivacy
from orchestra_agent.network.userspace_proxy.balancer import PortBalancer, Screen
from orchestra_agent.network.userspace_proxy.connection import ProxiedConnection
from orchestra_agent.network.userspace_proxy.datagrams import DatagramPort, FlowTable, Send
from orchestra_agent.network.userspace_proxy.listeners import StreamServers
from orchestra_agent.network.userspace_proxy.unhealthy import UnhealthyEndpoints

CONNECTIONS_MAX = 4096
# How long a removed endpoint has to answer its last connections.
_LAST_ANSWER_S = 1.0
# How long open connections may take to become idle when the server closes, and how often that is checked.
_DRAIN_S = 2.0
_DRAIN_CHECK_S = 0.1
# How long a retired server still passes on UDP replies, and how often it then looks for open connections.
_RETIRED_CHECK_S: Final = 2.0

PortsOf = Callable[[ServiceKey], Iterable[PortBalancer]]


class Gates(Protocol):
    """Sets the `gate` of the places whose Services can sleep, and holds their datagrams."""

    def update(self, port: PortBalancer, *, sleeps: bool) -> None: ...
    def forget(self, port: PortBalancer) -> None: ...
    def hold_datagram(self, port: PortBalancer, size: int, send: Send) -> bool: ...
    def idle_ms(self, services: Sequence[str]) -> Mapping[str, int]: ...


class ProxyServer:
    """Implements `ProxyServing`. Without `create_gates`, it holds no connections to sleeping Services."""

    def __init__(
        self,
        node: str,
        catalog: ServiceCatalog,
        rng: random.Random | None = None,
        create_gates: Callable[[PortsOf], Gates] | None = None,
    ) -> None:
        self._node = node
        self._catalog = catalog
        self._rng = rng or random.Random()
        self._create_gates = create_gates
        self._balancers: dict[ProxyPort, PortBalancer] = {}
        # The places of `_balancers`, by their routes' `service`.
        self._places_of: dict[ServiceKey, set[ProxyPort]] = {}
        self._stream_servers = StreamServers(self._accept)
        self._datagram_ports: dict[ProxyPort, DatagramPort] = {}
        self._flows = FlowTable()
        self._connections: set[ProxiedConnection] = set()
        # They end when the removed endpoints have answered.
        self._awaited_answers: set[asyncio.Future[None]] = set()
        self.unhealthy = UnhealthyEndpoints(self._tcp_endpoints, self._rng)
        self._screen: Screen | None = None
        self._closed = False

    @cached_property
    def sleeping(self) -> Gates:
        """Is created when a Service first needs a gate."""
        assert self._create_gates is not None
        return self._create_gates(self._balancers_of)

    def set_screen(self, screen: Screen | None) -> None:
        self._screen = screen

    async def idle_ms(self, services: Sequence[str]) -> Mapping[str, int]:
        return self.sleeping.idle_ms(services)

    # -- routes ----------------------------------------------------------------------------------

    def set_routes(self, changes: Mapping[ProxyPort, ProxyRoute | None]) -> None:
        for place, route in changes.items():
            balancer = self._balancers.pop(place, None)
            if balancer is not None:
                self._leave_route(balancer, route)
            if route is not None:
                balancer = self._balancers[place] = balancer or PortBalancer(route, self._rng)
                balancer.set_route(route)
                self._places_of.setdefault(route.service, set()).add(place)
                self._set_gate(balancer)

    def _leave_route(self, balancer: PortBalancer, new: ProxyRoute | None) -> None:
        old = balancer.route
        self._places_of[old.service].remove(old.proxy_port)
        if not self._places_of[old.service]:
            del self._places_of[old.service]
        for answer in balancer.futures_for_first_answers(old.addresses - (new.addresses if new else set())):
            self._awaited_answers.add(answer)
            answer.add_done_callback(self._awaited_answers.discard)
        if balancer.gate is not None and (new is None or new.service != old.service):
            self.sleeping.forget(balancer)

    def _set_gate(self, balancer: PortBalancer) -> None:
        """Updates the gate of a place, or removes it if its Service can no longer scale to zero."""
        key = balancer.route.service
        can_sleep = self._create_gates is not None and self._catalog.scales_to_zero(key)
        # An offline catalog may list endpoints of a Service that has since been scaled to zero.
        balancer.may_be_asleep = can_sleep and self._catalog.offline
        if can_sleep:
            self.sleeping.update(balancer, sleeps=self._catalog.is_asleep(key))
        elif balancer.gate is not None:
            self.sleeping.forget(balancer)

    def has_unanswered(self) -> bool:
        return not all(each.done() for each in self._awaited_answers)

    async def wait_for_last_answers(self) -> None:
        answers, self._awaited_answers = self._awaited_answers, set()
        if answers:
            # This does not cancel the futures at the timeout, which matters because callers share them.
            await asyncio.wait(answers, timeout=_LAST_ANSWER_S)

    def _balancers_of(self, key: ServiceKey) -> list[PortBalancer]:
        return [self._balancers[place] for place in self._places_of.get(key, ())]

    def _tcp_endpoints(self) -> set[Address]:
        routes = (balancer.route for place, balancer in self._balancers.items() if place.protocol == "TCP")
        return {address for route in routes for address in route.addresses}

    # -- sockets ---------------------------------------------------------------------------------

    async def serve(self, place: ProxyPort, sock: socket.socket) -> None:
        if place.protocol == "TCP":
            await self._stream_servers.serve(place, sock)
            return
        self._datagram_ports[place] = DatagramPort(
            sock,
            lambda: self._balancers.get(place),
            self._flows,
            self._hold_datagram,
            self.is_forbidden,
            self.screen,
        )

    async def stop_serving(self, places: Collection[ProxyPort]) -> None:
        for place in self._datagram_ports.keys() & places:
            self._datagram_ports.pop(place).close()
        await self._stream_servers.stop_serving(places)

    # -- connections -----------------------------------------------------------------------------

    def _accept(self, place: ProxyPort) -> asyncio.Protocol:
        """Returns the protocol for the client's side of a new TCP connection."""
        return (
            ProxiedConnection(self, self._balancers[place]).client if place in self._balancers else _Refuser()
        )

    def screen(self, client: str, endpoint: Address, protocol: str) -> int | None:
        return 0 if self._screen is None else self._screen(client, endpoint, protocol)

    def is_forbidden(self, route: ProxyRoute, client: str) -> bool:
        """Whether a port is private, and the client with this IP address is a stranger."""
        exposure = self._catalog.exposure
        if not exposure.clients.is_stranger_peer(client):
            return False
        key = route.service
        service = self._catalog.service(key)
        if service is None:
            return bool(key[0] or exposure.private_host_ports(key[1]))
        privacy = ServicePrivacy(service, self._catalog.slices(key), exposure.view, self._node)
        return privacy.has_private_sockets(is_published=route.is_published)

    def _hold_datagram(self, balancer: PortBalancer, size: int, send: Send) -> bool:
        """Returns whether a datagram is held until a pod has started. `send` then forwards it."""
        return self.sleeping.hold_datagram(balancer, size, send)

    def admit(self, connection: ProxiedConnection) -> bool:
        """Registers a new connection. Returns False if there are too many, or if the proxy is closed."""
        if self._closed or len(self._connections) >= CONNECTIONS_MAX:
            return False
        self._connections.add(connection)
        return True

    def dismiss(self, connection: ProxiedConnection) -> None:
        self._connections.discard(connection)

    def waiting(self) -> int:
        """The number of connections that wait for an endpoint."""
        return sum(balancer.waiting for balancer in self._balancers.values())

    def in_flight(self) -> dict[ProxyPort, dict[Address, int]]:
        """Returns the number of open connections and UDP flows, by place and endpoint."""
        return {place: dict(balancer.active) for place, balancer in self._balancers.items()}

    # -- its end ---------------------------------------------------------------------------------

    async def stop_holding(self) -> None:
        """Leaves new clients of sleeping Services in their sockets, and gives up on those that it holds."""
        holding = [each for each in self._balancers.values() if each.gate is not None and each.gate.holds]
        await self.stop_serving([each.route.proxy_port for each in holding])
        for balancer in holding:
            self.sleeping.forget(balancer)

    async def retire(self) -> None:
        """Leaves new clients to another process, and returns when its own have gone."""
        await self._stream_servers.close()
        for port in self._datagram_ports.values():
            port.stop_reading()
        await asyncio.sleep(_RETIRED_CHECK_S)
        await self.stop_serving(list(self._datagram_ports))
        while self._connections:  # noqa: ASYNC110 - nothing waits for this process to exit
            await asyncio.sleep(_RETIRED_CHECK_S)

    async def close(self) -> None:
        """Stops accepting, and closes each connection once it is idle, or else after 2 s."""
        await self.stop_serving(list(self._datagram_ports))
        await self._stream_servers.close()
        until = asyncio.get_running_loop().time() + _DRAIN_S
        # Give asyncio time to add the connections that it has just accepted to `_connections`.
        await asyncio.sleep(0)
        while self._connections and asyncio.get_running_loop().time() < until:
            for connection in tuple(self._connections):
                if connection.is_idle():
                    connection.close()
            await asyncio.sleep(_DRAIN_CHECK_S)
        self._closed = True
        for connection in list(self._connections):
            connection.abort()
        for balancer in self._balancers.values():
            if balancer.gate is not None:
                self.sleeping.forget(balancer)
        await self.unhealthy.close()


class _Refuser(asyncio.Protocol):
    """Refuses a connection that was accepted just as its port was removed."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        cast(asyncio.Transport, transport).abort()
