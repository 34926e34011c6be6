"""One TCP connection through the userspace proxy: finds an endpoint, and copies bytes both ways.

A connection has two *sides*: the socket to the client, and the socket to the endpoint (the backend).

This uses asyncio's transports rather than streams: bytes go from one socket's callback into the other
socket's buffer, and a full buffer pauses reading on the other side.
"""

import asyncio
import contextlib
import socket
from typing import Final, Protocol, cast

from orchestra.aio.waiting import spawn
from orchestra.objects.workloads.scale_to_zero import HOLD_SECONDS
from orchestra_agent.network.kernel.sockets import connect
from orchestra_agent.network.services.endpoints import Address, ProxyRoute
from orchestra_agent.network.userspace_proxy.balancer import PortBalancer
from orchestra_agent.network.userspace_proxy.unhealthy import UNREACHABLE, UnhealthyEndpoints

# How long a client waits for an endpoint to appear, or to recover after all have failed.
_WAIT_FOR_ENDPOINT_S: Final = 1.0
# No new connection attempt begins after this time. The client's connection is reset instead.
_TOTAL_TIMEOUT_S: Final = 5.0
_CONNECT_TIMEOUT_S: Final = 2.0
# The connect timeout while there is another endpoint to try. Within one network, connecting takes a few
# milliseconds.
_SHORT_CONNECT_S: Final = 0.3
# The pause before all endpoints are tried again.
_RETRY_S: Final = 0.2


class SideOwner(Protocol):
    """The connection to which a ProxySide belongs."""

    # The side whose remote end has sent the latest data. Each side sets this in `data_received`.
    sender: "ProxySide | None"

    def lost(self, side: "ProxySide") -> None:
        """Called when the socket of a side has been closed."""
        ...


class ProxySide(asyncio.Protocol):
    """One of the two sockets of a proxied connection. It writes what it receives to its `peer`."""

    def __init__(self, connection: SideOwner) -> None:
        self.connection = connection
        # None before the socket is connected, and after it has been closed.
        self.transport: asyncio.Transport | None = None
        # The other side; None until `join`.
        self.peer: ProxySide | None = None
        # Whether this socket has received EOF. It may still be written to.
        self.at_eof = False
        # The data that was received before `join`, and whether reading was paused because of it.
        self._early_data = b""
        self._paused_until_join = False
        # Whether this socket's write buffer is over its limit. The peer must not read meanwhile.
        self.is_buffer_full = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        with contextlib.suppress(OSError, AttributeError):
            self.transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)

    def data_received(self, data: bytes) -> None:
        self.connection.sender = self
        if self.peer is None:
            self._early_data += data
            if self.transport is not None and not self._paused_until_join:
                self._paused_until_join = True
                self.transport.pause_reading()
        elif self.peer.transport is not None:
            self.peer.transport.write(data)

    def join(self, peer: "ProxySide") -> None:
        """Starts forwarding to `peer`, beginning with any data and EOF that have already arrived."""
        self.peer = peer
        if peer.transport is None:
            return
        if self._early_data:
            peer.transport.write(self._early_data)
            self._early_data = b""
        if self.at_eof:
            peer.transport.write_eof()
        elif self._paused_until_join and self.transport is not None and not peer.is_buffer_full:
            # If the early data has filled the peer's buffer, its `resume_writing` resumes reading instead.
            self.transport.resume_reading()
        self._paused_until_join = False

    def read_again(self) -> None:
        """Resumes reading after a wait at the gate, unless this side waits for `join` or is at EOF."""
        if self.transport is not None and not self._paused_until_join and not self.at_eof:
            self.transport.resume_reading()

    def pause_writing(self) -> None:
        self.is_buffer_full = True
        if self.peer is not None and self.peer.transport is not None:
            self.peer.transport.pause_reading()

    def resume_writing(self) -> None:
        self.is_buffer_full = False
        if self.peer is not None and self.peer.transport is not None and not self.peer.transport.is_closing():
            self.peer.transport.resume_reading()

    def eof_received(self) -> bool:
        # Returning True keeps the socket open for writing.
        self.at_eof = True
        peer = self.peer
        if peer is None or peer.transport is None:
            return True
        if peer.at_eof:
            peer.transport.close()
            return False
        if peer.transport.can_write_eof() and not peer.transport.is_closing():
            peer.transport.write_eof()
        return True

    def connection_lost(self, error: Exception | None) -> None:
        self.transport = None
        peer = self.peer
        if peer is not None and peer.transport is not None:
            if error is not None:
                peer.transport.abort()
            else:
                peer.transport.close()
        self.connection.lost(self)


class _Client(ProxySide):
    """The socket to the client."""

    connection: "ProxiedConnection"

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self.connection.accepted()


class _Backend(ProxySide):
    """The socket to the endpoint."""

    connection: "ProxiedConnection"

    def data_received(self, data: bytes) -> None:
        self.connection.answered()
        super().data_received(data)


class ConnectionRegistry(Protocol):
    """The part of the userspace proxy that a connection uses."""

    # The endpoints that have failed to accept a connection. The balancer chooses them last.
    unhealthy: UnhealthyEndpoints

    def screen(self, client: str, endpoint: Address, protocol: str) -> int | None:
        """Applies NetworkPolicies, as a `Screen` does."""
        ...

    def is_forbidden(self, route: ProxyRoute, client: str) -> bool:
        """Whether the client with this IP address may not use a route."""
        ...

    def admit(self, connection: "ProxiedConnection") -> bool:
        """Registers a new connection. Returns False if it must be refused."""
        ...

    def dismiss(self, connection: "ProxiedConnection") -> None:
        """Unregisters a connection that has ended."""
        ...


class ProxiedConnection:
    """A client's connection, together with the connection to an endpoint once one has accepted."""

    def __init__(self, proxy: ConnectionRegistry, balancer: PortBalancer) -> None:
        self._proxy = proxy
        self._balancer = balancer
        self.client = _Client(self)
        self._backend: _Backend | None = None
        # The endpoint for which the balancer counts this connection as active; None before `_join` and after
        # the backend has closed.
        self._address: Address | None = None
        # The endpoint's address, from the start of a connection attempt until the endpoint sends its first
        # byte; otherwise None. The balancer counts such "unanswered" connections, because they may still be
        # in the pod's listen backlog, and would be reset if the pod stopped.
        self._unanswered: Address | None = None
        # The task that finds an endpoint. It stays None if the proxy has refused the connection.
        self._task: asyncio.Task[None] | None = None
        # The side whose remote end last sent data, or None if neither has since the last call of `is_idle`.
        self.sender: ProxySide | None = None
        # The last value of `sender` other than None, as of the last call of `is_idle`.
        self._last_sender: ProxySide | None = None

    def accepted(self) -> None:
        """Starts looking for an endpoint, or resets the client's connection if it is not admitted."""
        transport = self.client.transport
        if transport is None:
            return
        # The peer is unknown if the client has already reset the connection.
        client, *_ = transport.get_extra_info("peername") or ("",)
        if self._proxy.is_forbidden(self._balancer.route, client) or not self._proxy.admit(self):
            transport.abort()
            return
        self._balancer.open_connections += 1
        self._task = spawn(self._connect(transport), "proxy connection", on_failure=transport.abort)

    async def _connect(self, transport: asyncio.Transport) -> None:
        """Tries endpoints until one accepts. Resets the client's connection if none does in time."""
        loop = asyncio.get_running_loop()
        accepted_at = loop.time()
        # The timeouts count from here. It is reset after a wait for a Service that was scaled to zero.
        started_at = accepted_at
        max_wait_s = _WAIT_FOR_ENDPOINT_S
        peer = transport.get_extra_info("peername")
        client_ip = str(peer[0]) if peer else ""
        tried: set[Address] = set()
        while not transport.is_closing():
            gate = self._balancer.gate
            if gate is not None and gate.holds:
                if not await gate.hold(transport):
                    transport.abort()
                    return
                self.client.read_again()
                # A pod that has just started gets all held connections at once, and its accept queue may
                # overflow. So keep retrying for longer than usual. If the gate has let the connection pass
                # although there is no endpoint, do not wait for one again.
                started_at = loop.time()
                max_wait_s = _TOTAL_TIMEOUT_S if self._balancer.route.addresses else 0
                tried.clear()
                continue
            now = loop.time()
            if now > started_at + _TOTAL_TIMEOUT_S:
                transport.abort()
                return
            address = self._balancer.choose(client_ip, tried, now, self._proxy.unhealthy)
            if address is None:
                # There is no endpoint, or none accepts. A restarting program may accept again without any
                # change to the EndpointSlices, so all endpoints are retried after a pause. If the Service
                # `may_be_asleep`, a pod may have to start first, so the client may wait for up to
                # HOLD_SECONDS before the timeouts begin.
                if self._balancer.may_be_asleep and now < accepted_at + HOLD_SECONDS:
                    started_at = now
                wait_s = min(started_at + max_wait_s - now, _RETRY_S if tried else _WAIT_FOR_ENDPOINT_S)
                if not await self._balancer.wait_for_change(wait_s):
                    transport.abort()
                    return
                tried.clear()
                continue
            tried.add(address)
            mark = self._proxy.screen(client_ip, address, "TCP")
            if mark is None:
                continue
            has_untried = self._balancer.has_untried(tried)
            backend = await self._dial(address, _SHORT_CONNECT_S if has_untried else _CONNECT_TIMEOUT_S, mark)
            if backend is not None:
                self._join(backend, address, transport)
                return

    async def _dial(self, address: Address, timeout_s: float, mark: int = 0) -> _Backend | None:
        """Connects to an endpoint. Returns None if it refuses, does not accept in time, or is removed."""
        backend = _Backend(self)
        # The balancer counts the connection before it is open, so that clients that arrive at once do not all
        # get the same endpoint. `_release` undoes this.
        self._balancer.connecting(address)
        self._unanswered = address
        try:
            async with asyncio.timeout(timeout_s):
                await connect(lambda: backend, address.host, address.port, mark)
        except (OSError, ValueError, OverflowError) as error:
            # ValueError and OverflowError: the EndpointSlice has an invalid address or port.
            self._release(address)
            # The whole machine may be down. The other endpoints at its IP address then count as unhealthy
            # too.
            unreachable = isinstance(error, TimeoutError) or getattr(error, "errno", 0) in UNREACHABLE
            self._proxy.unhealthy.add(address, unreachable=unreachable)
            return None
        except asyncio.CancelledError:
            self._release(address)
            raise
        if address not in self._balancer.route.addresses and backend.transport is not None:
            # The endpoint was removed while we connected, so its pod may be about to stop.
            self._release(address)
            backend.transport.abort()
            return None
        return backend

    def answered(self) -> None:
        """Records that the endpoint has sent data, or that the connection to it has ended."""
        if self._unanswered is not None:
            self._balancer.answered(self._unanswered)
            self._unanswered = None

    def _release(self, address: Address) -> None:
        self.answered()
        self._balancer.disconnected(address)

    def _join(self, backend: _Backend, address: Address, transport: asyncio.Transport) -> None:
        self._backend = backend
        self._address = address
        if backend.transport is None:
            # The endpoint has already closed the connection. The client still gets what the endpoint sent.
            self._release(address)
            self._address = None
            backend.join(self.client)
            transport.close()
            return
        backend.join(self.client)
        self.client.join(backend)
        if self.client.transport is None:
            backend.transport.abort()
        elif self.client.at_eof and backend.at_eof:
            backend.transport.close()

    def lost(self, side: ProxySide) -> None:
        if side is self.client:
            if self._task is not None:
                self._task.cancel()
                # These two values tell whether the Service is idle, and so may be scaled to zero.
                self._balancer.open_connections -= 1
                self._balancer.used_at = asyncio.get_running_loop().time()
            self._proxy.dismiss(self)
        elif side is self._backend and self._address is not None:
            self._release(self._address)
            self._address = None

    def is_idle(self) -> bool:
        """Returns whether nothing was sent since the last call, and the endpoint was the last to send.

        Then no request awaits a response, so a proxy that shuts down can close the connection.
        """
        self._last_sender = self.sender or self._last_sender
        was_quiet = self.sender is None
        self.sender = None
        return was_quiet and self._last_sender not in (None, self.client)

    def close(self) -> None:
        """Closes both sides once their buffered data has been sent."""
        for side in (self.client, self._backend):
            if side is not None and side.transport is not None:
                side.transport.close()

    def abort(self) -> None:
        """Closes both sides at once."""
        for side in (self.client, self._backend):
            if side is not None and side.transport is not None:
                side.transport.abort()
