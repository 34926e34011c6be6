"""Listens on kube-proxy's ports, where load balancers and tools ask whether the node serves Services.

`NodeNetwork` runs this. Until the first request it costs only its sockets: `load_balancer/node_health.py` has
the pages, and is loaded then.
"""

import asyncio
import socket
import time
from collections.abc import Callable, Iterable
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final

from orchestra.base.log import get_logger
from orchestra_agent.network.load_balancer.health_state import ServiceHealth
from orchestra_agent.network.pod_network.host_ports import HostPortKey

if TYPE_CHECKING:
    from orchestra_agent.network.load_balancer.health_responder import Reply, Responder

log = get_logger("agent.network")

# kube-proxy's port for /proxyMode, which is open only on loopback.
STATUS_PORT: Final = 10249
_LOCALHOST: Final = "127.0.0.1"
# How often a port that another program has is tried again.
_RETRY_S: Final = 30.0


class HealthPorts:
    """The sockets of the health port and the status port. With 0 as `port`, there are none."""

    def __init__(self, port: int, health: Callable[[], ServiceHealth]) -> None:
        self._port = port
        self._health = health
        self._address = ""
        # Those of the two ports that a pod has as a hostPort.
        self._yielded: set[int] = set()
        self._changed = asyncio.Event()
        self._servers: dict[tuple[str, int], asyncio.Server] = {}
        # The hosts and ports whose failure has been logged.
        self._reported: set[tuple[str, int]] = set()
        self._responder: Responder | None = None

    def move(self, address: str) -> None:
        """Sets the node's address."""
        if self._port and address != self._address:
            self._address = address
            self._changed.set()

    def yield_to(self, claims: Iterable[HostPortKey]) -> None:
        """Leaves a port to the pod that has it as a hostPort, for as long as it is among the `claims`."""
        yielded = {port for protocol, _, port in claims if protocol == "TCP"} & {self._port, STATUS_PORT}
        if yielded != self._yielded:
            self._yielded = yielded
            if self._address:
                self._changed.set()

    async def run(self) -> None:
        """Listens from the first `move` on, until it is cancelled."""
        try:
            await self._changed.wait()
            while True:
                self._changed.clear()
                is_complete = await self._listen()
                retry = (
                    None
                    if is_complete
                    else asyncio.get_running_loop().call_later(_RETRY_S, self._changed.set)
                )
                await self._changed.wait()
                if retry is not None:
                    retry.cancel()
        finally:
            for server in self._servers.values():
                server.close()
            self._servers.clear()
            if self._responder is not None:
                self._responder.close()

    def _wanted(self) -> dict[tuple[str, int], Callable[[str], "Reply"]]:
        """Returns the hosts and ports to listen at, each with its pages.

        The agents of one machine share all of them but their nodes' addresses. The kernel prefers a socket
        with the exact address, so each agent answers for its own node.
        """
        hosts = [self._address, _LOCALHOST if ip_address(self._address).is_loopback else "0.0.0.0"]
        pages = {(host, self._port): self._health_page for host in hosts}
        pages[_LOCALHOST, STATUS_PORT] = self._status_page
        return {place: page for place, page in pages.items() if place[1] not in self._yielded}

    async def _listen(self) -> bool:
        """Opens and closes sockets as needed. Returns whether all are open."""
        wanted = self._wanted()
        for place in self._servers.keys() - wanted.keys():
            self._servers.pop(place).close()
        for place in wanted.keys() - self._servers.keys():
            try:
                self._servers[place] = await self._open(place, wanted[place])
            except OSError as error:
                if place not in self._reported:
                    self._reported.add(place)
                    # No load balancer asks on loopback, where another user's cluster may have the port.
                    report = log.info if ip_address(place[0]).is_loopback else log.warning
                    report("cannot answer health checks yet", address=place[0], port=place[1], why=error)
        return len(self._servers) == len(wanted)

    async def _open(self, place: tuple[str, int], page: Callable[[str], "Reply"]) -> asyncio.Server:
        family = socket.AF_INET6 if ":" in place[0] else socket.AF_INET
        bound = socket.create_server(place, family=family, reuse_port=True)
        return await asyncio.get_running_loop().create_server(lambda: self._accept(page), sock=bound)

    def _accept(self, page: Callable[[str], "Reply"]) -> asyncio.Protocol:
        from orchestra_agent.network.load_balancer.health_responder import Responder

        self._responder = self._responder or Responder()
        return self._responder.accept(page)

    def _health_page(self, path: str) -> "Reply":
        from orchestra_agent.network.load_balancer.node_health import health_page

        return health_page(path, self._health(), time.time())

    def _status_page(self, path: str) -> "Reply":
        from orchestra_agent.network.load_balancer.node_health import status_page

        return status_page(path, self._health())
