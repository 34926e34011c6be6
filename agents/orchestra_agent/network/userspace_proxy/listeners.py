"""Opens and closes the listening sockets of the userspace proxy, and retries ports in use."""

import asyncio
import errno
import math
import random
import socket
from collections.abc import Callable, Collection
from functools import partial

from orchestra.aio.backoff import Backoff
from orchestra.aio.waiting import spawn_restarting
from orchestra.base.log import get_logger
from orchestra_agent.network.kernel.netstat import program_on_port
from orchestra_agent.network.kernel.sockets import datagram_socket
from orchestra_agent.network.services.endpoints import ProxyPort
from orchestra_agent.network.services.port_events import REPORT_AGAIN_S
from orchestra_agent.network.userspace_proxy.datagrams import DatagramPort
from orchestra_agent.runtime.listening_sockets import BACKLOG, OwnSockets, SocketProvider

log = get_logger("agent.proxy")


class NodePortListeners:
    """The listening sockets of the proxy.

    `address` is the node's address. `accept` creates the protocol for a TCP connection, and `receive` creates
    the object that serves the socket of a UDP port. `on_port(port, error)` is called when binding a port
    fails, at most once in REPORT_AGAIN_S seconds. When a retry succeeds, it is called with the error "".
    """

    def __init__(
        self,
        address: str,
        accept: Callable[[ProxyPort], asyncio.Protocol],
        on_port: Callable[[ProxyPort, str], None],
        rng: random.Random,
        receive: Callable[[ProxyPort, socket.socket], DatagramPort] | None = None,
    ) -> None:
        self._address = address
        self._accept = accept
        self._receive = receive
        self._on_port = on_port
        # Provides the TCP sockets. The default, `OwnSockets`, opens them in this process. The agent instead
        # gets them from the spawner, so that they stay open while the agent restarts.
        self.sockets: SocketProvider = OwnSockets()
        self._wanted: set[ProxyPort] = set()
        # The open ports. After an update, a wanted port is missing only if binding it has failed.
        self._servers: dict[ProxyPort, asyncio.Server | DatagramPort] = {}
        # The (host, port) pairs that the provider was last told to keep open; None before the first update.
        self._provider_addresses: list[tuple[str, int]] | None = None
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
        return sorted(proxy_port.port for proxy_port in self._servers)

    def is_listening(self, proxy_port: ProxyPort) -> bool:
        """Whether a port is open."""
        return proxy_port in self._servers

    async def listen(self, ports: Collection[ProxyPort]) -> None:
        """Listens on these ports and no others."""
        self._wanted = set(ports)
        await self._listen()

    async def move(self, address: str) -> None:
        """Rebinds the ports with an empty host to the node's new address. Open connections are left alone."""
        async with self._updating:
            if address == self._address:
                return
            self._address = address
            for proxy_port in [proxy_port for proxy_port in self._servers if not proxy_port.host]:
                self._servers.pop(proxy_port).close()
            if self._wanted:
                await self._update()

    async def _listen(self) -> None:
        async with self._updating:
            await self._update()

    async def _update(self) -> None:
        for port in set(self._servers) - self._wanted:
            self._servers.pop(port).close()
        self._reported = {port: at for port, at in self._reported.items() if port in self._wanted}
        tcp_addresses = sorted(
            (host or self._address, port) for port, protocol, host in self._wanted if protocol == "TCP"
        )
        if tcp_addresses != self._provider_addresses:
            # The provider closes every socket that is not in this list, even one that it has opened for an
            # earlier agent process.
            await self.sockets.close_others(tcp_addresses)
            self._provider_addresses = tcp_addresses
        failed = False
        for port in sorted(self._wanted - set(self._servers)):
            try:
                self._servers[port] = await self._open(port)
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

    async def _open(self, proxy_port: ProxyPort) -> "asyncio.Server | DatagramPort":
        host = proxy_port.host or self._address
        if proxy_port.protocol == "UDP" and self._receive is not None:
            return self._receive(proxy_port, datagram_socket(host, proxy_port.port))
        listening = await self.sockets.listen(host, proxy_port.port)
        accept = partial(self._accept, proxy_port)
        return await asyncio.get_running_loop().create_server(accept, sock=listening, backlog=BACKLOG)

    def _listen_again(self) -> None:
        self._retry = None
        self._retry_task = spawn_restarting(self._listen, "proxy listeners")

    async def _report(self, proxy_port: ProxyPort, error: OSError) -> None:
        now = asyncio.get_running_loop().time()
        if now - self._reported.get(proxy_port, -math.inf) < REPORT_AGAIN_S:
            return
        self._reported[proxy_port] = now
        host = proxy_port.host or self._address
        why = error.strerror or str(error)
        if error.errno == errno.EADDRINUSE:
            program = await asyncio.to_thread(program_on_port, host, proxy_port.port, proxy_port.protocol)
            why = f"{program or 'another program'} listens there"
        log.warning("cannot listen on a node port", address=host, port=proxy_port.port, why=why)
        self._on_port(proxy_port, why)

    def stop_accepting(self) -> None:
        """Stops accepting connections. The caller must still call `close`."""
        for server in self._servers.values():
            server.close()

    async def close(self) -> None:
        """Closes the listening sockets, and waits until every connection has ended."""
        self._closed = True
        if self._retry is not None:
            self._retry.cancel()
        if self._retry_task is not None:
            self._retry_task.cancel()
        self.stop_accepting()
        for server in self._servers.values():
            if not isinstance(server, DatagramPort):
                await server.wait_closed()
        self._servers.clear()
