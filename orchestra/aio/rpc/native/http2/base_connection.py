"""The base class of the client's and the server's connections in Orchestra's own gRPC implementation.

`BaseConnection` moves bytes between an asyncio transport and the I/O-free `Http2Connection`. It batches
writes, spreads large reads over several event loop iterations, and runs the keep-alive. Its subclasses handle
the resulting HTTP/2 events.
"""

import asyncio
import socket
from collections import deque
from contextvars import Context
from time import perf_counter, time
from typing import Final, cast

from orchestra.aio.batches import aligned_delay
from orchestra.aio.http2.connection import Http2Connection
from orchestra.aio.http2.limits import Http2Limits, MemoryBudget
from orchestra.aio.http2.stream import CLOSED, Event
from orchestra.aio.rpc import causes
from orchestra.aio.rpc.contract import RequestOrigin
from orchestra.aio.rpc.limits import Keepalive
from orchestra.aio.rpc.native.sockets import (
    TcpKeepalive,
    equivalent_to_pings,
    has_unread,
    is_acknowledged,
    set_tcp_keepalive,
)

# Server code yields to the event loop after sending at least this much at once, so that `flush` can run.
LARGE_WRITE_BYTES: Final = 1 << 18
# The payload of keep-alive pings, which may be any 8 bytes.
_PING: Final = b"orchstra"
# The extra wait after a ping has timed out. If this process was blocked, the response may be unread in the
# socket.
_GRACE_SECONDS: Final = 0.05
# If the keep-alive timer fires this late, this process was blocked. `_check_alive` then skips the timeout for
# partly received frames, because the rest of the frame may be waiting in the socket.
_STALL_SECONDS: Final = 1.0
# How long a closing connection waits for the peer to read the remaining output.
LINGER_SECONDS: Final = 5.0
# Parsing one read can take long, as it may hold 20,000 tiny messages. So a connection parses it in slices of
# _SLICE_BYTES, and yields to the event loop after _READ_BUDGET_SECONDS.
_SLICE_BYTES: Final = 4096
_READ_BUDGET_SECONDS: Final = 0.002


class ExplainedConnectionError(ConnectionError):
    """A connection has ended. The exception's message explains why, and can be shown to users."""


def peer_of(transport: asyncio.Transport | None) -> str:
    """Returns the peer's address as HOST:PORT, or "unix:" for a Unix socket."""
    name = transport.get_extra_info("peername") if transport is not None else None
    if isinstance(name, tuple):
        return f"[{name[0]}]:{name[1]}" if ":" in name[0] else f"{name[0]}:{name[1]}"
    return "unix:"


class Accepted(asyncio.Protocol):
    """The protocol object of a connection that a server may have accepted."""

    # For `RequestOrigin.local_uid`. It is set before `connection_made`.
    local_uid: int | None = None

    def origin_of(self, transport: asyncio.BaseTransport) -> RequestOrigin:
        """Returns what authentication needs to know about the connection."""
        info = transport.get_extra_info
        # "peer_authority" is the trusted CA certificate at the end of the peer's certificate chain, if any.
        return RequestOrigin(info("socket"), bool(info("has_tls")), info("peer_authority"), self.local_uid)


class BaseConnection(Accepted):
    """An HTTP/2 connection on an asyncio transport.

    All output of one event loop iteration is written at once.
    """

    def __init__(
        self,
        *,
        client: bool,
        limits: Http2Limits,
        keepalive: Keepalive,
        memory: MemoryBudget | None = None,
        server_settings: dict[int, int] | None = None,
    ) -> None:
        """`memory` limits the bytes that all connections of a server buffer together."""
        # A client such as `orchestra logs | less` may block its event loop, and then cannot answer pings.
        # `may_stall` asks the server not to disconnect it for that. Clients that ping even while no call is
        # open (`without_calls`) are daemons, and do not ask for this.
        may_stall = client and not keepalive.without_calls
        self.http2 = Http2Connection(
            client=client, limits=limits, memory=memory, may_stall=may_stall, server_settings=server_settings
        )
        self.sender = self.http2.sender
        self.loop = asyncio.get_running_loop()
        # None before the connection is made, and after it has ended.
        self.transport: asyncio.Transport | None = None
        # The peer's certificate as DER. None without TLS, or if the peer has presented none.
        self.peer_certificate: bytes | None = None
        # The connection as RPC handlers see it. All its calls share this object.
        self.origin = RequestOrigin()
        self._is_flush_scheduled = False
        # An empty context for scheduling `flush`, or the event loop would copy the current one each time.
        self._context = Context()
        self._keepalive = keepalive
        # The socket's current TCP keep-alive settings, or None while they are off.
        self._tcp_keepalive: TcpKeepalive | None = None
        # The loop time at which data last arrived, and the loop time at which `_timer` is due.
        self._last_received_at = self._check_at = 0.0
        # When the keep-alive ping was sent after which no data has arrived yet, or None.
        self._pinged_at: float | None = None
        # Whether that ping has timed out, and the extra wait of _GRACE_SECONDS has begun.
        self._overdue = False
        self._timer: asyncio.TimerHandle | None = None
        # Received data that is not parsed yet, each chunk with the offset at which to continue. None if there
        # is none. While some is left, the transport's reading is paused, so that the backlog stays small.
        self._backlog: deque[tuple[bytes, int]] | None = None

    @property
    def keepalive(self) -> Keepalive:
        """The keep-alive settings in effect. An RPC handler overrides them by setting `origin.keepalive`."""
        return self.origin.keepalive or self._keepalive

    @property
    def slices_reads(self) -> bool:
        """Whether a large read is parsed over several event loop iterations."""
        return True

    def handle(self, event: Event) -> None:
        """Handles one HTTP/2 event. Subclasses implement it."""
        raise NotImplementedError

    def on_disconnected(self, why: str) -> None:
        """Handles the end of the connection, for the reason `why`. Subclasses implement it."""
        raise NotImplementedError

    # asyncio calls these.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)
        self.peer_certificate = transport.get_extra_info("peer_certificate")
        self.origin = self.origin_of(transport)
        self._last_received_at = self.loop.time()
        self._check_later(self._keepalive.interval_ms / 1000)
        self.flush()

    def data_received(self, data: bytes) -> None:
        if self._backlog is not None:
            self._backlog.append((data, 0))
        elif len(data) <= _SLICE_BYTES or not self.slices_reads:
            self.receive(data)
        else:
            self._backlog = deque([(data, 0)])
            self._parse_backlog(self._backlog, is_paused=False)

    def _parse_backlog(self, backlog: deque[tuple[bytes, int]], is_paused: bool) -> None:
        """Parses the backlog for one time slice.

        If some is left, pauses reading and continues in the next event loop iteration. `is_paused` says that
        an earlier call has paused reading.
        """
        until = perf_counter() + _READ_BUDGET_SECONDS
        while self.transport is not None:
            data, at = backlog.popleft()
            stop = at + self.http2.missing_bytes + _SLICE_BYTES
            if stop < len(data):
                backlog.appendleft((data, stop))
            self.receive(data[at:stop])
            if not backlog or perf_counter() >= until:
                break
        if self.transport is not None and backlog:
            self.transport.pause_reading()
            self.loop.call_soon(self._parse_backlog, backlog, True)
            return
        self._backlog = None
        if self.transport is not None and is_paused:
            self.transport.resume_reading()

    def receive(self, data: bytes) -> None:
        """Handles the peer's next bytes."""
        self._last_received_at = now = self.loop.time()
        self._handle_all(self.http2.receive(data, now))
        if self.sender.output:
            self.flush_soon()

    def _handle_all(self, events: list[Event]) -> None:
        handle = self.handle
        for event in events:
            if event[0] == CLOSED:
                _, _, failure, _ = event
                self.end(failure.reason)
                return
            handle(event)

    def pause_writing(self) -> None:
        self.sender.pause()

    def resume_writing(self) -> None:
        self.sender.resume()
        self.flush_soon()

    def connection_lost(self, error: Exception | None) -> None:
        if self.transport is None:
            return
        if isinstance(error, ExplainedConnectionError):
            self._disconnected(str(error))
        else:
            self._disconnected(
                causes.STOPPED_RESPONDING if isinstance(error, TimeoutError) else causes.CLOSED
            )

    # The code that sends data calls these methods.

    def flush_soon(self) -> None:
        """Schedules one `flush` for all output of this event loop iteration."""
        if not self._is_flush_scheduled:
            self._is_flush_scheduled = True
            self.loop.call_soon(self.flush, context=self._context)

    def flush(self) -> None:
        """Writes the pending output to the transport."""
        self._is_flush_scheduled = False
        transport = self.transport
        sender = self.sender
        if transport is not None:
            # Keep writing the streams' queued data until the transport pauses or the windows are used up.
            while data := sender.take_output():
                # uvloop raises for a transport that has failed, before it reports the loss.
                if not transport.is_closing():
                    transport.write(data)
                if not sender.ready_streams:
                    break
            if sender.events:
                self._handle_all(sender.take_events())

    def end(self, why: str) -> None:
        """Writes the pending output, and closes the connection gracefully."""
        transport = self.transport
        if transport is not None:
            self.flush()
            transport.close()
            self.loop.call_later(LINGER_SECONDS, transport.abort)
            self._disconnected(why)

    def _disconnected(self, why: str) -> None:
        self.transport = None
        if self._timer is not None:
            self._timer.cancel()
        self.on_disconnected(why)
        self.sender.discard()  # Closes all streams, and frees their queued data.

    def _check_alive(self) -> None:
        """Pings a silent peer, and disconnects one that does not answer or leaves a frame unfinished."""
        now = self.loop.time()
        if now - self._check_at < _STALL_SECONDS:
            self._handle_all(self.http2.tick(now))
        if self.transport is None:
            return
        keepalive = self.keepalive
        self._update_tcp_keepalive()
        interval = keepalive.ping_interval_ms / 1000
        timeout = self._ping_timeout_ms / 1000
        # Whether a peer that does not answer pings stays connected while its kernel acknowledges TCP
        # segments. This side allows that with `allows_pauses`, or the peer asks for it with `may_stall`.
        tolerates_stall = keepalive.allows_pauses or self.http2.control.peer_may_stall
        tolerates_stall |= (now - self._last_received_at) * 1000 < self.origin.pause_ms_max
        # The seconds until the next check.
        wait = interval - (now - self._last_received_at)
        if self._pinged_at is not None and self._last_received_at >= self._pinged_at:
            self._pinged_at = None
        if wait > 0 or not (keepalive.without_calls or self.http2.streams):
            # No ping is due.
            self._pinged_at = None
            wait = max(wait, keepalive.interval_ms / 4000)
        elif self._pinged_at is None:
            self._pinged_at = now
            self._overdue = False
            self.http2.control.ping(_PING)
            self.flush()
            wait = min(interval, timeout)
        elif now - self._pinged_at < timeout:
            wait = min(interval, timeout - (now - self._pinged_at))
        elif tolerates_stall and is_acknowledged(self.transport):
            # The peer's process is blocked or suspended, but its machine is alive.
            self._pinged_at = None
            # Waiting for a slow ping interval would extend the pause far beyond `pause_ms_max`.
            wait = keepalive.interval_ms / 1000
        elif not self._overdue or has_unread(self.transport):
            # The answer to the ping may be among received data that this process has not read yet.
            self._overdue = True
            wait = _GRACE_SECONDS
        else:
            self.abort(causes.STOPPED_RESPONDING)
            return
        self._check_later(wait)

    @property
    def _ping_timeout_ms(self) -> int:
        return max(self.keepalive.timeout_ms, self.origin.ping_timeout_ms_min)

    def _update_tcp_keepalive(self) -> None:
        """Turns the kernel's keep-alives on or off, if the keep-alive settings have changed."""
        wanted = None
        if self.keepalive.slow_ping_interval_ms:
            wanted = equivalent_to_pings(self.keepalive.interval_ms, self._ping_timeout_ms)
        if wanted == self._tcp_keepalive:
            return
        if (connected := self._open_tcp_socket()) is not None:
            set_tcp_keepalive(connected, wanted)
            self._tcp_keepalive = wanted

    def _open_tcp_socket(self) -> socket.socket | None:
        """Returns the connection's socket, unless it is closed or a Unix socket."""
        if self.transport is None or self.transport.is_closing():
            return None
        connected: socket.socket | None = self.transport.get_extra_info("socket")
        return None if connected is None or connected.family == socket.AF_UNIX else connected

    def _change_keepalive(self, keepalive: Keepalive) -> None:
        """Replaces the keep-alive. The next check follows the new interval, which may be shorter."""
        self._keepalive = keepalive
        if self._timer is not None and self.transport is not None:
            self._timer.cancel()
            self._check_later(keepalive.interval_ms / 1000)

    def _aligned(self, seconds: float) -> float:
        """Returns the delay of a keep-alive timer. In a large cluster, many of them fire together."""
        return aligned_delay(seconds, time()) if self.keepalive.slow_ping_interval_ms else seconds

    def _check_later(self, seconds: float) -> None:
        seconds = self._aligned(seconds)
        self._check_at = self.loop.time() + seconds
        self._timer = self.loop.call_later(seconds, self._check_alive)

    def abort(self, why: str) -> None:
        """Closes the connection at once, and discards unsent output."""
        transport = self.transport
        if transport is not None:
            transport.abort()
            self._disconnected(why)
