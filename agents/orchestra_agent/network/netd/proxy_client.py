"""Passes the routes and sockets of the agent's `NodePortProxy` to the `ProxyServer` in netd."""

import asyncio
import contextlib
import socket
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Final

from orchestra_agent.network.kernel import netstat
from orchestra_agent.network.netd.client import Netd
from orchestra_agent.network.services.endpoints import ProxyPort, ProxyRoute

if TYPE_CHECKING:
    from orchestra_agent.network.userspace_proxy.balancer import Screen
    from orchestra_agent.network.userspace_proxy.server import ProxyServer

# The agent goes on after this long if netd does not confirm a change, because it is starting or hangs.
_CONFIRM_S: Final = 2.0


class ProxyClient:
    """Implements `ProxyServing`, and keeps what a new netd needs."""

    def __init__(self, netd: Netd) -> None:
        self._netd = netd
        self._posts: ProxyServer = netd.posts("proxy")
        # Clients wait in a socket until netd serves it, so the agent does not wait.
        self._post_socket: Callable[[ProxyPort, socket.socket], None] = netd.posts("proxy").serve
        self._calls: ProxyServer = netd.calls("proxy")
        self._routes: dict[ProxyPort, ProxyRoute] = {}
        self._sockets: dict[ProxyPort, socket.socket] = {}
        # Returns the NetworkPolicies in force. They are copied only while the proxy has routes.
        self.read_screen: Callable[[], Screen | None] = lambda: None
        self._has_screen_changed = True
        # Whether an endpoint was removed since the last call of `wait_for_last_answers`.
        self._has_removed_endpoint = False
        netd.on_start.append(self._send_all)

    def screen_changed(self) -> None:
        self._has_screen_changed = True
        self._send_screen()

    def _send_screen(self) -> None:
        if self._has_screen_changed and self._routes and self._netd.is_running:
            self._has_screen_changed = False
            self._posts.set_screen(self.read_screen())

    def set_routes(self, changes: Mapping[ProxyPort, ProxyRoute | None]) -> None:
        for place, route in changes.items():
            before = self._routes.pop(place, None)
            if route is not None:
                self._routes[place] = route
            if before is not None and not before.addresses <= (route.addresses if route else set()):
                self._has_removed_endpoint = True
        # The server looks up in the catalog whether a route is private or asleep.
        self._netd.flush()
        self._send_screen()
        self._posts.set_routes(changes)

    async def serve(self, place: ProxyPort, sock: socket.socket) -> None:
        self._sockets[place] = sock
        self._netd.start_on_traffic(sock)
        self._post_socket(place, sock)

    async def stop_serving(self, places: Collection[ProxyPort]) -> None:
        for place in places:
            self._netd.close_socket(self._sockets.pop(place))
        await _confirmed(self._calls.stop_serving(places))

    def has_unanswered(self) -> bool:
        if not self._netd.has_taken_over:
            # The last agent's netd may have any endpoints.
            return bool(self._routes)
        return self._has_removed_endpoint and self._netd.is_running

    async def wait_for_last_answers(self) -> None:
        self._has_removed_endpoint = False
        await self._netd.wait_for_handover()
        await _confirmed(self._calls.wait_for_last_answers())

    async def idle_ms(self, services: Sequence[str]) -> Mapping[str, int]:
        """An `IdleSource`. Raises: ConnectionError."""
        # Any traffic would have made netd needed.
        if not self._routes or not self._netd.needed.is_set():
            return {}
        measured = await self._calls.idle_ms(services)
        # An earlier netd has taken its figures along, and a retired one may still have connections.
        age_ms = int((asyncio.get_running_loop().time() - (self._netd.started_at or 0)) * 1000)
        connected = await asyncio.to_thread(netstat.connected_ports)
        idle_ms: dict[str, int] = {}
        for (port, protocol, host), route in self._routes.items():
            service = "/".join(route.service)
            hosts = connected.get(port, set()) if protocol == "TCP" else set()
            is_used = host in hosts if host else bool(hosts)
            idle_ms[service] = (
                0 if is_used else min(idle_ms.get(service, age_ms), measured.get(service, age_ms))
            )
        return idle_ms

    async def close(self) -> None:
        """Closes the agent's copies of the sockets. netd goes on."""
        while self._sockets:
            self._netd.close_socket(self._sockets.popitem()[1])

    def _send_all(self) -> None:
        self.screen_changed()
        if self._routes:
            self._posts.set_routes(self._routes)
        for place, sock in self._sockets.items():
            self._post_socket(place, sock)


async def _confirmed(call: Awaitable[None]) -> None:
    with contextlib.suppress(ConnectionError, TimeoutError):
        async with asyncio.timeout(_CONFIRM_S):
            await call
