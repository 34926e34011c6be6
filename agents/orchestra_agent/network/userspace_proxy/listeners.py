"""Opens and closes the listening sockets of the userspace proxy, and retries ports in use."""

import asyncio
import errno
import math
import os
import random
import socket
from collections.abc import Callable, Collection
from functools import partial
from typing import Protocol

from orchestra.aio.backoff import Backoff
from orchestra.aio.waiting import spawn_restarting
from orchestra.base.log import get_logger
from orchestra_agent.network.kernel.netstat import program_on_port
from orchestra_agent.network.services.endpoints import ProxyPort
from orchestra_agent.network.services.port_events import REPORT_AGAIN_S
from orchestra_agent.runtime.listening_sockets import BACKLOG, OwnSockets, SocketProvider

log = get_logger("agent.proxy")


class SocketServing(Protocol):
    async def serve(self, place: ProxyPort, sock: socket.socket) -> None:
        """Takes over a listening TCP socket or a bound UDP socket."""

    async def stop_serving(self, places: Collection[ProxyPort]) -> None:
        """Closes the sockets of these places. Open TCP connections are left alone."""


class StreamServers:
    """Serves TCP sockets in this process. `accept` creates the protocol for a connection."""

    def __init__(self, accept: Callable[[ProxyPort], asyncio.Protocol]) -> None:
        self._accept = accept
        self._servers: dict[ProxyPort, asyncio.Server] = {}

    async def serve(self, place: ProxyPort, sock: socket.socket) -> None:
        accept = partial(self._accept, place)
        self._servers[place] = await asyncio.get_running_loop().create_server(
            accept, sock=sock, backlog=BACKLOG
        )

    async def stop_serving(self, places: Collection[ProxyPort]) -> None:
        for place in self._servers.keys() & places:
            self._servers.pop(place).close()

    async def close(self) -> None:
        await self.stop_serving(list(self._servers))


class NodePortListeners:
    """Opens sockets, and passes them to `server`.

    `address` is the node's address. `on_port(port, error)` is called when binding a port fails, at most once
    in REPORT_AGAIN_S seconds. When a retry succeeds, it is called with the error "".
    """

    def __init__(
        self,
        address: str,
        server: SocketServing,
        on_port: Callable[[ProxyPort, str], None],
        rng: random.Random,
    ) -> None:
        self._address = address
        self._server = server
        self._on_port = on_port
        self.sockets: SocketProvider = OwnSockets()
        self._wanted: set[ProxyPort] = set()
        # The open ports. After an update, a wanted port is missing only if binding it has failed.
        self._open: set[ProxyPort] = set()
        # Whether `_wanted` may lack ports that the provider has opened for an earlier agent, and that are
        # still in use.
        self._is_provisional = False
        # The sockets that the provider was last told to keep open; None before the first time.
        self._provider_addresses: list[tuple[str, int, str]] | None = None
        # The ports that could not be bound, each with the event loop time at which that was last reported.
        self._reported: dict[ProxyPort, float] = {}
        self._backoff = Backoff(200, 10_000, rng=rng)
        self._retry: asyncio.TimerHandle | None = None
        self._retry_task: asyncio.Task[None] | None = None
        self._closed = False
        # Serializes updates, because two at once would try to bind the same ports.
        self._updating = asyncio.Lock()

    @property
    def ports(self) -> list[int]:
        """The ports that are listened on."""
        return sorted(proxy_port.port for proxy_port in self._open)

    def is_listening(self, proxy_port: ProxyPort) -> bool:
        """Whether a port is open."""
        return proxy_port in self._open

    async def listen(self, ports: Collection[ProxyPort], *, is_provisional: bool = False) -> None:
        """Listens on these ports and no others."""
        self._is_provisional = is_provisional
        self._wanted = set(ports)
        await self._listen()

    async def move(self, address: str) -> None:
        """Rebinds the ports with an empty host to the node's new address. Open connections are left alone."""
        async with self._updating:
            if address == self._address:
                return
            self._address = address
            await self._close({proxy_port for proxy_port in self._open if not proxy_port.host})
            if self._wanted:
                await self._update()

    async def _listen(self) -> None:
        async with self._updating:
            await self._update()

    async def _close(self, ports: set[ProxyPort]) -> None:
        if ports:
            self._open -= ports
            self._is_provisional = False
            await self._server.stop_serving(ports)

    async def _update(self) -> None:
        await self._close(self._open - self._wanted)
        self._reported = {port: at for port, at in self._reported.items() if port in self._wanted}
        addresses = sorted((host or self._address, port, protocol) for port, protocol, host in self._wanted)
        if addresses != self._provider_addresses and not self._is_provisional:
            await self.sockets.close_others(addresses)
            self._provider_addresses = addresses
        failed = False
        for port in sorted(self._wanted - self._open):
            try:
                sock = await self.sockets.listen(port.host or self._address, port.port, port.protocol)
                await self._server.serve(port, sock)
                self._open.add(port)
            except OSError as error:
                failed = True
                await self._report(port, error)
            else:
                if self._reported.pop(port, None) is not None:
                    self._on_port(port, "")
        if failed and self._retry is None and not self._closed:
            wait_s = self._backoff.next_ms() / 1000
            self._retry = asyncio.get_running_loop().call_later(wait_s, self._listen_again)
        elif not failed:
            self._backoff.reset()

    def _listen_again(self) -> None:
        self._retry = None
        self._retry_task = spawn_restarting(self._listen, "proxy listeners")

    async def _report(self, proxy_port: ProxyPort, error: OSError) -> None:
        now = asyncio.get_running_loop().time()
        if now - self._reported.get(proxy_port, -math.inf) < REPORT_AGAIN_S:
            return
        self._reported[proxy_port] = now
        host = proxy_port.host or self._address
        why = os.strerror(error.errno) if error.errno else str(error)
        if error.errno == errno.EADDRINUSE:
            program = await asyncio.to_thread(program_on_port, host, proxy_port.port, proxy_port.protocol)
            why = f"{program or 'another program'} listens there"
        log.warning("cannot listen on a node port", address=host, port=proxy_port.port, why=why)
        self._on_port(proxy_port, why)

    def close(self) -> None:
        """Stops retrying. The sockets belong to the server."""
        self._closed = True
        if self._retry is not None:
            self._retry.cancel()
        if self._retry_task is not None:
            self._retry_task.cancel()
