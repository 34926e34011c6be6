"""Listens on kube-proxy's two HTTP ports, at which load balancers and tools check the health of a node.

The *health port* (10256 by default) serves /healthz and /livez, and the *status port* serves /proxyMode.
Until the first request they cost only their sockets: the HTTP server and the pages are imported then.
"""

import asyncio
import socket
import time
from collections.abc import Callable, Iterable
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final

from orchestra.base.log import get_logger
from orchestra_agent.network.health_checks.health_state import ServiceHealth
from orchestra_agent.network.pod_network.host_ports import HostPortKey

if TYPE_CHECKING:
    from orchestra_agent.network.health_checks.health_responder import HealthResponder, HealthResponse

log = get_logger("agent.network")

# kube-proxy's port for /proxyMode, which is open only on loopback.
STATUS_PORT: Final = 10249
_LOCALHOST: Final = "127.0.0.1"
# How long to wait before trying again to listen on a port, for example if another program is using it.
_RETRY_S: Final = 30.0


class HealthPorts:
    """The sockets of the health port (`port`) and the status port. If `port` is 0, neither is opened.

    `health` returns the state that the pages report, such as the proxy mode and whether the node is healthy.
    `is_forbidden` tells whether a client's IP address gets no answer.
    """

    def __init__(
        self, port: int, health: Callable[[], ServiceHealth], is_forbidden: Callable[[str], bool]
    ) -> None:
        self._is_forbidden = is_forbidden
        self._port = port
        self._health = health
        # The node's IP address, or "" until `move` sets it.
        self._address = ""
        # Which of the two ports a pod uses as a hostPort. The agent does not listen on those.
        self._taken_by_pods: set[int] = set()
        self._changed = asyncio.Event()
        # By (host, port).
        self._servers: dict[tuple[str, int], asyncio.Server] = {}
        # The (host, port) pairs whose failure has been logged.
        self._reported: set[tuple[str, int]] = set()
        self._responder: HealthResponder | None = None

    def move(self, address: str) -> None:
        """Sets the node's IP address, so that `run` moves the listening sockets to it."""
        if self._port and address != self._address:
            self._address = address
            self._changed.set()

    def yield_to(self, host_ports: Iterable[HostPortKey]) -> None:
        """Sets the host ports of the node's pods, each as (protocol, host address, port).

        The agent does not listen on a port that is among them.
        """
        taken = {port for protocol, _, port in host_ports if protocol == "TCP"} & {self._port, STATUS_PORT}
        if taken != self._taken_by_pods:
            self._taken_by_pods = taken
            if self._address:
                self._changed.set()

    async def run(self) -> None:
        """Waits until the node's address is set, and then listens until it is cancelled."""
        try:
            await self._changed.wait()
            while True:
                self._changed.clear()
                retry = None
                if not await self._listen():
                    retry = asyncio.get_running_loop().call_later(_RETRY_S, self._changed.set)
                await self._changed.wait()
                if retry is not None:
                    retry.cancel()
        finally:
            for server in self._servers.values():
                server.close()
            self._servers.clear()
            if self._responder is not None:
                self._responder.close()

    def _wanted(self) -> dict[tuple[str, int], Callable[[str], "HealthResponse"]]:
        """Returns the (host, port) pairs to listen at, each with the function that answers a path.

        One machine may run several nodes, whose agents then share the wildcard and localhost sockets through
        SO_REUSEPORT. The kernel prefers a socket with the exact address, so at a node's own address, that
        node's agent answers.
        """
        hosts = [self._address, _LOCALHOST if ip_address(self._address).is_loopback else "0.0.0.0"]
        pages = {(host, self._port): self._health_page for host in hosts}
        pages[_LOCALHOST, STATUS_PORT] = self._status_page
        return {(host, port): page for (host, port), page in pages.items() if port not in self._taken_by_pods}

    async def _listen(self) -> bool:
        """Opens and closes sockets as needed. Returns whether all are open."""
        wanted = self._wanted()
        for host, port in self._servers.keys() - wanted.keys():
            self._servers.pop((host, port)).close()
        for host, port in wanted.keys() - self._servers.keys():
            try:
                self._servers[host, port] = await self._open(host, port, wanted[host, port])
            except OSError as error:
                if (host, port) not in self._reported:
                    self._reported.add((host, port))
                    # A failure on loopback is harmless, because no load balancer connects there. It happens
                    # if another Unix user also runs an agent on this machine.
                    report = log.info if ip_address(host).is_loopback else log.warning
                    report("cannot answer health checks yet", address=host, port=port, why=error)
        return len(self._servers) == len(wanted)

    async def _open(self, host: str, port: int, page: Callable[[str], "HealthResponse"]) -> "asyncio.Server":
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        bound = socket.create_server((host, port), family=family, reuse_port=True)
        return await asyncio.get_running_loop().create_server(lambda: self._accept(page), sock=bound)

    def _accept(self, page: Callable[[str], "HealthResponse"]) -> asyncio.Protocol:
        from orchestra_agent.network.health_checks.health_responder import HealthResponder

        self._responder = self._responder or HealthResponder()
        return self._responder.accept(page, self._is_forbidden)

    def _health_page(self, path: str) -> "HealthResponse":
        from orchestra_agent.network.health_checks.node_health import health_page

        return health_page(path, self._health(), time.time())

    def _status_page(self, path: str) -> "HealthResponse":
        from orchestra_agent.network.health_checks.node_health import status_page

        return status_page(path, self._health())
