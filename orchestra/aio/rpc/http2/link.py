"""The part of a connection that both ends share: bytes between a transport and the protocol."""

import asyncio
from collections import deque
from contextvars import Context
from time import perf_counter
from typing import Final, cast

from orchestra.aio.http2.connection import CLOSED, Connection, Event
from orchestra.aio.http2.limits import Limits, Memory
from orchestra.aio.rpc import causes
from orchestra.aio.rpc.contract import Origin
from orchestra.aio.rpc.http2.sockets import has_unread, is_acknowledged
from orchestra.aio.rpc.limits import Keepalive

# Output that is written at once instead of at the end of the event loop's turn.
WRITE_BYTES: Final = 1 << 18
_PING: Final = b"orchstra"
# When this process itself was late, the peer's answer may wait in the socket.
_GRACE_SECONDS: Final = 0.05
# After this process has stood still that long, the end of a frame may wait in the socket.
_STALL_SECONDS: Final = 1.0
# How long the last output may wait for a peer that does not read.
LINGER_SECONDS: Final = 5.0
# One read can bring 20,000 messages. A connection works through it in slices, and lets the rest of the
# process run after each turn.
_SLICE_BYTES: Final = 4096
TURN_SECONDS: Final = 0.002


class Refusal(ConnectionError):
    """The connection has ended for a reason that an operator can understand: the message."""


def peer_of(transport: asyncio.Transport | None) -> str:
    """The other end's address, HOST:PORT; "unix:" for a Unix socket."""
    name = transport.get_extra_info("peername") if transport is not None else None
    if isinstance(name, tuple):
        return f"[{name[0]}]:{name[1]}" if ":" in name[0] else f"{name[0]}:{name[1]}"
    return "unix:"


def origin_of(transport: asyncio.BaseTransport) -> Origin:
    """What a Guard needs to know of a connection."""
    info = transport.get_extra_info
    return Origin(info("socket"), bool(info("has_tls")), info("peer_authority"))


class Link(asyncio.Protocol):
    """Reads and writes. What is sent in one turn of the event loop leaves in one write."""

    def __init__(
        self, *, client: bool, limits: Limits, keepalive: Keepalive, memory: Memory | None = None
    ) -> None:
        # Only agents and masters ping without calls. Other programs may block their event loop, which answers
        # pings: `orchestra logs | less` does.
        may_stall = client and not keepalive.without_calls
        self.http2 = Connection(client=client, limits=limits, memory=memory, may_stall=may_stall)
        self.sender = self.http2.sender
        self.loop = asyncio.get_running_loop()
        self.transport: asyncio.Transport | None = None
        # As DER; None without TLS, or if the peer has none.
        self.peer_certificate: bytes | None = None
        self.origin = Origin()
        self._flushing = False
        # Saves the event loop a copy for each flush.
        self._context = Context()
        self._keepalive = keepalive
        self._heard_at = self._check_at = 0.0
        # When the ping was sent that the peer has not answered yet.
        self._pinged_at: float | None = None
        self._overdue = False
        self._timer: asyncio.TimerHandle | None = None
        # Data that waits for the connection's next turn, and where to go on in it. Bound: one read.
        self._backlog: deque[tuple[bytes, int]] | None = None

    @property
    def keepalive(self) -> Keepalive:
        """The keep-alive that is in force."""
        return self.origin.keepalive or self._keepalive

    @property
    def reads_in_turns(self) -> bool:
        """Whether a large read is handled over several turns of the loop."""
        return True

    def handle(self, event: Event) -> None:
        """One event of the peer."""
        raise NotImplementedError

    def lost(self, why: str) -> None:
        """The connection has ended."""
        raise NotImplementedError

    # asyncio calls these.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)
        self.peer_certificate = transport.get_extra_info("peer_certificate")
        self.origin = origin_of(transport)
        self._heard_at = self.loop.time()
        self._check_later(self._keepalive.interval_ms / 1000)
        self.flush()

    def data_received(self, data: bytes) -> None:
        if self._backlog is not None:
            self._backlog.append((data, 0))
        elif len(data) <= _SLICE_BYTES or not self.reads_in_turns:
            self.receive(data)
        else:
            self._backlog = deque([(data, 0)])
            self._take_turn(self._backlog, is_paused=False)

    def _take_turn(self, backlog: deque[tuple[bytes, int]], is_paused: bool) -> None:
        """Works on the backlog. The socket is not read while some of it is left."""
        until = perf_counter() + TURN_SECONDS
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
            self.loop.call_soon(self._take_turn, backlog, True)
            return
        self._backlog = None
        if self.transport is not None and is_paused:
            self.transport.resume_reading()

    def receive(self, data: bytes) -> None:
        """Handles the peer's next bytes."""
        self._heard_at = now = self.loop.time()
        self._handle_all(self.http2.receive(data, now))
        if self.sender.out:
            self.flush_soon()

    def _handle_all(self, events: list[Event]) -> None:
        handle = self.handle
        for event in events:
            if event[0] == CLOSED:
                self.end(event[2].reason)
                return
            handle(event)

    def pause_writing(self) -> None:
        self.sender.pause()

    def resume_writing(self) -> None:
        self.sender.resume()
        self.flush_soon()

    def connection_lost(self, error: Exception | None) -> None:
        if self.transport is not None:
            self._disconnected(str(error) if isinstance(error, Refusal) else causes.CLOSED)

    # Those who send call these.

    def flush_soon(self) -> None:
        """Writes the output at the end of this turn of the event loop."""
        if not self._flushing:
            self._flushing = True
            self.loop.call_soon(self.flush, context=self._context)

    def flush(self) -> None:
        """Writes the output."""
        self._flushing = False
        transport = self.transport
        sender = self.sender
        if transport is not None:
            # Data that waits for its turn follows while the transport does not pause.
            while data := sender.take_output():
                # uvloop raises for a transport that has failed, before it reports the loss.
                if not transport.is_closing():
                    transport.write(data)
                if not sender.turns:
                    break
            if sender.events:
                self._handle_all(sender.take_events())

    def end(self, why: str) -> None:
        """Writes the output and disconnects."""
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
        self.lost(why)
        self.sender.discard()

    def _check_alive(self) -> None:
        """Pings a silent peer, and disconnects one that does not answer or leaves a frame unfinished."""
        now = self.loop.time()
        if now - self._check_at < _STALL_SECONDS:
            self._handle_all(self.http2.tick(now))
        if self.transport is None:
            return
        keepalive = self.keepalive
        interval = keepalive.interval_ms / 1000
        timeout = keepalive.timeout_ms / 1000
        may_pause = keepalive.allows_pauses or self.http2.control.peer_may_stall
        wait = interval - (now - self._heard_at)
        if self._pinged_at is not None and self._heard_at >= self._pinged_at:
            self._pinged_at = None
        if wait > 0 or not (keepalive.without_calls or self.http2.streams):
            self._pinged_at = None
            wait = max(wait, interval / 4)
        elif self._pinged_at is None:
            self._pinged_at = now
            self._overdue = False
            self.http2.control.ping(_PING)
            self.flush()
            wait = min(interval, timeout)
        elif now - self._pinged_at < timeout:
            wait = min(interval, timeout - (now - self._pinged_at))
        elif may_pause and is_acknowledged(self.transport):
            self._pinged_at = None
            wait = interval
        elif not self._overdue or has_unread(self.transport):
            self._overdue = True
            wait = _GRACE_SECONDS
        else:
            self.abort(causes.FELL_SILENT)
            return
        self._check_later(wait)

    def _change_keepalive(self, keepalive: Keepalive) -> None:
        """Replaces the keep-alive. The next check follows the new interval, which may be shorter."""
        self._keepalive = keepalive
        if self._timer is not None and self.transport is not None:
            self._timer.cancel()
            self._check_later(keepalive.interval_ms / 1000)

    def _check_later(self, seconds: float) -> None:
        self._check_at = self.loop.time() + seconds
        self._timer = self.loop.call_later(seconds, self._check_alive)

    def abort(self, why: str) -> None:
        """Disconnects at once; what was not sent is lost."""
        transport = self.transport
        if transport is not None:
            transport.abort()
            self._disconnected(why)
