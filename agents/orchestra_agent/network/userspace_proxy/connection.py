"""One connection through the node-port proxy: finds an endpoint, and copies bytes both ways.

Uses asyncio's transports rather than streams: bytes go from one socket's callback into the other's buffer,
and a full buffer pauses reading on the other side.
"""

import asyncio
import contextlib
import socket
from functools import partial
from typing import Final, Protocol, cast

from orchestra.objects.workloads.scale_to_zero import HOLD_SECONDS
from orchestra_agent.network.kernel.sockets import connect
from orchestra_agent.network.services.endpoints import Address
from orchestra_agent.network.userspace_proxy.balancer import Balancer
from orchestra_agent.network.userspace_proxy.unhealthy import UNREACHABLE, UnhealthyEndpoints

# How long a client waits for an endpoint when there is none.
_WAIT_FOR_ENDPOINT_S: Final = 1.0
# How long other endpoints are tried before the client is refused.
_FIND_S: Final = 5.0
_CONNECT_TIMEOUT_S: Final = 2.0
# The timeout while there is another endpoint. Within one network connecting takes a few milliseconds.
_SHORT_CONNECT_S: Final = 0.3
# The pause before all endpoints are tried again.
_RETRY_S: Final = 0.2


class Owner(Protocol):
    """The connection to which a Side belongs."""

    sender: "Side | None"

    def lost(self, side: "Side") -> None:
        """One side has ended."""
        ...


class Side(asyncio.Protocol):
    """One end of a connection; `peer` is the other."""

    def __init__(self, connection: Owner) -> None:
        self.connection = connection
        self.transport: asyncio.Transport | None = None
        self.peer: Side | None = None
        self.ended = False
        self._early = b""
        self._paused = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        with contextlib.suppress(OSError, AttributeError):
            self.transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)

    def data_received(self, data: bytes) -> None:
        self.connection.sender = self
        if self.peer is None:
            # There is no endpoint yet: keeps the data and pauses reading.
            self._early += data
            if self.transport is not None and not self._paused:
                self._paused = True
                self.transport.pause_reading()
        elif self.peer.transport is not None:
            self.peer.transport.write(data)

    def join(self, peer: "Side") -> None:
        """Sends the kept data to the other end, and everything that follows."""
        self.peer = peer
        if peer.transport is None:
            return
        if self._early:
            peer.transport.write(self._early)
            self._early = b""
        if self.ended:
            peer.transport.write_eof()
        elif self._paused and self.transport is not None:
            self.transport.resume_reading()
        self._paused = False

    def read_again(self) -> None:
        """Resumes reading after the connection was held, unless this side has paused or ended itself."""
        if self.transport is not None and not self._paused and not self.ended:
            self.transport.resume_reading()

    def pause_writing(self) -> None:
        if self.peer is not None and self.peer.transport is not None:
            self.peer.transport.pause_reading()

    def resume_writing(self) -> None:
        if self.peer is not None and self.peer.transport is not None and not self.peer.transport.is_closing():
            self.peer.transport.resume_reading()

    def eof_received(self) -> bool:
        self.ended = True
        peer = self.peer
        if peer is None or peer.transport is None:
            return True
        if peer.ended:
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


class _Client(Side):
    """The client's end."""

    connection: "Connection"

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self.connection.accepted()


class _Backend(Side):
    """The endpoint's end."""

    connection: "Connection"

    def data_received(self, data: bytes) -> None:
        self.connection.answered()
        super().data_received(data)


def _same(side: Side) -> Side:
    return side


class Proxy(Protocol):
    """The part of NodePortProxy that a connection uses."""

    unhealthy: UnhealthyEndpoints

    def admit(self, connection: "Connection") -> bool:
        """Whether there is room for one more connection."""
        ...

    def dismiss(self, connection: "Connection") -> None:
        """A connection has ended."""
        ...


class Connection:
    """A client's connection, and the endpoint's once one is found."""

    def __init__(self, proxy: Proxy, balancer: Balancer) -> None:
        self._proxy = proxy
        self._balancer = balancer
        self.client = _Client(self)
        self._backend: _Backend | None = None
        self._address: Address | None = None
        self._unanswered: Address | None = None
        self._task: asyncio.Task[None] | None = None
        # The side that sent something since the last call of is_idle(), and the one before that.
        self.sender: Side | None = None
        self._last_sender: Side | None = None

    def accepted(self) -> None:
        transport = self.client.transport
        if transport is None:
            return
        if not self._proxy.admit(self):
            transport.abort()
            return
        self._balancer.clients += 1
        self._task = asyncio.get_running_loop().create_task(self._connect(transport))

    async def _connect(self, transport: asyncio.Transport) -> None:
        loop = asyncio.get_running_loop()
        accepted_at = begun = loop.time()
        patience_s = _WAIT_FOR_ENDPOINT_S
        peer = transport.get_extra_info("peername")
        client = str(peer[0]) if peer else ""
        tried: set[Address] = set()
        while not transport.is_closing():
            gate = self._balancer.gate
            if gate is not None and gate.holds:
                if not await gate.hold(transport):
                    transport.abort()
                    return
                self.client.read_again()
                # A pod that has just started gets all held connections at once, and may overlook one.
                begun = loop.time()
                patience_s = _FIND_S if self._balancer.route.addresses else 0
                tried.clear()
                continue
            if (now := loop.time()) > begun + _FIND_S:
                transport.abort()
                return
            address = self._balancer.choose(client, tried, now, self._proxy.unhealthy)
            if address is None:
                # There is no endpoint, or none accepts. A program that restarts changes no EndpointSlice, so
                # all are tried again.
                if self._balancer.may_be_asleep and now < accepted_at + HOLD_SECONDS:
                    begun = now
                wait_s = min(begun + patience_s - now, _RETRY_S if tried else _WAIT_FOR_ENDPOINT_S)
                if not await self._balancer.wait_for_change(wait_s):
                    transport.abort()
                    return
                tried.clear()
                continue
            tried.add(address)
            has_others = self._balancer.has_others(tried)
            backend = await self._dial(address, _SHORT_CONNECT_S if has_others else _CONNECT_TIMEOUT_S)
            if backend is not None:
                self._join(backend, address, transport)
                return

    async def _dial(self, address: Address, timeout_s: float) -> _Backend | None:
        """Connects to an endpoint. None if it does not accept in time."""
        backend = _Backend(self)
        # Counted before it is open, so that many clients at once do not all choose the same endpoint.
        self._balancer.connecting(address)
        self._unanswered = address
        try:
            async with asyncio.timeout(timeout_s):
                await connect(partial(_same, backend), address.host, address.port)
        except (OSError, ValueError, OverflowError) as error:
            # ValueError and OverflowError: the EndpointSlice has an invalid address or port.
            self._release(address)
            unreachable = isinstance(error, TimeoutError) or getattr(error, "errno", 0) in UNREACHABLE
            self._proxy.unhealthy.add(address, unreachable=unreachable)
            return None
        except asyncio.CancelledError:
            self._release(address)
            raise
        if address not in self._balancer.route.addresses and backend.transport is not None:
            # Removed meanwhile: it may be about to stop.
            self._release(address)
            backend.transport.abort()
            return None
        return backend

    def answered(self) -> None:
        """The endpoint has sent something, or the connection to it has ended."""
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
            # It has closed the connection already. The client still gets what it sent.
            self._release(address)
            self._address = None
            backend.join(self.client)
            transport.close()
            return
        backend.join(self.client)
        self.client.join(backend)
        if self.client.transport is None:
            backend.transport.abort()
        elif self.client.ended and backend.ended:
            backend.transport.close()

    def lost(self, side: Side) -> None:
        if side is self.client:
            if self._task is not None:
                self._task.cancel()
                self._balancer.clients -= 1
                self._balancer.used_at = asyncio.get_running_loop().time()
            self._proxy.dismiss(self)
        elif side is self._backend and self._address is not None:
            self._release(self._address)
            self._address = None

    def is_idle(self) -> bool:
        """Whether nothing was sent since the last call, and the endpoint was the last to send."""
        self._last_sender = self.sender or self._last_sender
        quiet, self.sender = self.sender is None, None
        return quiet and self._last_sender not in (None, self.client)

    def close(self) -> None:
        """Closes both sides after everything was sent."""
        for side in (self.client, self._backend):
            if side is not None and side.transport is not None:
                side.transport.close()

    def abort(self) -> None:
        """Closes both sides at once."""
        for side in (self.client, self._backend):
            if side is not None and side.transport is not None:
                side.transport.abort()
