"""The server's end of a connection: it starts a call for each stream, and passes events on to it."""

import asyncio

from orchestra.aio.batches import call_in_batches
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


def _drop(stream: Stream) -> None:
    if stream.owner is not None:
        stream.owner.dropped()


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
        self._pong: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.server.connections[self] = None
        super().connection_made(transport)
        if self.server.stopping:
            self.go_away()

    def go_away(self) -> None:
        """Sends GOAWAY, and refuses new calls once the client has read it. Open calls continue."""
        self.http2.control.drain()
        self.flush_soon()

    def lost(self, why: str) -> None:
        """Cancels all calls of the connection."""
        self.server.connections.pop(self, None)
        self.server.drained(self)
        call_in_batches(self.http2.streams.values(), _drop)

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
            if call.method.keepalive is not None and call.method.keepalive != self._keepalive:
                self._change_keepalive(call.method.keepalive)
            call.begin()
            if ended:
                call.receive(b"", True)
