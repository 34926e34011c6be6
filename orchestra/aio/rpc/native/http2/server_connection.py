"""One HTTP/2 connection of Orchestra's own gRPC server.

For each new stream it creates an object that becomes the stream's `owner` and receives its events: a
`ServerCall` for a gRPC call, and for any other request an `Http2Request`, or a `RejectedRequest` if the port
serves only gRPC. The base class does the I/O and the keep-alive.
"""

import asyncio
from typing import Final

from orchestra.aio.batches import call_in_batches
from orchestra.aio.http2 import frames
from orchestra.aio.http2.errors import StreamFailure
from orchestra.aio.http2.grpc import headers as grpc_headers
from orchestra.aio.http2.grpc.headers import RequestHeaders
from orchestra.aio.http2.grpc.status import Code
from orchestra.aio.http2.stream import (
    DATA,
    DRAINED,
    HEADERS,
    PING_DELAYED,
    RESET,
    WRITABLE,
    Event,
    Http2Stream,
)
from orchestra.aio.rpc.limits import UNARY_SECONDS_MAX, WEB_KEEPALIVE
from orchestra.aio.rpc.native.http2.base_connection import BaseConnection
from orchestra.aio.rpc.native.http2.discarded_bodies import RejectedRequest
from orchestra.aio.rpc.native.http2.request import Http2Request
from orchestra.aio.rpc.native.http2.server_call import ServerCall
from orchestra.aio.rpc.native.server_state import ServerState
from orchestra.base.versions import OWN_RELEASE

_RELEASE: Final = OWN_RELEASE[0] << 16 | OWN_RELEASE[1]


def _cancel_owner(stream: Http2Stream) -> None:
    if stream.owner is not None:
        stream.owner.on_cancelled()


class ServerConnection(BaseConnection):
    def __init__(self, server: ServerState) -> None:
        super().__init__(
            client=False,
            limits=server.limits,
            keepalive=server.keepalive,
            memory=server.memory,
            server_settings={frames.RELEASE: _RELEASE, **server.offered_settings},
        )
        self.server = server
        # The loop time at which `_expire_incomplete` is next due, and the highest ID of an open stream when
        # it last ran.
        self._next_expiry_at = 0.0
        self._highest_id_at_last_expiry = 0
        # The ID of the newest stream whose request headers have arrived. Headers on older streams are
        # trailers.
        self._newest_request_id = 0
        # The timer for the acknowledgment of a ping, which is delayed if the client pings too often.
        self._ping_ack_timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.server.connections[self] = None
        super().connection_made(transport)
        if self.server.stopping:
            self.go_away()

    def go_away(self) -> None:
        """Begins a graceful shutdown: refuses new calls once the client has read the GOAWAY frame.

        Open calls continue.
        """
        self.http2.control.drain()
        self.flush_soon()

    def on_disconnected(self, why: str) -> None:
        """Cancels all calls of the connection."""
        self.server.connections.pop(self, None)
        # Report that this client will start no more calls, which a stopping server waits for.
        self.server.drained(self)
        # In batches, so that many streams do not block the event loop.
        call_in_batches(self.http2.streams.values(), _cancel_owner)

    def _check_alive(self) -> None:
        """Extends the periodic keep-alive check: it also expires incomplete requests."""
        now = self.loop.time()
        if now >= self._next_expiry_at:
            # With this interval, a request gets at least the server's time limit for a unary call.
            self._next_expiry_at = now + UNARY_SECONDS_MAX
            self._expire_incomplete()
        super()._check_alive()

    def _expire_incomplete(self) -> None:
        """Expires the incomplete requests that were already open when this method last ran.

        A request is incomplete until the client has finished sending it. Without expiry, a stalled client
        could use up the server's limit on concurrent calls. Expiring fails a gRPC call, and resets the stream
        of a rejected request. It does not affect an `Http2Request`, whose handler has its own deadlines.
        """
        streams = self.http2.streams
        for stream in tuple(streams.values()):
            if stream.id <= self._highest_id_at_last_expiry and stream.owner is not None:
                stream.owner.expire_if_incomplete()
        self._highest_id_at_last_expiry = max(streams, default=0)
        self.flush_soon()

    def handle(self, event: Event) -> None:
        """Handles an event of the state machine. `ended` means that the client has finished the stream."""
        kind, stream, value, ended = event
        owner = None if stream is None else stream.owner
        try:
            if kind == DATA:
                if owner is not None:
                    owner.receive(value, ended)
            elif kind == HEADERS:
                if stream.id > self._newest_request_id:
                    self._newest_request_id = stream.id
                    self._begin(stream, grpc_headers.parse_request_headers(value), ended)
                elif owner is not None:
                    # Trailers, which end a request.
                    owner.receive(b"", ended=True)
            elif kind == RESET:
                if owner is not None:
                    owner.on_cancelled()
            elif kind == PING_DELAYED:
                # The acknowledgment of a ping is due in `value` seconds.
                if self._ping_ack_timer is None:
                    self._ping_ack_timer = self.loop.call_later(value, self._answer_ping)
            elif kind == DRAINED:
                # The client has read the GOAWAY, and will open no more streams.
                self.server.drained(self)
            elif kind == WRITABLE and owner is not None:
                owner.on_writable()
        except StreamFailure as failure:
            self.sender.reset(stream, failure.code)
            if owner is not None:
                owner.on_cancelled()

    def _answer_ping(self) -> None:
        self._ping_ack_timer = None
        self.http2.control.answer_ping(self.loop.time())
        self.flush()

    def _begin(self, stream: Http2Stream, headers: RequestHeaders, ended: bool) -> None:
        """Creates the owner of a new stream."""
        server = self.server
        if headers.rejection is not None and server.web is not None:
            # Clients such as curl can be slow to answer a ping, so WEB_KEEPALIVE has a longer ping interval
            # and timeout than the gRPC settings.
            self._keepalive = WEB_KEEPALIVE
            stream.owner = request = Http2Request(server, self, stream, headers)
            request.start(server.web, ended)
            return
        if headers.rejection is not None:
            stream.owner = RejectedRequest(self.sender, stream, headers.rejection)
            stream.owner.receive(b"", ended)
            return
        call = ServerCall(server, self, stream, headers, server.methods.get(headers.path))
        stream.owner = call
        server.calls.add(call)
        if call.method is None:
            call.fail(Code.UNIMPLEMENTED, "Method not found!")
        elif not server.can_accept_call(self.http2):
            call.fail(Code.RESOURCE_EXHAUSTED, "the server has too many calls")
        elif not headers.has_supported_encoding:
            call.fail(Code.UNIMPLEMENTED, "unsupported message encoding: use gzip or deflate")
        else:
            # A method can have its own keep-alive settings, which then apply to the whole connection.
            if call.method.keepalive is not None and call.method.keepalive != self._keepalive:
                self._change_keepalive(call.method.keepalive)
            call.begin()
            if ended:
                call.receive(b"", ended=True)
