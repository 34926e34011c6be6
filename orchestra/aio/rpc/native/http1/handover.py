"""Hands an HTTP/1 connection on a gRPC server's port over to aiohttp.

This applies to a connection that starts with an HTTP/1 request, or whose TLS handshake has not selected
HTTP/2. Importing aiohttp is slow, so it is imported only when HTTP/1 data arrives. The server keeps tracking
the connection through `Http1Handover`, for its connection limit and for its shutdown.
"""

import asyncio
from typing import cast

from orchestra.aio.loading import import_in_thread
from orchestra.aio.rpc.limits import UNARY_SECONDS_MAX
from orchestra.aio.rpc.native.http2.base_connection import LINGER_SECONDS, Accepted
from orchestra.aio.rpc.native.http2.server_connection import ServerConnection
from orchestra.aio.rpc.native.server_state import ServerState
from orchestra.aio.rpc.web import HttpHandler
from orchestra.base.log import get_logger

log = get_logger("rpc")


class Http1Handover(Accepted):
    """Forwards a transport's callbacks to the protocol object that it creates when the first data arrives.

    It buffers that data, and pauses reading, until the protocol object exists. The connection is closed if
    none of its requests has been authenticated within UNARY_SECONDS_MAX.
    """

    def __init__(self, server: ServerState, web: HttpHandler) -> None:
        self._server = server
        self._web = web
        # The protocol object that serves the connection, and the task that creates it.
        self._inner: asyncio.Protocol | None = None
        self._handover_task: asyncio.Task[None] | None = None
        # The data that has arrived before `_inner` exists.
        self._early_data = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        loop = asyncio.get_running_loop()
        self.origin = self.origin_of(transport)
        # The dictionary serves as an ordered set.
        self._server.connections[self] = None
        self._timer = loop.call_later(UNARY_SECONDS_MAX, self._close_if_unauthenticated)

    async def _hand_over(self) -> None:
        try:
            await import_in_thread("orchestra.aio.rpc.native.http1.server")
        except (ImportError, OSError) as error:
            log.error("cannot serve HTTP/1", error)
            self._transport.abort()
            return
        from orchestra.aio.rpc.native.http1.server import Http1Server

        if self._transport.is_closing():
            return
        server = self._server
        # All HTTP/1 connections share one Http1Server.
        server.make_http1 = server.make_http1 or Http1Server(server, self._web).protocol
        self._inner = inner = server.make_http1(self.origin)
        inner.connection_made(self._transport)
        self._transport.resume_reading()
        early, self._early_data = self._early_data, b""
        inner.data_received(early)

    def _close_if_unauthenticated(self) -> None:
        # `origin.state` is None until a request has been authenticated.
        if self.origin.state is None:
            self._transport.abort()

    def data_received(self, data: bytes) -> None:
        if self._inner is not None:
            self._inner.data_received(data)
        elif self._handover_task is not None:
            self._early_data += data
        elif data.startswith(b"PRI "):
            # This is HTTP/2's preface, so the connection is served as HTTP/2 after all. This lets a client
            # use gRPC even if it has offered no protocol by ALPN in the TLS handshake.
            self._unregister()
            self._inner = ServerConnection(self._server)
            self._inner.connection_made(self._transport)
            self._inner.data_received(data)
        else:
            self._early_data = data
            self._transport.pause_reading()
            self._handover_task = asyncio.create_task(self._hand_over())

    def _unregister(self) -> None:
        self._timer.cancel()
        self._server.connections.pop(self, None)

    def pause_writing(self) -> None:
        if self._inner is not None:
            self._inner.pause_writing()

    def resume_writing(self) -> None:
        if self._inner is not None:
            self._inner.resume_writing()

    def connection_lost(self, error: Exception | None) -> None:
        self._unregister()
        if self._handover_task is not None:
            self._handover_task.cancel()
        if self._inner is not None:
            self._inner.connection_lost(error)

    def go_away(self) -> None:
        """Called when the server shuts down, which waits until each HTTP/2 client has received a GOAWAY.

        HTTP/1 has no such frame, so this tells the server at once not to wait for this connection.
        """
        self._server.drained(self)

    def abort(self, why: str) -> None:
        """Disconnects at once. Only HTTP/2 connections use the reason `why`, here and in `end`."""
        self._unregister()
        self._transport.abort()

    def end(self, why: str) -> None:
        """Disconnects once the last response is sent, or after LINGER_SECONDS if the client is too slow."""
        self._unregister()
        self._transport.close()
        asyncio.get_running_loop().call_later(LINGER_SECONDS, self._transport.abort)
