"""Serves HTTP/1.1 and WebSocket with aiohttp, for the handler that also gets the requests of HTTP/2."""

import asyncio
from typing import Any, Final, cast

from aiohttp import web
from aiohttp.http import HttpProcessingError, WSMsgType
from multidict import CIMultiDict

from orchestra.aio.http2.grpc.status import Code
from orchestra.aio.rpc.contract import Origin
from orchestra.aio.rpc.http2.link import peer_of
from orchestra.aio.rpc.http2.server_state import ServerState
from orchestra.aio.rpc.web import CLOSE, LINGER_SECONDS, CannotUpgrade, Headers, Request, Web, WebSocket
from orchestra.base.log import get_logger

log = get_logger("rpc")

_IDLE_SECONDS: Final = 120
# A command of `exec` and a selector stand in the request's line.
_LINE_BYTES_MAX: Final = 256 << 10
_FIELD_BYTES_MAX: Final = 32 << 10
_PIECE_BYTES: Final = 1 << 18
_CLOSE_SECONDS: Final = 2.0
_MESSAGE_BYTES_MAX: Final = 4 << 20
# Kubernetes' limit. Its Python client sends a whole file as one message.
_BULK_BYTES_MAX: Final = 32 << 20
_NO_LINE_ENDS: Final = dict.fromkeys((*range(9), *range(10, 32), 127), " ")


class _Connection(web.RequestHandler):
    origin: Origin
    # Gets the connection's bytes once a request has switched to another protocol.
    switched: asyncio.StreamReader | None = None

    def data_received(self, data: bytes) -> None:
        if self.switched is None:
            super().data_received(data)
        else:
            self.switched.feed_data(data)

    def log_exception(self, *args: Any, **options: Any) -> None:
        """Logs at debug level only, because anyone can send any number of malformed requests."""
        log.debug("a request failed", why=repr(options.get("exc_info")))


class Http1Server:
    """Makes the protocols of a server's HTTP/1 connections, and runs the handler for their requests."""

    def __init__(self, server: ServerState, handler: Web) -> None:
        self._server = server
        self._handler = handler
        self._web = web.Server(self._handle, handler_cancellation=True)

    def protocol(self, origin: Origin) -> asyncio.Protocol:
        """Returns the protocol that serves a new connection."""
        made = _Connection(
            self._web,
            loop=asyncio.get_running_loop(),
            access_log=None,  # type: ignore[arg-type]
            keepalive_timeout=_IDLE_SECONDS,
            auto_decompress=False,
            max_line_size=_LINE_BYTES_MAX,
            max_field_size=_FIELD_BYTES_MAX,
        )
        made.origin = origin
        return made

    async def _handle(self, inner: web.BaseRequest) -> web.StreamResponse:
        request = _Request(inner)
        self._server.calls.add(request)
        try:
            reply = await self._handler(request)
        except Exception as error:  # noqa: BLE001 - the outermost frame of a request
            log.error("internal error in a request", error, request=request.target[:200])
            request.abort()
            reply = None
        finally:
            self._server.ended(request)
            # The task's result refers to the request, which would make a cycle.
            request.task = None
        if reply is None:
            return request.finished()
        response = web.Response(status=reply.status, headers=_headers(reply.headers), body=reply.body or None)
        if CLOSE in reply.headers:
            response.force_close()
        return response


class _Request(Request):
    __slots__ = ("_connection", "_expects", "_inner", "_response", "task")

    def __init__(self, inner: web.BaseRequest) -> None:
        self._inner = inner
        self._connection = cast("_Connection", inner.protocol)
        headers = [
            (name.lower().decode("latin-1"), value.decode(errors="replace"))
            for name, value in inner.raw_headers
        ]
        target = inner.raw_path.encode(errors="surrogateescape").decode("latin-1")
        super().__init__(inner.method, target, headers, self._connection.origin)
        self._expects = self.header("expect").lower() == "100-continue"
        self._response: web.StreamResponse | None = None
        self.task: asyncio.Task[None] | None = asyncio.current_task()

    def finished(self) -> web.StreamResponse:
        """Returns what aiohttp completes after a handler that has answered piece by piece."""
        if self._connection.switched is not None and self._inner.transport is not None:
            self._inner.transport.close()
        # aiohttp writes nothing to a connection that is closing.
        return web.Response(status=500) if self._response is None else self._response

    def fail(self, code: Code, details: str) -> None:
        """Ends the request because the server stops."""
        self.abort()

    def peer(self) -> str:
        return peer_of(self._inner.transport)

    def peer_certificate(self) -> bytes | None:
        return cast("bytes | None", self._inner.get_extra_info("peer_certificate"))

    async def read(self) -> bytes:
        if self._connection.switched is not None:
            return await self._connection.switched.read(_PIECE_BYTES)
        if self._expects:
            self._expects = False
            self._transport().write(b"HTTP/1.1 100 Continue\r\n\r\n")
        try:
            return await self._inner.content.readany()
        except (HttpProcessingError, web.RequestPayloadError) as error:
            raise ConnectionResetError("the request's body is malformed") from error

    async def begin(self, status: int, headers: Headers) -> None:
        self.has_begun = True
        self._response = web.StreamResponse(status=status, headers=_headers(headers))
        await self._response.prepare(self._inner)

    async def write(self, data: bytes, seconds: float | None = None) -> None:
        try:
            async with asyncio.timeout(seconds):
                if self._response is None:
                    self._transport().write(data)
                    await self._inner.writer.drain()
                elif data and self.method != "HEAD":
                    await self._response.write(data)
        except TimeoutError:
            self.abort()
            raise ConnectionResetError("the client does not read") from None

    def abort(self) -> None:
        if self._inner.transport is not None:
            self._inner.transport.abort()

    async def websocket(self, protocol: str = "", *, is_bulk: bool = False) -> WebSocket:
        socket = web.WebSocketResponse(
            protocols=[protocol] if protocol else [],
            compress=False,
            timeout=LINGER_SECONDS if is_bulk else _CLOSE_SECONDS,
            autoclose=not is_bulk,
            max_msg_size=_BULK_BYTES_MAX if is_bulk else _MESSAGE_BYTES_MAX,
        )
        if not protocol and "Sec-WebSocket-Protocol" in self._inner.headers:
            # aiohttp would log the offers, and one of them may be a token.
            headers = self._inner.headers.copy()
            del headers["Sec-WebSocket-Protocol"]
            self._inner = self._inner.clone(headers=headers)
        if not socket.can_prepare(self._inner).ok:
            raise CannotUpgrade("the request is no valid handshake of a WebSocket")
        self.has_begun = True
        self._response = socket
        await socket.prepare(self._inner)
        return _WebSocket(socket)

    async def switch(self, headers: Headers) -> None:
        if not self.header("upgrade"):
            raise CannotUpgrade("the request has no header Upgrade")
        transport = self._transport()
        self.has_begun = True
        self._connection.switched = asyncio.StreamReader(_PIECE_BYTES)
        self._connection.switched.set_transport(transport)
        lines = "".join(f"{name}: {value}\r\n" for name, value in _headers(headers).items())
        transport.write(f"HTTP/1.1 101 Switching Protocols\r\n{lines}\r\n".encode())

    def _transport(self) -> asyncio.Transport:
        transport = self._inner.transport
        if transport is None or transport.is_closing():
            raise ConnectionResetError("the client has disconnected")
        return transport


class _WebSocket:
    def __init__(self, socket: web.WebSocketResponse) -> None:
        self._socket = socket

    async def receive(self) -> bytes | str | None:
        message = await self._socket.receive()
        return (
            cast("bytes | str", message.data) if message.type in (WSMsgType.BINARY, WSMsgType.TEXT) else None
        )

    async def send(self, message: bytes | str) -> None:
        await (
            self._socket.send_str(message) if isinstance(message, str) else self._socket.send_bytes(message)
        )

    async def keep_alive(self) -> None:
        await self._socket.pong()

    async def close(self) -> None:
        await self._socket.close()


def _headers(headers: Headers) -> CIMultiDict[str]:
    """Spells names as HTTP/1 usually does, because scripts search for them so."""
    return CIMultiDict((name.title(), value.translate(_NO_LINE_ENDS)) for name, value in headers)
