"""The server's end of a connection: it starts a call for each stream, and passes events on to it."""

import asyncio
from collections import deque
from time import perf_counter
from typing import Final

from orchestra.aio.http2 import connection as http2
from orchestra.aio.http2.connection import Event, Stream
from orchestra.aio.http2.errors import StreamFailure
from orchestra.aio.http2.grpc import heads
from orchestra.aio.http2.grpc.heads import RequestHead
from orchestra.aio.http2.grpc.status import Code
from orchestra.aio.rpc.http2.link import Link
from orchestra.aio.rpc.http2.plain import PlainRequest
from orchestra.aio.rpc.http2.server_call import ServerCall
from orchestra.aio.rpc.http2.server_state import ServerState
from orchestra.aio.rpc.http2.web_call import WebCall
from orchestra.aio.rpc.limits import UNARY_SECONDS_MAX, WEB_KEEPALIVE

# One read can bring 20,000 requests. A connection works through it in slices, and lets the rest of the
# process run after each turn.
_SLICE_BYTES: Final = 4096
TURN_SECONDS: Final = 0.002


class ServerConnection(Link):
    """One caller's connection."""

    def __init__(self, server: ServerState) -> None:
        super().__init__(client=False, limits=server.limits, keepalive=server.keepalive, memory=server.memory)
        self.server = server
        # When to look for requests that do not end, and the last stream that was there the last time.
        self._look_at = 0.0
        self._seen = 0
        # The last stream whose request has begun.
        self._begun = 0
        # Data that waits for the connection's next turn, and where to go on in it. Bound: one read.
        self._backlog: deque[tuple[bytes, int]] = deque()
        self._pong: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.server.connections[self] = None
        super().connection_made(transport)
        if self.server.stopping:
            self.go_away()

    def data_received(self, data: bytes) -> None:
        if len(data) <= _SLICE_BYTES and not self._backlog:
            Link.data_received(self, data)
            return
        self._backlog.append((data, 0))
        if len(self._backlog) == 1:
            self._take_turn(is_paused=False)

    def _take_turn(self, is_paused: bool) -> None:
        """Works on the backlog. The socket is not read while some of it is left."""
        until = perf_counter() + TURN_SECONDS
        while self.transport is not None:
            data, at = self._backlog.popleft()
            stop = at + self.http2.missing_bytes + _SLICE_BYTES
            if stop < len(data):
                self._backlog.appendleft((data, stop))
            Link.data_received(self, data[at:stop])
            if not self._backlog or perf_counter() >= until:
                break
        if self.transport is None:
            self._backlog.clear()
        elif self._backlog:
            self.transport.pause_reading()
            self.loop.call_soon(self._take_turn, True)
        elif is_paused:
            self.transport.resume_reading()

    def go_away(self) -> None:
        """Sends GOAWAY, and refuses new calls once the client has read it. Open calls continue."""
        self.http2.control.drain()
        self.flush_soon()

    def lost(self, why: str) -> None:
        """Cancels all calls of the connection."""
        self.server.connections.pop(self, None)
        self.server.drained(self)
        for stream in tuple(self.http2.streams.values()):
            if stream.owner is not None:
                stream.owner.dropped()

    def _check_alive(self) -> None:
        now = self.loop.time()
        if now >= self._look_at:
            self._look_at = now + UNARY_SECONDS_MAX
            self._end_unfinished()
        super()._check_alive()

    def _end_unfinished(self) -> None:
        """Ends what was unfinished the last time, too: a request without end must not take a call's place."""
        streams = self.http2.streams
        for stream in tuple(streams.values()):
            if stream.id <= self._seen and stream.owner is not None:
                stream.owner.give_up()
        self._seen = max(streams, default=0)
        self.flush_soon()

    def handle(self, event: Event) -> None:
        kind, stream, value, ended = event
        call = None if stream is None else stream.owner
        try:
            if kind == http2.DATA:
                if call is not None:
                    call.receive(value, ended)
            elif kind == http2.HEADERS:
                if stream.id > self._begun:
                    self._begun = stream.id
                    self._begin(stream, heads.request_head(value), ended)
                elif call is not None:
                    # Trailers, which end a request.
                    call.receive(b"", True)
            elif kind == http2.RESET:
                if call is not None:
                    call.dropped()
            elif kind == http2.PING_HELD:
                self._pong = self._pong or self.loop.call_later(value, self._answer_ping)
            elif kind == http2.DRAINED:
                self.server.drained(self)
            elif kind == http2.ROOM and call is not None:
                call.has_room()
        except StreamFailure as failure:
            self.sender.reset(stream, failure.code)
            if call is not None:
                call.dropped()

    def _answer_ping(self) -> None:
        self._pong = None
        self.http2.control.answer_ping(self.loop.time())
        self.flush()

    def _begin(self, stream: Stream, head: RequestHead, ended: bool) -> None:
        server = self.server
        if head.refusal is not None and server.web is not None:
            self._keepalive = WEB_KEEPALIVE
            stream.owner = request = WebCall(server, self, stream, head)
            request.start(server.web, ended)
            return
        if head.refusal is not None:
            stream.owner = PlainRequest(self.sender, stream, head.refusal)
            stream.owner.receive(b"", ended)
            return
        call = ServerCall(server, self, stream, head, server.methods.get(head.path))
        stream.owner = call
        server.calls.add(call)
        if call.method is None:
            call.fail(Code.UNIMPLEMENTED, "Method not found!")
        elif not server.has_room(self.http2):
            call.fail(Code.RESOURCE_EXHAUSTED, "the server has too many calls")
        elif not head.is_readable:
            call.fail(Code.UNIMPLEMENTED, "messages in an unknown encoding: gzip and deflate are known")
        else:
            call.begin()
            if ended:
                call.receive(b"", True)
