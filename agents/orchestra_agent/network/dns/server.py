"""The DNS server of a node, which joins the UDP server, the TCP server and the responder."""

import asyncio
import socket
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.network.dns.replies import Replies
from orchestra_agent.network.dns.settings import Settings
from orchestra_agent.network.dns.tcp import TcpServer
from orchestra_agent.network.dns.udp import UdpServer
from orchestra_agent.network.services.catalog import Key, ServiceCatalog

if TYPE_CHECKING:
    from orchestra_agent.network.dns.responder import Responder

_DEFAULTS: Final = Settings()


class DnsServer:
    """Answers for the Services in the catalog, and forwards other names to the resolvers in `resolv_conf`."""

    def __init__(
        self,
        catalog: ServiceCatalog,
        network: wire.ClusterNetwork,
        resolv_conf: Path = Path("/etc/resolv.conf"),
        settings: Settings = _DEFAULTS,
    ) -> None:
        self._catalog = catalog
        self._network = network
        self._resolv_conf = resolv_conf
        self._settings = settings
        self._responder: Responder | None = None
        # A call of `serve` may begin while a cancelled one still closes its connections.
        self._serving = asyncio.Lock()
        self.replies = Replies()
        catalog.subscribe(self._changed)

    def set_network(self, network: wire.ClusterNetwork) -> None:
        """Takes the cluster's domain and ranges."""
        self._network = network
        if self._responder is not None:
            self._responder.set_network(network)

    async def serve(self, udp: socket.socket, tcp: socket.socket) -> None:
        """Serves on two sockets that are bound to one address until it is cancelled, and then closes them."""
        loop = asyncio.get_running_loop()
        with udp, tcp:
            async with self._serving:
                own = udp.getsockname()[0]
                loop.add_reader(
                    udp.fileno(), UdpServer(udp, self.replies, partial(self._respond, own, False)).read
                )
                try:
                    await TcpServer(partial(self._respond, own, True), self._settings).serve(tcp)
                finally:
                    loop.remove_reader(udp.fileno())
                    responder, self._responder = self._responder, None
                    if responder is not None:
                        await responder.close()

    def _changed(self, key: Key) -> None:
        if self._responder is not None:
            self._responder.changed(key)

    def _respond(self, own: str, tcp: bool, query: bytes, client: str) -> bytes | asyncio.Task[bytes]:
        if tcp and (reply := self.replies.by_query.get((query[2:],))):
            return query[:2] + reply
        if self._responder is None:
            # The import is late, so that a node whose pods resolve no names saves the memory of these modules
            # and of dnslib.
            from orchestra_agent.network.dns.responder import Responder

            self._responder = Responder(
                self._catalog, self._network, self._resolv_conf, own, self.replies, self._settings
            )
        return self._responder.respond(query, client, tcp)
