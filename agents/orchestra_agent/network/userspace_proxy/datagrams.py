"""The UDP part of the userspace proxy for Services.

Each client (an IP address and port) gets a *flow*: a socket of its own towards one endpoint, which the
balancer chooses. The endpoint's replies arrive at that socket, and are sent on to the client.
"""

import asyncio
import socket
from collections import OrderedDict
from collections.abc import Callable
from functools import partial
from typing import Final

from orchestra.base.log import get_logger
from orchestra_agent.network.kernel.sockets import datagram_socket
from orchestra_agent.network.services.endpoints import Address, ProxyRoute
from orchestra_agent.network.userspace_proxy.balancer import PortBalancer, Screen

log = get_logger("agent.proxy")

FLOWS_MAX: Final = 1024
# A flow ends after this long without a datagram. Source: RFC 4787, REQ-5.
_IDLE_S: Final = 120.0
_DATAGRAM_BYTES: Final = 65_535
# With this option, an unconnected socket also reports ICMP errors such as "port unreachable". Source: ip(7).
_IP_RECVERR: Final = 11

# A client's (host, port), followed for IPv6 by the flow info and the scope id.
_SocketAddress = tuple[str, int] | tuple[str, int, int, int]
# Sends one particular datagram to an endpoint. Returns the flow that it used, or None without an endpoint.
Send = Callable[[], "_Flow | None"]


class FlowTable:
    """Tracks the flows of all ports. It ends idle ones, and the least recently used if there are too many."""

    def __init__(self) -> None:
        # Each flow with the event loop time of its last datagram, the least recently used flow first.
        self._used: OrderedDict[_Flow, float] = OrderedDict()
        # Fires when the oldest flow may have become idle. It is set whenever there are flows.
        self._timer: asyncio.TimerHandle | None = None

    def touch(self, flow: "_Flow") -> None:
        """Records that a flow has just carried a datagram."""
        # The balancer records the time too, so that a Service in use is not scaled to zero replicas.
        self._used[flow] = flow.balancer.used_at = asyncio.get_running_loop().time()
        self._used.move_to_end(flow)
        if len(self._used) > FLOWS_MAX:
            next(iter(self._used)).close()
        if self._timer is None:
            self._expire()

    def forget(self, flow: "_Flow") -> None:
        """Stops tracking a flow that has ended."""
        self._used.pop(flow, None)

    def _expire(self) -> None:
        loop = asyncio.get_running_loop()
        self._timer = None
        while self._used:
            oldest, used_at = next(iter(self._used.items()))
            if used_at + _IDLE_S > loop.time():
                self._timer = loop.call_at(used_at + _IDLE_S + 1, self._expire)
                return
            oldest.close()


class DatagramPort:
    """Serves a bound UDP socket until `close`. A datagram is lost if a buffer is full.

    `balancer` returns the port's balancer, or None if the port has been removed. If the Service can scale to
    zero, `hold` is called for each datagram with its size and a function that sends it. `hold` returns True
    if it takes the datagram over, to send it once a pod has started, and False if it need not wait.
    `is_forbidden` tells whether a client's IP address may not use a route.
    """

    def __init__(
        self,
        bound: socket.socket,
        balancer: Callable[[], PortBalancer | None],
        flows: FlowTable,
        hold: Callable[[PortBalancer, int, Send], bool],
        is_forbidden: Callable[[ProxyRoute, str], bool],
        screen: Screen,
    ) -> None:
        self._screen = screen
        self._is_forbidden = is_forbidden
        bound.setblocking(False)
        self.socket = bound
        self.flows = flows
        self.clients: dict[_SocketAddress, _Flow] = {}
        self._balancer = balancer
        self._hold = hold
        asyncio.get_running_loop().add_reader(bound.fileno(), self._read)

    def _read(self) -> None:
        try:
            data, client = self.socket.recvfrom(_DATAGRAM_BYTES)
        except OSError as error:
            log.debug("a datagram is lost", why=error)
            return
        balancer = self._balancer()
        if balancer is not None and self._is_forbidden(balancer.route, client[0]):
            return
        is_held = False
        if balancer is not None and balancer.gate is not None:
            is_held = self._hold(balancer, len(data), partial(self._send, data, client))
        if not is_held:
            self._send(data, client)

    def _send(self, data: bytes, client: _SocketAddress) -> "_Flow | None":
        try:
            flow = self._get_or_create_flow(client) if self.socket.fileno() >= 0 else None
        except OSError as error:
            log.debug("a datagram is lost", why=error)
            return None
        if flow is not None:
            flow.send(data)
        return flow

    def _get_or_create_flow(self, client: _SocketAddress) -> "_Flow | None":
        balancer = self._balancer()
        flow = self.clients.get(client)
        if balancer is None:
            return None
        if flow is not None:
            if flow.endpoint in balancer.route.addresses:
                return flow
            # The flow to a removed endpoint is closed only now, at the client's next datagram, so that the
            # endpoint's last reply could still arrive.
            flow.close()
        endpoint = balancer.choose(client[0], tried=set(), now=asyncio.get_running_loop().time())
        if endpoint is None:
            return None
        mark = self._screen(client[0], endpoint, "UDP")
        return None if mark is None else _Flow(self, client, balancer, endpoint, mark)

    def stop_reading(self) -> None:
        """Leaves new datagrams to another process that has the socket. Replies still pass."""
        asyncio.get_running_loop().remove_reader(self.socket.fileno())

    def close(self) -> None:
        """Closes the socket and its flows."""
        for flow in list(self.clients.values()):
            flow.close()
        if self.socket.fileno() >= 0:
            self.stop_reading()
            self.socket.close()


class _Flow:
    """One client's socket towards one endpoint. It is in `port.clients` from its creation until `close`."""

    def __init__(
        self, port: DatagramPort, client: _SocketAddress, balancer: PortBalancer, endpoint: Address, mark: int
    ) -> None:
        if endpoint.host.startswith("127."):
            # A server bound to 0.0.0.0 replies from 127.0.0.1, even to a datagram for 127.0.0.2. A socket
            # connected to 127.0.0.2 would drop that reply, so this one stays unconnected.
            self._socket = datagram_socket("127.0.0.1", port=0)
            self._socket.setsockopt(socket.IPPROTO_IP, _IP_RECVERR, 1)
        else:
            self._socket = datagram_socket(endpoint.host, endpoint.port, connect=True, mark=mark)
        self.endpoint = endpoint
        # Whether the flow has ended because nothing listens at the endpoint. The code that holds datagrams
        # until a pod has started reads this, to learn that the pod does not listen yet.
        self.is_refused = False
        self._port = port
        self._client = client
        self.balancer = balancer
        port.clients[client] = self
        # The balancer counts the flow as a connection from `connecting` until `disconnected`.
        balancer.connecting(endpoint)
        # The balancer counts a new connection as unanswered, and the node delays a pod's termination while
        # it has such connections. Many UDP protocols never reply, so mark this one as answered at once.
        balancer.answered(endpoint)
        asyncio.get_running_loop().add_reader(self._socket.fileno(), self._read)

    def send(self, data: bytes) -> None:
        self._port.flows.touch(self)
        try:
            self._socket.sendto(data, (self.endpoint.host, self.endpoint.port))
        except OSError as error:
            self._handle_error(error)

    def _read(self) -> None:
        try:
            data, sender = self._socket.recvfrom(_DATAGRAM_BYTES)
            # An unconnected socket also receives datagrams from senders other than the endpoint.
            if sender[1] == self.endpoint.port:
                self._port.flows.touch(self)
                self._port.socket.sendto(data, self._client)
        except OSError as error:
            self._handle_error(error)

    def _handle_error(self, error: OSError) -> None:
        log.debug("a datagram is lost", why=error)
        if not isinstance(error, BlockingIOError):
            self.is_refused = isinstance(error, ConnectionRefusedError)
            # The client's next datagram may find a better endpoint.
            self.close()

    def close(self) -> None:
        del self._port.clients[self._client]
        self._port.flows.forget(self)
        self.balancer.disconnected(self.endpoint)
        asyncio.get_running_loop().remove_reader(self._socket.fileno())
        self._socket.close()
