"""The cluster DNS server of a node, at the address of the pods' default gateway.

It connects the UDP and TCP servers to a cache of encoded replies, and to the responder, which builds the
replies that are not cached.
"""

import asyncio
import socket
import time
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.network.dns.proxy_link import RouteAddresses
from orchestra_agent.network.dns.replies import ReplyCache
from orchestra_agent.network.dns.settings import DnsServerSettings
from orchestra_agent.network.dns.tcp import TcpServer
from orchestra_agent.network.dns.udp import UdpServer
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey

if TYPE_CHECKING:
    from orchestra_agent.network.dns.responder import ClientNames, ComposeView, DnsResponder

_DEFAULTS: Final = DnsServerSettings()

# Called with a query, its reply, whether it came over TCP, whether the reply was cached, and the seconds that
# the reply has taken.
QueryObserver = Callable[[bytes, bytes, bool, bool, float], None]


class DnsServer:
    """Answers for the Services in the catalog, and forwards other names to the resolvers in `resolv_conf`.

    `docker_pods` has the namespaces that each pod with Docker options searches, by the pod's address. The
    caller updates it. As under Docker, these clients resolve the Services of those namespaces without a
    search list.
    """

    def __init__(
        self,
        catalog: ServiceCatalog,
        network: wire.ClusterNetwork,
        resolv_conf: Path = Path("/etc/resolv.conf"),
        settings: DnsServerSettings = _DEFAULTS,
        docker_pods: Mapping[str, list[str]] | None = None,
        load_compose_view: "Callable[[], ComposeView] | None" = None,
    ) -> None:
        self._compose_pods = catalog.compose_pods
        self._load_compose_view = load_compose_view
        self._compose_view: ComposeView | None = None
        self._route_clients = frozenset[str]()
        self._route_addresses: RouteAddresses | None = None
        # The clients that have their own view of the names, and so get no cached replies.
        self._uncached: set[str] = set()
        # Makes `serve` leave new queries to another process.
        self._stop_reading: Callable[[], None] = lambda: None
        self._docker_pods = {} if docker_pods is None else docker_pods
        self._catalog = catalog
        self._network = network
        self._resolv_conf = resolv_conf
        self._settings = settings
        # Created at the first query, and closed when `serve` ends.
        self._responder: DnsResponder | None = None
        # Makes a new call of `serve` wait while a cancelled call is still closing its connections.
        self._serving = asyncio.Lock()
        self.replies = ReplyCache()
        # Set while a monitoring stack asks for the server's metrics.
        self.observer: QueryObserver | None = None
        catalog.subscribe(self._service_changed)
        self._compose_pods.subscribers.append(self._update_uncached)
        self._update_uncached()

    def set_route_clients(self, clients: frozenset[str], route_addresses: RouteAddresses) -> None:
        """Makes the host names of routes resolve in their own way for the clients with these addresses."""
        self._route_clients = clients
        self._route_addresses = route_addresses
        self._update_uncached()

    def _update_uncached(self) -> None:
        self._uncached.clear()
        self._uncached.update(self._compose_pods.local, self._route_clients)

    def set_network(self, network: wire.ClusterNetwork) -> None:
        """Applies a new cluster domain, new pod and Service CIDRs, or new DNS settings."""
        self._network = network
        if self._responder is not None:
            self._responder.set_network(network)

    async def serve(self, udp: socket.socket, tcp: socket.socket) -> None:
        """Serves on two sockets that are bound to one address until it is cancelled, and then closes them."""
        loop = asyncio.get_running_loop()
        with udp, tcp:
            async with self._serving:
                # No query is forwarded to this address, even if `resolv_conf` lists it, to avoid a loop.
                own_address = udp.getsockname()[0]
                respond_to_udp = partial(self._respond, own_address, is_tcp=False)
                udp_server = UdpServer(
                    udp,
                    self.replies,
                    respond_to_udp,
                    lambda: self.observer is not None,
                    self._uncached,
                )
                tcp_server = TcpServer(partial(self._respond, own_address, is_tcp=True), self._settings)

                def stop_reading() -> None:
                    loop.remove_reader(udp.fileno())
                    tcp_server.stop_accepting()
                    self._stop_reading = lambda: None

                self._stop_reading = stop_reading
                loop.add_reader(udp.fileno(), udp_server.read)
                try:
                    await tcp_server.serve(tcp)
                finally:
                    self._stop_reading()
                    responder, self._responder = self._responder, None
                    if responder is not None:
                        await responder.close()

    async def finish(self) -> None:
        """Stops taking queries from the sockets, and returns when those that it has taken are answered."""
        self._stop_reading()
        await asyncio.sleep(self._settings.lookup_s + self._settings.retry_s)

    def _service_changed(self, key: ServiceKey) -> None:
        if self._responder is not None:
            self._responder.service_changed(key)

    def _respond(
        self, own_address: str, query: bytes, client: str, *, is_tcp: bool
    ) -> bytes | asyncio.Task[bytes]:
        """Returns a query's reply, a task for it if a resolver must be asked, or b"" to send nothing."""
        began = time.monotonic()
        # Cached queries and replies omit their first two bytes, the message id. The same query may get a
        # truncated reply over UDP. So TCP's cache key is a one-element tuple, and UDP's is plain bytes.
        cached = self.replies.by_query.get((query[2:],) if is_tcp else query[2:])
        if client in self._uncached:
            cached = None
        reply = query[:2] + cached if cached else self._build_reply(own_address, query, client, is_tcp)
        if self.observer is not None:
            if not isinstance(reply, bytes):
                reply.add_done_callback(partial(self._observe_forwarded, query, is_tcp, began))
            elif reply:
                self.observer(query, reply, is_tcp, bool(cached), time.monotonic() - began)
        return reply

    def _compose_names(self, client: str) -> "ClientNames | None":
        """Returns a client's view of the names if it is a Compose pod."""
        pod = self._compose_pods.local.get(client)
        if pod is None or self._load_compose_view is None:
            return None
        if self._compose_view is None:
            self._compose_view = self._load_compose_view()
        return self._compose_view(pod)

    def _observe_forwarded(self, query: bytes, is_tcp: bool, began: float, task: asyncio.Task[bytes]) -> None:
        if self.observer is not None and not task.cancelled():
            self.observer(query, task.result(), is_tcp, False, time.monotonic() - began)

    def _build_reply(
        self, own_address: str, query: bytes, client: str, is_tcp: bool
    ) -> bytes | asyncio.Task[bytes]:
        if self._responder is None:
            # Imported lazily, so that a node whose pods resolve no names saves the memory of the responder's
            # modules and of dnspython.
            from orchestra_agent.network.dns.responder import DnsResponder

            self._responder = DnsResponder(
                self._catalog,
                self._network,
                self._resolv_conf,
                own_address,
                self.replies,
                self._settings,
                self._docker_pods,
                lambda client: self._route_addresses if client in self._route_clients else None,
                self._compose_names,
            )
        return self._responder.respond(query, client, is_tcp)
