"""Accepted connections until they can carry calls: the first byte tells TLS from plain text."""

import asyncio
import re
import socket
from collections.abc import Callable, Sized
from time import perf_counter
from typing import TYPE_CHECKING, Any, Final

from orchestra.aio.rpc import causes
from orchestra.aio.rpc.contract import Tls
from orchestra.aio.rpc.http2.link import peer_of
from orchestra.aio.rpc.limits import HANDSHAKE_MS_MAX, HANDSHAKES_MAX
from orchestra.base.log import get_logger

if TYPE_CHECKING:
    import ssl

log = get_logger("rpc")

# The first byte of a TLS connection; HTTP/2 without TLS begins with "P". Source: RFC 8446 §5.1.
_TLS: Final = 0x16
_HTTP1_REQUEST: Final = re.compile(rb"[A-Z]{3,7} /")
# Between two lines of the log about the same cause.
_LOG_SECONDS: Final = 10.0
# Each half of a handshake takes one to three milliseconds.
_TURN_SECONDS: Final = 0.006
# With more connections than this, the buffers of each further one stay small.
_ROOMY_CONNECTIONS: Final = 256
# Connections that are taken from the kernel's queue in one turn, while fewer than so many handshakes run.
_ACCEPTS_AT_ONCE: Final = 16
_EAGER_HANDSHAKES: Final = HANDSHAKES_MAX // 4


class Acceptor:
    """Makes the protocols of accepted connections.

    make: the protocol of a connection that can carry calls. tls: None: without. Raises: UsageError.
    connections: the established ones. Bound: connections_max, handshakes included. At most HANDSHAKES_MAX
    handshakes run at a time, each for HANDSHAKE_MS_MAX from its turn on; a new one closes the oldest.
    """

    def __init__(
        self,
        make: Callable[[], asyncio.Protocol],
        tls: Tls | None,
        connections: Sized,
        connections_max: int,
        make_room: Callable[[], bool] = bool,
        http1: Callable[[], asyncio.Protocol] | None = None,
    ) -> None:
        """Prepares to accept connections, and to hand each to a protocol that `make` creates.

        `make_room` closes an established connection that matters less than a new one, if there is one.
        `http1` creates the protocol for a connection that speaks HTTP/1.
        """
        self.http1 = http1
        self.make_room = make_room
        # It takes a connection and its first bytes away to another process, if it returns true.
        self.divert: Callable[[asyncio.BaseTransport, bytes], bool] | None = None
        # TLS handshakes that have yet to begin.
        self.waiting: dict[Arrival, bytes] = {}
        # The clients' answers in handshakes that have begun. They come first.
        self.answered: dict[Arrival, bytes] = {}
        self._is_working = False
        self.make = make
        self._connections = connections
        self._connections_max = connections_max
        self.context: ssl.SSLContext | None = None
        self.allows_plain_text = True
        # In the order of their arrival.
        self.arrivals: dict[Arrival, None] = {}
        self.is_closed = False
        self.accepted = 0
        self._adopting: set[asyncio.Task[None]] = set()
        # When a cause was last logged, and how often it has occurred since.
        self._refusals: dict[str, tuple[float, int]] = {}
        if tls is not None:
            self.renew(tls)

    def renew(self, tls: Tls) -> None:
        """Takes other settings for new connections. Raises: UsageError, and keeps the present ones."""
        # Imported here, so that servers without TLS do not load it.
        from orchestra.aio.rpc.http2.certificates import serve_web_clients, server_context

        self.context = server_context(tls)
        if self.http1 is not None:
            serve_web_clients(self.context)
        self.allows_plain_text = tls.allows_plain_text

    @property
    def is_full(self) -> bool:
        """Whether another connection would be one too many."""
        return len(self.arrivals) >= min(HANDSHAKES_MAX, self._connections_max - len(self._connections))

    @property
    def is_crowded(self) -> bool:
        """Whether there are so many connections that their memory matters more than their speed."""
        return len(self._connections) > _ROOMY_CONNECTIONS

    def accept(self) -> asyncio.Protocol:
        """The protocol of a connection that is being accepted."""
        self.accepted += 1
        return Arrival(self)

    def accept_at(self, listener: socket.socket) -> asyncio.Protocol:
        """Does what `accept` does, and then takes the further connections that wait at a socket.

        uvloop accepts one in each turn, so a busy master would need ten seconds for a thousand agents.
        """
        asyncio.get_running_loop().call_soon(self._accept_more, listener)
        return self.accept()

    def _accept_more(self, listener: socket.socket) -> None:
        room = min(_EAGER_HANDSHAKES, self._connections_max - len(self._connections))
        for _ in range(min(_ACCEPTS_AT_ONCE, room - len(self.arrivals) - len(self._adopting))):
            try:
                connected, _ = listener.accept()
            except OSError:
                # None waits. Any other error meets the loop's own next attempt too.
                return
            task = asyncio.get_running_loop().create_task(self._adopt(connected))
            self._adopting.add(task)
            task.add_done_callback(self._adopting.discard)

    async def _adopt(self, connected: socket.socket) -> None:
        try:
            await asyncio.get_running_loop().connect_accepted_socket(self.accept, connected)
        except OSError:
            # The client has gone already.
            connected.close()

    def shake_hands_soon(self, arrival: "Arrival", data: bytes, *, has_begun: bool = False) -> None:
        """Handshakes take turns with other work: a thousand at once would stall a leader for seconds."""
        line = self.answered if has_begun else self.waiting
        line[arrival] = line.get(arrival, b"") + data
        if not self._is_working:
            self._is_working = True
            asyncio.get_running_loop().call_soon(self._take_turn)

    def _take_turn(self) -> None:
        until = perf_counter() + _TURN_SECONDS
        try:
            while line := self.answered or self.waiting:
                arrival = next(iter(line))
                arrival.begin(line.pop(arrival))
                if perf_counter() >= until:
                    break
        finally:
            self._is_working = bool(self.answered or self.waiting)
            if self._is_working:
                asyncio.get_running_loop().call_soon(self._take_turn)

    def refused(self, transport: asyncio.Transport, why: str) -> None:
        """Logs a refusal. Anyone can cause any number of them, so it logs each cause once in a while."""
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
        """Disconnects those that carry no calls yet."""
        self.is_closed = True
        for arrival in tuple(self.arrivals):
            arrival.abort()


class Arrival(asyncio.Protocol):
    """An accepted connection, until its first byte has arrived and its TLS handshake has ended."""

    def __init__(self, acceptor: Acceptor, first: bytes = b"") -> None:
        """`first` is what another process has read from the connection."""
        self._acceptor = acceptor
        self._first = first
        self._transport: Any = None
        # Its TLS, from the beginning of the handshake to its end.
        self._tls: asyncio.Protocol | None = None
        self._timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport
        acceptor = self._acceptor
        if acceptor.is_closed:
            self._transport.abort()
            return
        if acceptor.is_full and (len(acceptor.arrivals) >= HANDSHAKES_MAX or not acceptor.make_room()):
            if acceptor.arrivals:
                next(iter(acceptor.arrivals)).refuse("too many clients are connecting")
            else:
                acceptor.refused(self._transport, "too many connections are open: check `ulimit -Hn`")
                self._transport.abort()
                return
        acceptor.arrivals[self] = None
        self._start_timer()
        if self._first:
            self.data_received(self._first)

    def _start_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(HANDSHAKE_MS_MAX / 1000, self._time_is_up)

    def _time_is_up(self) -> None:
        # The time in which a hello waits for its turn is not the client's.
        if self not in self._acceptor.waiting:
            self.refuse("it has not finished its handshake in time")

    def data_received(self, data: bytes) -> None:
        acceptor = self._acceptor
        if self._tls is not None:
            # The end of the connection must not overtake this.
            self._transport.pause_reading()
            acceptor.shake_hands_soon(self, data, has_begun=True)
            return
        if self in acceptor.waiting:
            # A hello in several parts. Until here the socket is read, to hear of a client that gives up.
            self._transport.pause_reading()
        elif acceptor.divert is not None and acceptor.divert(self._transport, data):
            self.abort()
            return
        elif data[0] != _TLS or acceptor.context is None:
            self.begin(data)
            return
        acceptor.shake_hands_soon(self, data)

    def begin(self, data: bytes) -> None:
        """Hands the connection and its first bytes to its protocol, or takes the next step of a handshake."""
        transport = self._transport
        acceptor = self._acceptor
        if transport.is_closing():
            return
        transport.resume_reading()
        if self._tls is not None:
            self._tls.data_received(data)
            return
        protocol: Any = acceptor.http1() if acceptor.http1 and _HTTP1_REQUEST.match(data) else acceptor.make()
        if data[0] == _TLS and acceptor.context is not None:
            from orchestra.aio.rpc.http2.tls import TlsTransport

            self._start_timer()
            self._tls = tls = TlsTransport(
                protocol, acceptor.context, settled=self._settled, http1=acceptor.http1,
                is_thrifty=acceptor.is_crowded,
            )  # fmt: skip
            tls.connection_made(transport)
            tls.data_received(data)
            return
        if acceptor.allows_plain_text:
            self._settled("" if data[0] != _TLS else "it uses TLS, and this port has none")
        else:
            self._settled("it does not use TLS, which this port requires")
            transport.close()
            return
        transport.set_protocol(protocol)
        protocol.connection_made(transport)
        protocol.data_received(data)

    def connection_lost(self, error: Exception | None) -> None:
        if self._tls is not None:
            self._tls.connection_lost(error)
        # Whoever only looks whether the port is open need not be logged.
        self._settled("")

    def _settled(self, why: str) -> None:
        """The connection can carry calls, or why not."""
        if self not in self._acceptor.arrivals:
            return
        del self._acceptor.arrivals[self]
        self._acceptor.waiting.pop(self, None)
        self._acceptor.answered.pop(self, None)
        tls, self._tls = self._tls, None
        if tls is not None:
            self._transport.set_protocol(tls)
        if self._timer is not None:
            self._timer.cancel()
        if why:
            self._acceptor.refused(self._transport, why)

    def refuse(self, why: str) -> None:
        """Disconnects."""
        self._settled(why)
        self._transport.abort()

    def abort(self) -> None:
        """Disconnects, without a word in the log."""
        self.refuse("")
