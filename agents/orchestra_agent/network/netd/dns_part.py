"""The DNS server as a part of netd."""

import asyncio
import socket
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from orchestra.aio.waiting import first_of
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.network.dns.server import DnsServer
from orchestra_agent.network.netd.server import NetdServer, Part

if TYPE_CHECKING:
    from orchestra_agent.network.dns.responder import ComposeView


class DnsPart(Part):
    is_essential = True

    def __init__(self, netd: NetdServer, load_compose_view: "Callable[[], ComposeView]") -> None:
        self._docker_pods: dict[str, list[str]] = {}
        self.server = DnsServer(
            netd.catalog,
            wire.ClusterNetwork(),
            docker_pods=self._docker_pods,
            load_compose_view=load_compose_view,
        )
        # The UDP and the TCP socket. It is empty while the node has no pod network.
        self._sockets: tuple[socket.socket, ...] = ()
        self._sockets_changed = asyncio.Event()

    def set_network(self, network: wire.ClusterNetwork) -> None:
        self.server.set_network(network)

    def set_docker_pods(self, docker_pods: Mapping[str, list[str]]) -> None:
        self._docker_pods.clear()
        self._docker_pods.update(docker_pods)

    def set_sockets(self, *sockets: socket.socket) -> None:
        for each in self._sockets:
            each.close()
        self._sockets = sockets
        self._sockets_changed.set()

    async def run(self) -> None:
        while True:
            await self._sockets_changed.wait()
            self._sockets_changed.clear()
            if self._sockets:
                udp, tcp = self._sockets
                await first_of(self._sockets_changed.wait(), self.server.serve(udp.dup(), tcp.dup()))

    async def retire(self) -> None:
        await self.server.finish()
