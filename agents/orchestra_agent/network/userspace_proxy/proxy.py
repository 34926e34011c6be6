"""Decides at which ports the userspace proxy listens, and to which endpoints each one leads.

It serves what the node's nftables rules cannot, such as the host ports of a rootless agent, or a node port
whose endpoints have another IP family than the node. If hostNetwork pods cannot reach cluster IPs,
`network/fallback` gives each Service a loopback address instead, and this proxy serves those too.

A *place* (`ProxyPort`) is a (port, protocol, host) to listen at, and a *route* is a place with its endpoints.
"""

import asyncio
import random
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from typing import Protocol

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
from orchestra_agent.network.userspace_proxy.listeners import NodePortListeners, SocketServing
from orchestra_agent.runtime.listening_sockets import SocketProvider


class ProxyServing(SocketServing, Protocol):
    """What forwards the traffic. See `server.py`."""

    def set_routes(self, changes: Mapping[ProxyPort, ProxyRoute | None]) -> None:
        """Replaces the routes of these places. None removes a route."""

    def has_unanswered(self) -> bool:
        """Whether an endpoint that has been removed may have connections that it has not answered."""

    async def wait_for_last_answers(self) -> None:
        """Waits a moment for those answers."""

    async def close(self) -> None: ...


class NodePortProxy:
    """All proxied ports of one node. Changes in the catalog take effect at the next `sync`."""

    def __init__(self, node: str, address: str, catalog: ServiceCatalog, server: ProxyServing) -> None:
        self._node = node
        # The node's zone, for topology hints. A change affects only the routes that are recomputed later.
        self.zone = ""
        self.catalog = catalog
        self._server = server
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
        self._routes_at: dict[ProxyPort, ProxyRoute] = {}
        # Whether the listening sockets may differ from those that `_routes_at` needs.
        self._places_changed = True
        # The catalog's `offline` when the sockets were last updated.
        self._was_offline = False
        self._syncing = asyncio.Lock()
        self._listeners = NodePortListeners(address, server, self._report_port, random.Random())
        # The unfinished tasks that `sync` has returned.
        self._answer_waits: set[asyncio.Task[None]] = set()
        # Called with a Service, a port that cannot be bound, and the reason. Once the port has been bound, it
        # is called again with the reason "".
        self.on_port: Callable[[core.Service, int, str], None] = lambda service, port, why: None
        self._serves: Callable[[core.Service], bool] = lambda service: True
        self._router: Callable[[ServiceKey], list[ProxyRoute]] | None = None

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
        route = self._routes_at.get(place)
        return None if route is None else route.addresses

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
            self._set_routes(key, self._routes(key) + self._published_routes(key))

    async def sync(self) -> "asyncio.Task[None] | None":
        """Applies all changes: first the endpoints, without yielding, and then the listening sockets.

        Returns a task that ends when the removed endpoints have answered all their connections, or after 1 s.
        Returns None if there is nothing to wait for.
        """
        self.update_routes()
        waiting = None
        if self._server.has_unanswered():
            waiting = spawn(self._server.wait_for_last_answers(), "last answers", group=self._answer_waits)
        # Even a call without changes takes the lock, to wait until a concurrent call has opened its sockets.
        async with self._syncing:
            if self._places_changed or self._was_offline != self.catalog.offline:
                self._places_changed = False
                self._was_offline = self.catalog.offline
                try:
                    # A route that does not listen is kept only for accepted connections that still wait for
                    # an endpoint.
                    places = [place for place, route in self._routes_at.items() if route.listens]
                    # The Services from the disk may lack one that the last netd serves.
                    await self._listeners.listen(places, is_provisional=self._was_offline)
                except BaseException:
                    self._places_changed = True
                    raise
        return waiting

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
        routes = routes_of(
            service,
            slices,
            self._node,
            ports=ports,
            zone=self.zone,
            offline=offline,
            external=True,
            site_nodes=self.catalog.site_nodes,
        )
        return [replace(each, is_published=True) for each in routes]

    def _set_routes(self, key: ServiceKey, routes: list[ProxyRoute]) -> None:
        changes: dict[ProxyPort, ProxyRoute | None] = {route.proxy_port: route for route in routes}
        before = self._ports_of.pop(key, set())
        if changes:
            self._ports_of[key] = set(changes)
        for place in before - changes.keys():
            # Another Service may have the port by now.
            if place in self._routes_at and self._routes_at[place].service == key:
                changes[place] = None
        for place, route in changes.items():
            old = self._routes_at.pop(place, None)
            if route is not None:
                self._routes_at[place] = route
            self._places_changed |= old is None or route is None or old.listens != route.listens
        # An unchanged route is passed on too, because its Service may have fallen asleep.
        if changes:
            self._server.set_routes(changes)

    def _report_port(self, place: ProxyPort, why: str) -> None:
        route = self._routes_at.get(place)
        # The Service's status reports a published port that is taken.
        if route is None or route.is_published:
            return
        service = self.catalog.service(route.service)
        if service is not None:
            self.on_port(service, place.port, why)

    def ports(self) -> list[int]:
        """The node ports that are listened on."""
        return self._listeners.ports

    async def close(self) -> None:
        self._listeners.close()
        await self._server.close()
        for task in self._answer_waits:
            task.cancel()
