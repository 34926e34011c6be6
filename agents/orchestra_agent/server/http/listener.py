"""Listens on the kubelet's port. Until its first connection, the port costs only its sockets."""

import asyncio
import contextlib
import errno
import socket
from collections.abc import Iterable
from functools import cached_property
from typing import TYPE_CHECKING, Final

from orchestra.base.addresses import host_port, is_loopback
from orchestra.base.log import get_logger
from orchestra_agent.server.http.node_parts import NodeParts

if TYPE_CHECKING:
    from orchestra.pb.streams_v1_pb2 import KubeletRequest
    from orchestra_agent.masters.identity.serving_certificate import ServingCertificate
    from orchestra_agent.network.pod_network.host_ports import HostPortKey
    from orchestra_agent.server.http.pages import Pages
    from orchestra_agent.server.http.server import HttpsServer
    from orchestra_agent.server.streams.call import StreamCall

log = get_logger("agent.kubelet")

# The ports to try if the configured one is taken. The lower ones belong to other programs of Kubernetes.
SUBSTITUTE_PORTS: Final = range(10270, 10300)
# How long the agent accepts no connection after it has run out of file descriptors or memory.
_ACCEPT_PAUSE_SECONDS: Final = 1.0


class KubeletApi:
    """The two ways to the kubelet's pages: the node's own port, and the masters' `nodes/proxy`."""

    def __init__(self, parts: NodeParts) -> None:
        self._parts = parts
        self._listeners: list[socket.socket] = []
        # The node's IP address for which `_listeners` were opened.
        self._address = ""
        # The port that they have, or 0 if there are none.
        self._port = 0
        # The TCP ports that the node's pods have as hostPorts.
        self._host_ports: set[int] = set()
        self._has_warned = False
        self._is_closed = False
        self._server: HttpsServer | None = None

    def listen(self) -> int:
        """Opens the port at the node's current address, if that is still to be done. Returns it, or 0.

        The agent calls this whenever it reports the node's status. A node without a certificate, as in a
        cluster without access control, keeps the port closed, because no caller could be authenticated.
        """
        parts = self._parts
        wanted = parts.settings.kubelet_port
        if not wanted or parts.identity.tls is None or self._is_closed:
            self._stop_listening()
        elif not self._listeners or self._address != parts.address.value:
            self._stop_listening()
            self._address = parts.address.value
            self._open(wanted)
        return self._port

    def yield_to(self, host_ports: "Iterable[HostPortKey]") -> bool:
        """Leaves the hostPorts of the node's pods to them. Returns whether the API's port has changed."""
        wanted = self._parts.settings.kubelet_port
        before = self._host_ports
        self._host_ports = {port for protocol, _, port in host_ports if protocol == "TCP"}
        is_released = wanted in before - self._host_ports
        port = self._port
        if not port or not (port in self._host_ports or is_released):
            return False
        self._stop_listening()
        return self.listen() != port

    def _open(self, wanted: int) -> None:
        ports = [port for port in (wanted, *SUBSTITUTE_PORTS) if port not in self._host_ports]
        for port in ports:
            try:
                self._add_listener(self._address, port)
            except OSError as error:
                if error.errno == errno.EADDRINUSE and port != ports[-1]:
                    continue
                if not self._has_warned:
                    log.warning(
                        "cannot open the kubelet's port", address=self._address, port=wanted, why=error
                    )
                self._has_warned = True
                return
            self._port = port
            break
        if self._port != wanted:
            log.warning("the kubelet's port is taken, so another one is used", taken=wanted, port=self._port)
        elif not is_loopback(host_port(self._address, wanted)):
            # Some hostNetwork pods expect the kubelet at localhost. Only one node of a machine can be there.
            with contextlib.suppress(OSError):
                self._add_listener("127.0.0.1", wanted)

    def _add_listener(self, host: str, port: int) -> None:
        listener = socket.create_server(
            (host, port), family=socket.AF_INET6 if ":" in host else socket.AF_INET
        )
        listener.setblocking(False)
        self._listeners.append(listener)
        self._watch(listener)

    def _watch(self, listener: socket.socket) -> None:
        if listener in self._listeners:
            asyncio.get_running_loop().add_reader(listener.fileno(), self._accept, listener)

    def _accept(self, listener: socket.socket) -> None:
        try:
            connection, peer = listener.accept()
        except (BlockingIOError, ConnectionAbortedError):
            return
        except OSError as error:
            log.warning("cannot accept a connection at the kubelet's port", why=error)
            loop = asyncio.get_running_loop()
            loop.remove_reader(listener.fileno())
            loop.call_later(_ACCEPT_PAUSE_SECONDS, self._watch, listener)
            return
        if self._server is None:
            from orchestra_agent.server.http.access import AccessControl, MasterReviews
            from orchestra_agent.server.http.server import HttpsServer

            parts = self._parts
            reviews = MasterReviews(parts.identity, parts.session)
            access = AccessControl(parts.context.settings.name, reviews, parts.context.clock)
            self._server = HttpsServer(self._certificate.tls_context, access, self._pages.answer)
        self._server.serve(connection, peer[0])

    async def relay(self, call: "StreamCall", request: "KubeletRequest") -> None:
        """Sends a page to the master that has requested it for `nodes/proxy`."""
        from orchestra_agent.server.http.relay import send_page

        await send_page(call, request, self._pages)

    @cached_property
    def _certificate(self) -> "ServingCertificate":
        from orchestra_agent.masters.identity.serving_certificate import ServingCertificate

        parts = self._parts
        return ServingCertificate(
            parts.identity, parts.session, lambda: parts.address.value, is_for_peers=False
        )

    @cached_property
    def _pages(self) -> "Pages":
        from orchestra_agent.server.http.pages import Pages

        return Pages(self._parts, self._certificate, lambda: self._port)

    def _stop_listening(self) -> None:
        for listener in self._listeners:
            asyncio.get_running_loop().remove_reader(listener.fileno())
            listener.close()
        self._listeners.clear()
        self._port = 0

    async def close(self) -> None:
        """Closes the port permanently, and ends its connections."""
        self._is_closed = True
        self._stop_listening()
        if self._server is not None:
            await self._server.close()
