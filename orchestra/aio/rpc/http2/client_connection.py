"""The client's end of a connection: it passes the server's events on to its calls."""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final

from orchestra.aio.batches import BATCH_SIZE, call_in_batches
from orchestra.aio.http2 import connection as http2
from orchestra.aio.http2.connection import Event, Stream
from orchestra.aio.http2.errors import StreamFailure
from orchestra.aio.http2.grpc.status import Code
from orchestra.aio.http2.limits import Limits
from orchestra.aio.rpc import causes
from orchestra.aio.rpc.http2.link import Link, Refusal
from orchestra.aio.rpc.http2.sockets import has_unread, is_uploading
from orchestra.aio.rpc.limits import METADATA_BYTES_MAX, Keepalive

_LIMITS: Final = Limits(
    header_list_bytes_max=METADATA_BYTES_MAX * 2, header_block_bytes_max=METADATA_BYTES_MAX * 2
)
_SIGN: Final = b"anybody?"


class ClientConnection(Link):
    """A connection to a server. ready: done once the server has answered, or with the error."""

    def __init__(self, keepalive: Keepalive, *, with_tls: bool = False) -> None:
        super().__init__(client=True, limits=_LIMITS, keepalive=keepalive)
        self.ready: asyncio.Future[None] = self.loop.create_future()
        self._with_tls = with_tls
        self._leaving = False
        # When `doubted` sent the ping that is not answered yet.
        self._asked_at: float | None = None
        # The last stream of which something was written to the socket.
        self._written_to = 0
        # Calls beyond the server's limit of streams.
        self._queued: deque[Callable[[], None]] = deque()

    @property
    def takes_calls(self) -> bool:
        """Whether a new call can begin here."""
        return self.transport is not None and not self.sender.going_away and not self._leaving

    def settled(self, why: str) -> None:
        """The TLS handshake has ended. why: it has failed."""
        if why:
            self.lost(why)

    async def doubted(self) -> None:
        """Returns once a ping is unanswered and nothing else has come for a while, or the connection ends.

        It pings even while it hears the server: a way may carry in one direction only.
        """
        while self.transport is not None:
            now = self.loop.time()
            keepalive = self.keepalive
            if self._asked_at is None:
                self._asked_at = now
                self.http2.control.ping(_SIGN)
                self.flush()
                await asyncio.sleep(keepalive.sign_ms / 1000)
                continue
            left = max(self._asked_at, self._heard_at) + keepalive.doubt_ms / 1000 - now
            if left <= 0 and not is_uploading(self.transport) and not has_unread(self.transport):
                return
            await asyncio.sleep(max(left, keepalive.doubt_ms / 4000))

    def leave(self) -> None:
        """Disconnects once no call is open."""
        self._leaving = True
        if not self.http2.streams and not self._queued:
            self.end("the channel was closed")

    @property
    def _has_room(self) -> bool:
        return len(self.http2.streams) < self.http2.control.peer_streams_max

    def _begin_queued(self) -> None:
        # A call that fails as it begins comes back here, and must find the queue empty.
        queued, self._queued = self._queued, deque()
        while queued and (self._has_room or not self.takes_calls):
            queued.popleft()()
        queued += self._queued
        self._queued = queued

    @property
    def reads_in_turns(self) -> bool:
        """Only a connection with many calls does: each message wakes another task there."""
        return len(self.http2.streams) > BATCH_SIZE

    def receive(self, data: bytes) -> None:
        Link.receive(self, data)
        if self._queued:
            # The server may have raised its limit.
            self._begin_queued()

    def when_free(self, begin: Callable[[], None]) -> None:
        """Calls back, maybe at once, when the server takes another stream."""
        if self._has_room:
            begin()
        else:
            self._queued.append(begin)

    def stream_ended(self) -> None:
        """A call has ended."""
        if self._queued:
            self._begin_queued()
        if (self._leaving or self.sender.going_away) and not self.http2.streams:
            self.end(causes.CLOSED)

    def connection_lost(self, error: Exception | None) -> None:
        if not self.ready.done() and not isinstance(error, Refusal):
            # Not every server says that it misses TLS, or a certificate.
            hint = "perhaps it requires a client certificate"
            error = Refusal(f"{causes.CLOSED}: {hint}" if self._with_tls else causes.HUNG_UP)
        super().connection_lost(error)

    def send_first(self) -> None:
        """Writes the output of a call on an idle connection, once the event loop has looked at the socket.

        So no call is lost on a connection that the server has closed while this process was busy or stopped.
        """
        self.loop.call_soon(self.flush_soon)

    def flush(self) -> None:
        if self.transport is not None:
            self._written_to = self.sender.own_last
        super().flush()

    def lost(self, why: str) -> None:
        """Ends all calls of the connection."""
        if not self.ready.done():
            self.ready.set_exception(Refusal(why))

        def end(stream: Stream) -> None:
            if stream.owner is not None:
                stream.owner.end(Code.UNAVAILABLE, why, sent=stream.id <= self._written_to)

        call_in_batches(self.http2.streams.values(), end)
        self._begin_queued()

    def handle(self, event: Event) -> None:
        kind, stream, value, ended = event
        if kind == http2.READY:
            if not self.ready.done():
                self.ready.set_result(None)
            return
        if kind == http2.PONG and value == _SIGN:
            self._asked_at = None
            return
        if kind == http2.GOING_AWAY:
            self._go_away(value[0])
            return
        call = None if stream is None else stream.owner
        if call is None:
            return
        try:
            if kind == http2.DATA:
                call.receive(value, ended)
            elif kind == http2.HEADERS:
                call.receive_fields(value, ended)
            elif kind == http2.RESET:
                call.was_reset(value)
            elif kind == http2.ROOM:
                call.has_room()
        except StreamFailure as failure:
            call.end(Code.INTERNAL, failure.reason, reset=failure.code)

    def _go_away(self, last: int) -> None:
        """The server takes no more calls, and has not seen those after the last stream."""
        for stream in tuple(self.http2.streams.values()):
            if stream.id > last and stream.owner is not None:
                stream.owner.end(Code.UNAVAILABLE, "the server is stopping", sent=False)
        self.stream_ended()
