"""Serves HTTP/1.1 and WebSocket on a gRPC server's port, with aiohttp.

It adapts aiohttp's requests to `rpc.web.HttpRequest`, so that the same handler, such as Kubernetes' REST API,
serves both HTTP/1.1 and HTTP/2. The server imports this module only when the first HTTP/1 connection arrives.
"""

import asyncio
from typing import Any, Final, cast

from aiohttp.http import HttpProcessingError, StreamWriter, WSMsgType
from aiohttp.web import (
    BaseRequest,
    RequestHandler,
    RequestPayloadError,
    Response,
    Server,
    StreamResponse,
    WebSocketResponse,
)
from multidict import CIMultiDict

from orchestra.aio.http2.grpc.status import Code
from orchestra.aio.rpc.contract import RequestOrigin
from orchestra.aio.rpc.native.http2.base_connection import peer_of
from orchestra.aio.rpc.native.server_state import ServerState
from orchestra.aio.rpc.web import (
    CLOSE,
    LINGER_SECONDS,
    CannotUpgrade,
    Headers,
    HttpHandler,
    HttpRequest,
    WebSocket,
)
from orchestra.base.log import get_logger

log = get_logger("rpc")

# How long a connection stays open between two requests.
_IDLE_SECONDS: Final = 120
# The request line may be long, because its query can hold the command of `kubectl exec`, or a label selector.
_LINE_BYTES_MAX: Final = 256 << 10
# The longest header field, which has room for an ID token with 1,000 UUIDs as groups. aiohttp limits only the
# number of fields, so this also bounds what a caller without credentials can make it buffer.
_FIELD_BYTES_MAX: Final = 64 << 10
# The size of a read from a connection that has switched to another protocol.
_CHUNK_BYTES: Final = 1 << 18
# How long closing a WebSocket waits for the client's Close frame.
_CLOSE_SECONDS: Final = 2.0
_WEBSOCKET_MESSAGE_BYTES_MAX: Final = 4 << 20
# The largest message on a WebSocket that transfers files, as in Kubernetes. Kubernetes' Python client sends a
# whole file as one message.
_BULK_MESSAGE_BYTES_MAX: Final = 32 << 20
# Replaces all control characters but the tab.
_CONTROL_CHARACTERS_TO_SPACES: Final = dict.fromkeys((*range(9), *range(10, 32), 127), " ")


class _Connection(RequestHandler):
    """aiohttp's protocol object for one connection, extended to support upgrades other than WebSocket."""

    # Shared by all requests of the connection.
    origin: RequestOrigin
    # Receives the connection's raw bytes once a request has switched to another protocol, such as SPDY.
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
    """Creates the protocol objects for HTTP/1 connections, and runs the handler for their requests."""

    def __init__(self, server: ServerState, handler: HttpHandler) -> None:
        self._server = server
        self._handler = handler
        # With `handler_cancellation`, aiohttp cancels a request's task when its client disconnects.
        self._web = Server(self._handle, handler_cancellation=True)

    def protocol(self, origin: RequestOrigin) -> asyncio.Protocol:
        connection = _Connection(
            self._web,
            loop=asyncio.get_running_loop(),
            access_log=None,  # type: ignore[arg-type]
            keepalive_timeout=_IDLE_SECONDS,
            auto_decompress=False,
            max_line_size=_LINE_BYTES_MAX,
            max_field_size=_FIELD_BYTES_MAX,
        )
        connection.origin = origin
        return connection

    async def _handle(self, inner: BaseRequest) -> StreamResponse:
        request = _Request(inner)
        # At shutdown, the server waits for the requests in `calls`.
        self._server.calls.add(request)
        try:
            reply = await self._handler(request)
        except Exception as error:  # noqa: BLE001 - the outermost frame of a request
            log.error("internal error in a request", error, request=request.target[:200])
            request.abort()
            reply = None
        finally:
            self._server.ended(request)
            # Break a reference cycle: request -> task -> the response that the task returns -> request.
            request.task = None
        if reply is None:
            # The handler has streamed its response itself, or the request was aborted.
            return request.finished()
        response = Response(status=reply.status, headers=_headers(reply.headers), body=reply.body or None)
        if CLOSE in reply.headers:
            response.force_close()
        return response


class _Request(HttpRequest):
    __slots__ = ("_connection", "_expects_continue", "_inner", "_response", "task")

    def __init__(self, inner: BaseRequest) -> None:
        self._inner = inner
        self._connection = cast("_Connection", inner.protocol)
        headers = [
            (name.lower().decode("latin-1"), value.decode(errors="replace"))
            for name, value in inner.raw_headers
        ]
        target = inner.raw_path.encode(errors="surrogateescape").decode("latin-1")
        super().__init__(inner.method, target, headers, self._connection.origin)
        self._expects_continue = self.header("expect").lower() == "100-continue"
        self._response: StreamResponse | None = None
        # The task that runs the handler. At shutdown, the server aborts the request and briefly awaits this.
        self.task: asyncio.Task[None] | None = asyncio.current_task()

    def finished(self) -> StreamResponse:
        """Returns the response object that aiohttp needs after a handler has streamed its response."""
        if self._connection.switched is not None and self._inner.transport is not None:
            self._inner.transport.close()
        # `_response` is None if the connection has switched protocols, or was aborted before the response
        # began. Either way it is closing, so aiohttp will not send this placeholder.
        return Response(status=500) if self._response is None else self._response

    def fail(self, code: Code, details: str) -> None:
        """Aborts the request because the server stops. The arguments matter only for gRPC calls."""
        self.abort()

    def peer(self) -> str:
        """Returns the client's address as HOST:PORT, or "unix:" for a Unix socket."""
        return peer_of(self._inner.transport)

    def peer_certificate(self) -> bytes | None:
        return cast("bytes | None", self._inner.get_extra_info("peer_certificate"))

    async def read(self) -> bytes:
        if self._connection.switched is not None:
            return await self._connection.switched.read(_CHUNK_BYTES)
        if self._expects_continue:
            self._expects_continue = False
            await self._send_informational("100 Continue", ())
        try:
            return await self._inner.content.readany()
        except (HttpProcessingError, RequestPayloadError) as error:
            raise ConnectionResetError("the request's body is malformed") from error

    async def begin(self, status: int, headers: Headers) -> None:
        """Starts a streamed response by sending its status and headers."""
        self.has_begun = True
        self._response = StreamResponse(status=status, headers=_headers(headers))
        await self._response.prepare(self._inner)

    async def write(self, data: bytes, seconds: float | None = None) -> None:
        """Sends a chunk, and aborts the connection if the client has not read it within `seconds`."""
        try:
            async with asyncio.timeout(seconds):
                if self._response is None:
                    # After `switch`, the bytes go to the connection without HTTP's framing.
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
        # `is_bulk` is for transfers of files. The server may still be sending when the client's Close frame
        # arrives, so aiohttp must not answer that frame by itself (`autoclose`). When the handler closes the
        # socket, a slow client gets LINGER_SECONDS to read the rest.
        socket = WebSocketResponse(
            protocols=[protocol] if protocol else [],
            compress=False,
            timeout=LINGER_SECONDS if is_bulk else _CLOSE_SECONDS,
            autoclose=not is_bulk,
            max_msg_size=_BULK_MESSAGE_BYTES_MAX if is_bulk else _WEBSOCKET_MESSAGE_BYTES_MAX,
        )
        if not protocol and "Sec-WebSocket-Protocol" in self._inner.headers:
            # aiohttp would log the subprotocols that the client offers, which may include a bearer token.
            headers = self._inner.headers.copy()
            del headers["Sec-WebSocket-Protocol"]
            self._inner = self._inner.clone(headers=headers)
        if not socket.can_prepare(self._inner).ok:
            raise CannotUpgrade("the request is not a valid WebSocket handshake")
        self.has_begun = True
        self._response = socket
        await socket.prepare(self._inner)
        return _WebSocket(socket)

    async def switch(self, headers: Headers) -> None:
        """Switches to the protocol of the Upgrade header. `read` and `write` then carry raw bytes."""
        if not self.header("upgrade"):
            raise CannotUpgrade("the request has no header Upgrade")
        transport = self._transport()
        self.has_begun = True
        self._connection.switched = asyncio.StreamReader(_CHUNK_BYTES)
        self._connection.switched.set_transport(transport)
        await self._send_informational("101 Switching Protocols", headers)

    async def _send_informational(self, status: str, headers: Headers) -> None:
        writer = StreamWriter(self._connection, asyncio.get_running_loop())
        await writer.write_headers(f"HTTP/1.1 {status}", _headers(headers))
        writer.send_headers()

    def _transport(self) -> asyncio.Transport:
        transport = self._inner.transport
        if transport is None or transport.is_closing():
            raise ConnectionResetError("the client has disconnected")
        return transport


class _WebSocket:
    def __init__(self, socket: WebSocketResponse) -> None:
        self._socket = socket

    async def receive(self) -> bytes | str | None:
        message = await self._socket.receive()
        if message.type in (WSMsgType.BINARY, WSMsgType.TEXT):
            return cast("bytes | str", message.data)
        return None

    async def send(self, message: bytes | str) -> None:
        if isinstance(message, str):
            await self._socket.send_str(message)
        else:
            await self._socket.send_bytes(message)

    async def keep_alive(self) -> None:
        """Sends an unsolicited Pong, which fails if the client has disconnected."""
        await self._socket.pong()

    async def close(self) -> None:
        await self._socket.close()


def _headers(headers: Headers) -> CIMultiDict[str]:
    """Converts headers for aiohttp, and capitalizes their names, as in `Content-Type`.

    Users' scripts may search a response for that spelling.
    """
    return CIMultiDict(
        (name.title(), value.translate(_CONTROL_CHARACTERS_TO_SPACES)) for name, value in headers
    )
