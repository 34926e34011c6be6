"""Detects the protocol of a server's new connections, and runs their TLS handshakes.

The first bytes show whether the client uses TLS, HTTP/2 or HTTP/1. Handshakes are queued and time-sliced, so
that a thousand clients that connect at once do not block the event loop. The socket is then handed to the
protocol object that serves it.
"""

import asyncio
import re
import socket
from collections.abc import Callable, Sized
from time import perf_counter
from typing import TYPE_CHECKING, Any, Final

from orchestra.aio.rpc import causes
from orchestra.aio.rpc.contract import Tls
from orchestra.aio.rpc.limits import HANDSHAKE_MS_MAX, HANDSHAKES_MAX
from orchestra.aio.rpc.native.http2.base_connection import Accepted, peer_of
from orchestra.base.log import get_logger
from orchestra.base.system.host_processes import trusted_uid

if TYPE_CHECKING:
    import ssl

log = get_logger("rpc")

# The first byte of a TLS connection; HTTP/2 without TLS begins with "P". Source: RFC 8446 §5.1.
_TLS: Final = 0x16
_HTTP1_REQUEST: Final = re.compile(rb"[A-Z]{3,7} /")
# The shortest time between two log lines about the same reason for a refusal.
_LOG_SECONDS: Final = 10.0
# The time for handshakes in one event loop iteration. A handshake has two steps of 1 to 3 ms each: handling
# the ClientHello, and handling the client's reply to the server's answer.
_HANDSHAKE_BUDGET_SECONDS: Final = 0.006
# Above this many connections, new TLS connections process data in small chunks: slower, but in less memory.
_LARGE_BUFFER_CONNECTIONS_MAX: Final = 256
# How many additional connections are taken from the kernel's queue in one event loop iteration. That happens
# only while fewer than _EAGER_ACCEPT_PENDING_MAX connections are pending.
_ACCEPTS_AT_ONCE: Final = 16
_EAGER_ACCEPT_PENDING_MAX: Final = HANDSHAKES_MAX // 4


class Acceptor:
    """Creates a PendingConnection for each socket, limits their number, and schedules their handshakes.

    At most HANDSHAKES_MAX connections are pending at a time, and a further one evicts the oldest. Each has
    HANDSHAKE_MS_MAX for its handshake, not counting the time that its ClientHello waits in the queue.
    """

    def __init__(
        self,
        make_http2: Callable[[], Accepted],
        tls: Tls | None,
        connections: Sized,
        connections_max: int,
        make_room: Callable[[], bool] | None = None,
        make_http1: Callable[[], Accepted] | None = None,
    ) -> None:
        """Prepares to accept connections.

        make_http2, make_http1: create the protocol object that serves a connection. Without `make_http1`,
            only HTTP/2 is served.
        tls: None for plain text only.
        connections: the server's established connections. Only their number is used.
        connections_max: the limit for established and pending connections together.
        make_room: called at that limit. It tries to close an established connection, such as the oldest
            unauthenticated one, and returns whether it did.
        Raises: UsageError for unusable certificates.
        """
        self.make_http1 = make_http1
        self.make_room = make_room or (lambda: False)
        # The queue of connections whose TLS handshake has not begun, with the received ClientHello.
        self.new_handshakes: dict[PendingConnection, bytes] = {}
        # The queue of begun handshakes for which the client has sent more data. It has priority.
        self.begun_handshakes: dict[PendingConnection, bytes] = {}
        # Whether `_run_handshakes` is scheduled.
        self._is_scheduled = False
        self.make_http2 = make_http2
        self._connections = connections
        self._connections_max = connections_max
        # None if the server has no TLS. With TLS, the same port may still allow plain text.
        self.context: ssl.SSLContext | None = None
        self.allows_plain_text = True
        # An ordered set of the pending connections, oldest first.
        self.pending: dict[PendingConnection, None] = {}
        self.is_closed = False
        # The number of connections accepted so far.
        self.accepted = 0
        # The tasks that create transports for the sockets which `_accept_more` has accepted.
        self._transport_tasks: set[asyncio.Task[None]] = set()
        # For each reason for a refusal: when it was last logged, and how often it has occurred since.
        self._refusals: dict[str, tuple[float, int]] = {}
        if tls is not None:
            self.renew(tls)

    def renew(self, tls: Tls) -> None:
        """Changes the TLS settings for new connections.

        Raises: UsageError, and then keeps the old settings.
        """
        # Imported here, so that servers without TLS do not load it.
        from orchestra.aio.rpc.native.certificates import serve_web_clients, server_context

        self.context = server_context(tls)
        if self.make_http1 is not None:
            # For browsers and REST clients, this offers HTTP/1.1 in ALPN and also accepts TLS 1.2.
            serve_web_clients(self.context)
        self.allows_plain_text = tls.allows_plain_text

    @property
    def is_full(self) -> bool:
        """Whether another connection would be one too many."""
        return len(self.pending) >= min(HANDSHAKES_MAX, self._connections_max - len(self._connections))

    @property
    def needs_small_buffers(self) -> bool:
        """Whether there are so many connections that their memory matters more than their speed."""
        return len(self._connections) > _LARGE_BUFFER_CONNECTIONS_MAX

    def accept(self) -> asyncio.Protocol:
        """Returns the protocol object for a newly accepted connection. asyncio calls this as a factory."""
        self.accepted += 1
        return PendingConnection(self)

    def accept_local(self) -> asyncio.Protocol:
        """Works like `accept`, for the local socket."""
        self.accepted += 1
        return PendingConnection(self, is_at_local_socket=True)

    def accept_at(self, listener: socket.socket) -> asyncio.Protocol:
        """Works like `accept`, and also accepts further connections that wait at the listening socket.

        uvloop accepts only one connection in each event loop iteration, so a busy server would need ten
        seconds for a thousand clients.
        """
        asyncio.get_running_loop().call_soon(self._accept_more, listener)
        return self.accept()

    def _accept_more(self, listener: socket.socket) -> None:
        room = min(_EAGER_ACCEPT_PENDING_MAX, self._connections_max - len(self._connections))
        for _ in range(min(_ACCEPTS_AT_ONCE, room - len(self.pending) - len(self._transport_tasks))):
            try:
                connected, _ = listener.accept()
            except OSError:
                # Usually no connection is waiting. Other errors are left to the event loop's own accept call.
                return
            task = asyncio.get_running_loop().create_task(self._create_transport(connected))
            self._transport_tasks.add(task)
            task.add_done_callback(self._transport_tasks.discard)

    async def _create_transport(self, connected: socket.socket) -> None:
        try:
            await asyncio.get_running_loop().connect_accepted_socket(self.accept, connected)
        except OSError:
            # The client has gone already.
            connected.close()

    def queue_handshake(self, pending: "PendingConnection", data: bytes, *, has_begun: bool = False) -> None:
        """Queues handshake data, which `_run_handshakes` processes in a later event loop iteration."""
        queue = self.begun_handshakes if has_begun else self.new_handshakes
        queue[pending] = queue.get(pending, b"") + data
        if not self._is_scheduled:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._run_handshakes)

    def _run_handshakes(self) -> None:
        """Runs queued handshake steps for one time slice, and schedules itself again if some remain."""
        until = perf_counter() + _HANDSHAKE_BUDGET_SECONDS
        try:
            while queue := self.begun_handshakes or self.new_handshakes:
                pending = next(iter(queue))
                pending.begin(queue.pop(pending))
                if perf_counter() >= until:
                    break
        finally:
            self._is_scheduled = bool(self.begun_handshakes or self.new_handshakes)
            if self._is_scheduled:
                asyncio.get_running_loop().call_soon(self._run_handshakes)

    def log_refusal(self, transport: asyncio.Transport, why: str) -> None:
        """Logs a refused connection.

        Any client can cause many, so each reason is logged only once in a while.
        """
        now = asyncio.get_running_loop().time()
        last, count = self._refusals.get(why, (-_LOG_SECONDS, 0))
        if now - last < _LOG_SECONDS:
            self._refusals[why] = (last, count + 1)
            return
        self._refusals[why] = (now, 0)
        log.warning(
            "refused a connection",
            peer=peer_of(transport),
            why=causes.advice(why) or why,
            unlogged_before=count,
        )

    def close(self) -> None:
        """Closes all pending connections, and refuses further ones."""
        self.is_closed = True
        for pending in tuple(self.pending):
            pending.abort()


class PendingConnection(asyncio.Protocol):
    """The protocol object of a new connection, until its first bytes and any TLS handshake are handled."""

    def __init__(self, acceptor: Acceptor, *, is_at_local_socket: bool = False) -> None:
        self._acceptor = acceptor
        self._is_at_local_socket = is_at_local_socket
        self._local_uid: int | None = None
        self._transport: Any = None
        # The TLS layer, but only while the handshake runs.
        self._tls: asyncio.Protocol | None = None
        self._timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport
        acceptor = self._acceptor
        if acceptor.is_closed:
            self._transport.abort()
            return
        if acceptor.is_full and (len(acceptor.pending) >= HANDSHAKES_MAX or not acceptor.make_room()):
            if acceptor.pending:
                next(iter(acceptor.pending)).refuse("too many clients are connecting")
            else:
                acceptor.log_refusal(self._transport, "too many connections are open: check `ulimit -Hn`")
                self._transport.abort()
                return
        if self._is_at_local_socket:
            self._local_uid = trusted_uid(transport.get_extra_info("socket"))
        acceptor.pending[self] = None
        self._start_timer()

    def _start_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(HANDSHAKE_MS_MAX / 1000, self._on_timeout)

    def _on_timeout(self) -> None:
        # The time that a ClientHello waits in our queue does not count against the client.
        if self not in self._acceptor.new_handshakes:
            self.refuse("it has not finished its handshake in time")

    def data_received(self, data: bytes) -> None:
        acceptor = self._acceptor
        if self._tls is not None:
            # Stop reading until `begin` handles this data, so that the client's close cannot overtake it.
            self._transport.pause_reading()
            acceptor.queue_handshake(self, data, has_begun=True)
            return
        if self in acceptor.new_handshakes:
            # This is a further part of a ClientHello that is still queued, so stop reading. After the first
            # part, reading continued in order to notice a client that disconnects while it waits.
            self._transport.pause_reading()
        elif data[0] != _TLS or acceptor.context is None:
            self.begin(data)
            return
        acceptor.queue_handshake(self, data)

    def begin(self, data: bytes) -> None:
        """Processes received data: runs the first or a later step of the TLS handshake.

        Without TLS, it hands the connection and its first bytes to the protocol object that will serve it.
        """
        transport = self._transport
        acceptor = self._acceptor
        if transport.is_closing():
            return
        transport.resume_reading()
        if self._tls is not None:
            self._tls.data_received(data)
            return
        if acceptor.make_http1 and _HTTP1_REQUEST.match(data):
            protocol = acceptor.make_http1()
        else:
            protocol = acceptor.make_http2()
        protocol.local_uid = self._local_uid
        if data[0] == _TLS and acceptor.context is not None:
            from orchestra.aio.rpc.native.tls import TlsTransport

            self._start_timer()
            # After the handshake, `_finish` is called with the reason for its failure, or "" on success.
            self._tls = tls = TlsTransport(
                protocol, acceptor.context, on_handshake_done=self._finish, make_http1=acceptor.make_http1,
                use_small_buffers=acceptor.needs_small_buffers,
            )  # fmt: skip
            tls.connection_made(transport)
            tls.data_received(data)
            return
        if acceptor.allows_plain_text:
            self._finish(why="" if data[0] != _TLS else "it uses TLS, and this port has none")
        else:
            self._finish("it does not use TLS, which this port requires")
            transport.close()
            return
        transport.set_protocol(protocol)
        protocol.connection_made(transport)
        protocol.data_received(data)

    def connection_lost(self, error: Exception | None) -> None:
        if self._tls is not None:
            self._tls.connection_lost(error)
        # Nothing is logged, because the client may only have checked whether the port is open.
        self._finish(why="")

    def _finish(self, why: str) -> None:
        """Ends the pending state, but leaves the socket open. A nonempty `why` is logged as a refusal."""
        if self not in self._acceptor.pending:
            return
        del self._acceptor.pending[self]
        self._acceptor.new_handshakes.pop(self, None)
        self._acceptor.begun_handshakes.pop(self, None)
        tls, self._tls = self._tls, None
        if tls is not None:
            self._transport.set_protocol(tls)
        if self._timer is not None:
            self._timer.cancel()
        if why:
            self._acceptor.log_refusal(self._transport, why)

    def refuse(self, why: str) -> None:
        """Closes the connection, and logs the reason."""
        self._finish(why)
        self._transport.abort()

    def abort(self) -> None:
        """Closes the connection without logging anything."""
        self.refuse(why="")
