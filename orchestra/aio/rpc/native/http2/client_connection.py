"""One HTTP/2 connection of Orchestra's own gRPC client.

It passes each stream's events to the `ClientCall` that owns the stream, and queues calls while the server's
limit of concurrent streams is reached. The base class does the I/O and the keep-alive.
"""

import asyncio
import math
from collections import deque
from collections.abc import Callable
from typing import Final

from orchestra.aio.batches import BATCH_SIZE, call_in_batches
from orchestra.aio.http2.errors import StreamFailure
from orchestra.aio.http2.grpc.status import Code
from orchestra.aio.http2.limits import Http2Limits
from orchestra.aio.http2.stream import (
    DATA,
    GOING_AWAY,
    HEADERS,
    PONG,
    READY,
    RESET,
    WRITABLE,
    Event,
    Http2Stream,
)
from orchestra.aio.rpc import causes
from orchestra.aio.rpc.limits import METADATA_BYTES_MAX, Keepalive
from orchestra.aio.rpc.native.http2.base_connection import BaseConnection, ExplainedConnectionError
from orchestra.aio.rpc.native.sockets import has_unread, is_uploading, silent_seconds

_LIMITS: Final = Http2Limits(
    header_list_bytes_max=METADATA_BYTES_MAX * 2, header_block_bytes_max=METADATA_BYTES_MAX * 2
)
# The payload of the pings that `wait_until_unresponsive` sends, which may be any 8 bytes.
_PROBE_PAYLOAD: Final = b"anybody?"
# A timer of the event loop may fire this much too early.
_TIMER_RESOLUTION_SECONDS: Final = 0.002


class ClientConnection(BaseConnection):
    def __init__(self, keepalive: Keepalive, *, with_tls: bool = False) -> None:
        super().__init__(client=True, limits=_LIMITS, keepalive=keepalive)
        # Resolves when the server's SETTINGS frame has arrived, or fails if the connection is lost first.
        self.ready: asyncio.Future[None] = self.loop.create_future()
        self._with_tls = with_tls
        self._closes_when_idle = False
        # When `wait_until_unresponsive` sent the ping that is still unacknowledged, or None.
        self._probe_sent_at: float | None = None
        # The highest stream ID of which anything was written to the socket. If the connection is lost, calls
        # on streams with higher IDs cannot have reached the server, and so can be retried.
        self._last_written_stream_id = 0
        # Callbacks that start the calls which wait for a free stream.
        self._queued: deque[Callable[[], None]] = deque()

    @property
    def accepts_calls(self) -> bool:
        return self.transport is not None and not self.sender.going_away and not self._closes_when_idle

    def on_handshake_done(self, why: str) -> None:
        """Handles the end of the TLS handshake. `why` is the reason for its failure, or "" on success."""
        if why:
            self.on_disconnected(why)

    async def wait_until_unresponsive(self) -> None:
        """Returns once a ping stays unanswered and no other data arrives, or the connection is lost.

        A client that knows several servers uses this to decide when to try another one. It pings even while
        data arrives, because the network may work in only one direction. It waits `probe_timeout_ms` for the
        answer. That is less than the keep-alive's `timeout_ms`, after which the base class disconnects.
        While the kernel sends TCP keep-alives, the same timeout applies to those.
        """
        next_ping_at = 0.0
        while self.transport is not None:
            now = self.loop.time()
            keepalive = self.keepalive
            timeout_seconds = keepalive.probe_timeout_ms / 1000
            tcp_seconds_left = self._seconds_until_tcp_probe() + timeout_seconds
            if tcp_seconds_left <= 0:
                return
            if self._probe_sent_at is not None:
                seconds_left = max(self._probe_sent_at, self._last_received_at) + timeout_seconds - now
                # Keep waiting if the ping may be stuck behind a large upload that is making progress, or if
                # the answer may be among the unread data in the socket.
                if seconds_left <= 0 and not is_uploading(self.transport) and not has_unread(self.transport):
                    return
                wait = max(seconds_left, timeout_seconds / 4)
            elif now >= next_ping_at - _TIMER_RESOLUTION_SECONDS:
                self._probe_sent_at = now
                self.http2.control.ping(_PROBE_PAYLOAD)
                self.flush()
                wait = keepalive.probe_interval_ms / 1000
                next_ping_at = now + wait
            else:
                wait = next_ping_at - now
            await asyncio.sleep(self._aligned(min(wait, tcp_seconds_left + _TIMER_RESOLUTION_SECONDS)))

    def _seconds_until_tcp_probe(self) -> float:
        """Returns how soon the kernel sends a TCP keep-alive, which is infinity while they are off.

        A negative result is the time for which the server has not answered them.
        """
        self._update_tcp_keepalive()
        connected = self._open_tcp_socket()
        if self._tcp_keepalive is None or connected is None:
            return math.inf
        return self._tcp_keepalive.idle_seconds - silent_seconds(connected)

    def close_when_idle(self) -> None:
        """Refuses new calls, and closes the connection once no call is open."""
        self._closes_when_idle = True
        if not self.http2.streams and not self._queued:
            self.end("the channel was closed")

    @property
    def _has_free_stream(self) -> bool:
        return len(self.http2.streams) < self.http2.control.peer_streams_max

    def _begin_queued(self) -> None:
        # A call that fails as it starts calls `stream_ended`, which would call this method recursively for
        # the next queued call. So `_queued` is swapped for an empty queue during the loop.
        queued, self._queued = self._queued, deque()
        while queued and (self._has_free_stream or not self.accepts_calls):
            queued.popleft()()
        queued += self._queued
        self._queued = queued

    @property
    def slices_reads(self) -> bool:
        """Whether the base class splits a large read, and parses it over several event loop iterations.

        Each call's messages wake a different task. With more than BATCH_SIZE open calls, one read could wake
        so many tasks that they delay all other work in the event loop.
        """
        return len(self.http2.streams) > BATCH_SIZE

    def receive(self, data: bytes) -> None:
        BaseConnection.receive(self, data)
        if self._queued:
            # The server may have raised its limit.
            self._begin_queued()

    def when_stream_is_free(self, begin: Callable[[], None]) -> None:
        """Calls `begin` as soon as the server allows another stream, which may be at once."""
        if self._has_free_stream:
            begin()
        else:
            self._queued.append(begin)

    def stream_ended(self) -> None:
        """Starts queued calls after a call has ended, and closes the connection if it is no longer needed."""
        if self._queued:
            self._begin_queued()
        if (self._closes_when_idle or self.sender.going_away) and not self.http2.streams:
            self.end(causes.CLOSED)

    def connection_lost(self, error: Exception | None) -> None:
        if not self.ready.done() and not isinstance(error, ExplainedConnectionError):
            # Not every server sends a TLS alert when it requires TLS or a client certificate.
            hint = "perhaps it requires a client certificate"
            error = ExplainedConnectionError(
                f"{causes.CLOSED}: {hint}" if self._with_tls else causes.CLOSED_IMMEDIATELY
            )
        super().connection_lost(error)

    def flush_after_poll(self) -> None:
        """Flushes the output two event loop iterations from now. Used for a new call on an idle connection.

        The server may have closed the connection while this process was busy or suspended. The delay lets the
        event loop notice that before anything is written, so the call counts as not sent, and can be retried.
        """
        # `flush_soon` itself defers the flush by one more iteration.
        self.loop.call_soon(self.flush_soon)

    def flush(self) -> None:
        if self.transport is not None:
            self._last_written_stream_id = self.sender.last_local_stream_id
        super().flush()

    def on_disconnected(self, why: str) -> None:
        """Ends all calls of the connection."""
        if not self.ready.done():
            self.ready.set_exception(ExplainedConnectionError(why))

        def end(stream: Http2Stream) -> None:
            if stream.owner is not None:
                stream.owner.end(Code.UNAVAILABLE, why, sent=stream.id <= self._last_written_stream_id)

        call_in_batches(self.http2.streams.values(), end)
        self._begin_queued()

    def handle(self, event: Event) -> None:
        # The meaning of `value` depends on the kind. `ended` is whether the server has finished the stream.
        kind, stream, value, ended = event
        if kind == READY:
            if not self.ready.done():
                self.ready.set_result(None)
            return
        if kind == PONG and value == _PROBE_PAYLOAD:
            self._probe_sent_at = None
            return
        if kind == GOING_AWAY:
            last_stream_id, _error_code, _reason = value
            self._go_away(last_stream_id)
            return
        call = None if stream is None else stream.owner
        if call is None:
            return
        try:
            if kind == DATA:
                call.receive(value, ended)
            elif kind == HEADERS:
                # `value` is the response's headers or its trailers.
                call.receive_fields(value, ended)
            elif kind == RESET:
                call.on_reset(value)
            elif kind == WRITABLE:
                call.on_writable()
        except StreamFailure as failure:
            # The server has violated the protocol.
            call.end(Code.INTERNAL, failure.reason, reset=failure.code)

    def _go_away(self, last: int) -> None:
        """Handles GOAWAY: the server accepts no more calls, and has ignored stream IDs above `last`."""
        for stream in tuple(self.http2.streams.values()):
            if stream.id > last and stream.owner is not None:
                stream.owner.end(Code.UNAVAILABLE, "the server is stopping", sent=False)
        self.stream_ended()
