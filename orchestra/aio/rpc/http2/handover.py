"""Hands a connection that speaks HTTP/1 to aiohttp, while the RPC server still tracks it."""

import asyncio
from typing import Any

from orchestra.aio.loading import import_in_thread
from orchestra.aio.rpc.http2.link import LINGER_SECONDS, origin_of
from orchestra.aio.rpc.http2.server_connection import ServerConnection
from orchestra.aio.rpc.http2.server_state import ServerState
from orchestra.aio.rpc.limits import UNARY_SECONDS_MAX
from orchestra.base.log import get_logger
from orchestra.base.startup.lazy_modules import defer_aiohttp_client

log = get_logger("rpc")


class Handover(asyncio.Protocol):
    """Stands between a connection and the protocol that serves it, which is made when data first arrives.

    Bound: it buffers one read until that protocol exists. A caller that has not been identified within
    UNARY_SECONDS_MAX is disconnected.
    """

    def __init__(self, server: ServerState) -> None:
        self._server = server
        self._inner: asyncio.Protocol | None = None
        self._making: asyncio.Task[None] | None = None
        self._early = b""

    def connection_made(self, transport: Any) -> None:
        self._transport = transport
        loop = asyncio.get_running_loop()
        self.origin = origin_of(transport)
        self._server.connections[self] = None
        self._timer = loop.call_later(UNARY_SECONDS_MAX, self._drop_stranger)

    async def _hand_over(self) -> None:
        try:
            defer_aiohttp_client()
            module = await import_in_thread(f"{__package__}.http1")
        except (ImportError, OSError) as error:
            log.error("cannot serve HTTP/1", error)
            self._transport.abort()
            return
        if self._transport.is_closing():
            return
        server = self._server
        server.http1 = server.http1 or module.Http1Server(server, server.web)
        self._inner = inner = server.http1.protocol(self.origin)
        inner.connection_made(self._transport)
        self._transport.resume_reading()
        early, self._early = self._early, b""
        inner.data_received(early)

    def _drop_stranger(self) -> None:
        if self.origin.state is None:
            self._transport.abort()

    def data_received(self, data: bytes) -> None:
        if self._inner is not None:
            self._inner.data_received(data)
        elif self._making is not None:
            self._early += data
        elif data.startswith(b"PRI "):
            # This is HTTP/2 over TLS without ALPN, by which a client that cannot offer h2 alone reaches gRPC.
            self._leave()
            self._inner = ServerConnection(self._server)
            self._inner.connection_made(self._transport)
            self._inner.data_received(data)
        else:
            self._early = data
            self._transport.pause_reading()
            self._making = asyncio.create_task(self._hand_over())

    def _leave(self) -> None:
        self._timer.cancel()
        self._server.connections.pop(self, None)

    def pause_writing(self) -> None:
        if self._inner is not None:
            self._inner.pause_writing()

    def resume_writing(self) -> None:
        if self._inner is not None:
            self._inner.resume_writing()

    def connection_lost(self, error: Exception | None) -> None:
        self._leave()
        if self._making is not None:
            self._making.cancel()
        if self._inner is not None:
            self._inner.connection_lost(error)

    def go_away(self) -> None:
        """Reports the connection as drained at once, because HTTP/1 cannot announce that the server stops."""
        self._server.drained(self)

    def abort(self, why: str) -> None:
        """Disconnects at once."""
        self._leave()
        self._transport.abort()

    def end(self, why: str) -> None:
        """Disconnects once the last response is sent."""
        self._leave()
        self._transport.close()
        asyncio.get_running_loop().call_later(LINGER_SECONDS, self._transport.abort)
