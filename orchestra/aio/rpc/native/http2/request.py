"""A plain HTTP/2 request, such as one for Kubernetes' REST API, on the port of Orchestra's own gRPC server.

Each stream that is not a gRPC call gets an `Http2Request`, which runs the server's HTTP handler in a task.
"""

import asyncio
from functools import lru_cache
from typing import Final

from orchestra.aio.http2.errors import ErrorCode
from orchestra.aio.http2.grpc.headers import RequestHeaders
from orchestra.aio.http2.grpc.status import Code
from orchestra.aio.http2.hpack import encode
from orchestra.aio.http2.stream import Http2Stream
from orchestra.aio.rpc.native.http2.base_connection import LARGE_WRITE_BYTES, BaseConnection, peer_of
from orchestra.aio.rpc.native.http2.discarded_bodies import UnreadBody
from orchestra.aio.rpc.native.server_state import ServerState
from orchestra.aio.rpc.web import CLOSE, Headers, HttpHandler, HttpRequest, HttpResponse
from orchestra.base.log import get_logger

log = get_logger("rpc")

# HTTP/2 forbids these headers. Source: RFC 9113 §8.2.2.
_CONNECTION_SPECIFIC_HEADERS: Final = (
    "connection",
    "keep-alive",
    "proxy-connection",
    "transfer-encoding",
    "upgrade",
)
_FORBIDDEN_CHARACTERS_TO_SPACES: Final = dict.fromkeys(map(ord, "\0\r\n"), " ")
_WITHOUT_BODY: Final = (204, 304)
# A response's header block is cached if it has a single header, whose value is at most this long.
_CACHED_CHARS_MAX: Final = 256


class Http2Request(HttpRequest):
    """One request. It buffers at most one flow-control window of its body, and one chunk of the response."""

    __slots__ = (
        "_closed",
        "_connection",
        "_has_request_ended",
        "_readable",
        "_server",
        "_stream",
        "_unread_body",
        "_writable",
        "task",
    )

    def __init__(
        self,
        server: ServerState,
        connection: BaseConnection,
        stream: Http2Stream,
        request_headers: RequestHeaders,
    ) -> None:
        super().__init__(
            request_headers.method, request_headers.path, request_headers.headers, connection.origin
        )
        self._server = server
        self._connection = connection
        self._stream = stream
        # The part of the request body that the handler has not read yet.
        self._unread_body = bytearray()
        self._has_request_ended = False
        # Whether the response is complete or aborted, or the client has gone.
        self._closed = False
        # The futures on which `read` waits for data, and on which `write` waits for flow control.
        self._readable: asyncio.Future[None] | None = None
        self._writable: asyncio.Future[None] | None = None
        self.task: asyncio.Task[None] | None = None

    # The connection calls these.

    def start(self, handler: HttpHandler, ended: bool) -> None:
        """Starts the handler, or refuses the request if the server has too many.

        `ended` means that the request has no body.
        """
        self._has_request_ended = ended
        self._server.calls.add(self)
        if self._server.can_accept_call(self._connection.http2):
            self.task = asyncio.Task(self._run(handler), loop=self._connection.loop)
        else:
            self._finish(HttpResponse(429, (("retry-after", "1"),), b"the server has too many requests\n"))

    def receive(self, data: bytes, ended: bool) -> None:
        self._unread_body += data
        self._has_request_ended = ended
        # False means that the memory budget that the server's connections share is exceeded.
        if not self._connection.sender.set_reader_bytes(self._stream, len(self._unread_body)):
            self._connection.sender.reset(self._stream, ErrorCode.ENHANCE_YOUR_CALM)
            self.on_cancelled()
        _wake(self._readable)

    def expire_if_incomplete(self) -> None:
        """Does nothing, because an HTTP handler enforces its own deadlines."""

    def on_cancelled(self) -> None:
        """Cancels the handler, because the client has cancelled the request or disconnected."""
        if not self._closed:
            self._close()
            if self.task is not None:
                self.task.cancel()

    def on_writable(self) -> None:
        """Wakes `write`, whose queued data has been sent."""
        _wake(self._writable)

    def fail(self, code: Code, details: str) -> None:
        """Aborts the request because the server stops. The arguments matter only for gRPC calls."""
        self.abort()
        if self.task is not None:
            self.task.cancel()

    async def _run(self, handler: HttpHandler) -> None:
        try:
            reply = await handler(self)
            if not self._closed:
                self._finish(reply)
        except Exception as error:  # noqa: BLE001 - the outermost frame of a request
            log.error("internal error in a request", error, request=self.target[:200])
        finally:
            self.abort()
            # A context variable of the task may refer to this request. Break that reference cycle.
            self.task = None

    def _finish(self, reply: HttpResponse | None) -> None:
        """Sends the handler's response, or ends a streamed response if the handler has returned None."""
        sender = self._connection.sender
        stream = self._stream
        if reply is None:
            sender.send_data(stream, b"", end=True)
        else:
            status, headers, body = reply
            block = self._header_block(status, headers)
            if status not in _WITHOUT_BODY and (body or self.method != "HEAD"):
                # Append `content-length` by hand, so that the block before it can be cached. The bytes 0f 0d
                # encode a literal whose name is entry 28 of HPACK's static table. Source: RFC 7541 §6.2.2.
                length = b"%d" % len(body)
                block += b"\x0f\x0d%c%b" % (len(length), length)
            has_body = bool(body) and self.method != "HEAD"
            sender.send_headers(stream, block, end=not has_body)
            if has_body:
                sender.send_data(stream, body, end=True)
        unread = len(self._unread_body)
        self._close()
        if not stream.remote_ended:
            # The client is still sending a body that the handler has not read.
            sender.set_reader_bytes(stream, 0)
            stream.owner = unread_body = UnreadBody(sender, stream)
            # The bytes that were already buffered count towards the limit on discarded bytes too.
            unread_body.drop(unread)

    def _header_block(self, status: int, headers: Headers) -> bytes:
        """Returns the HPACK-encoded header block.

        The header CLOSE starts a graceful shutdown of the connection with GOAWAY.
        """
        if CLOSE in headers:
            self._connection.http2.control.drain()
        if len(headers) == 1 and len(headers[0][1]) <= _CACHED_CHARS_MAX:
            return _encode_headers_cached(status, headers[0])
        return _encode_headers(status, *headers)

    def _close(self) -> None:
        self._closed = True
        # Break the reference cycle, so that the request's memory is freed at once.
        self._stream.owner = None
        _wake(self._readable)
        _wake(self._writable)
        self._connection.flush_soon()
        self._server.ended(self)

    # The handler calls these.

    def peer(self) -> str:
        return peer_of(self._connection.transport)

    def peer_certificate(self) -> bytes | None:
        return self._connection.peer_certificate

    async def read(self) -> bytes:
        while not self._unread_body:
            if self._has_request_ended:
                return b""
            self._check_open()
            self._readable = self._connection.loop.create_future()
            await self._readable
        data = bytes(self._unread_body)
        self._unread_body.clear()
        self._connection.sender.set_reader_bytes(self._stream, 0)
        if not self._has_request_ended:
            # Reopens the flow-control window, so that the client can send more.
            self._connection.sender.consumed(self._stream, len(data))
            self._connection.flush_soon()
        return data

    async def begin(self, status: int, headers: Headers) -> None:
        self._check_open()
        # From now on, the handler must stream the body, and cannot return an HttpResponse.
        self.has_begun = True
        self._connection.sender.send_headers(self._stream, self._header_block(status, headers))
        self._connection.flush_soon()

    async def write(self, data: bytes, seconds: float | None = None) -> None:
        """Sends a chunk of the body. Aborts the response if flow control blocks it for over `seconds`."""
        self._check_open()
        if not data or self.method == "HEAD":
            return
        connection = self._connection
        is_sent = connection.sender.send_data(self._stream, data)
        connection.flush_soon()
        if is_sent:
            # Yield after a large chunk, so that it is flushed before the handler produces more.
            if len(data) >= LARGE_WRITE_BYTES:
                await asyncio.sleep(0)
            return
        self._writable = connection.loop.create_future()
        try:
            async with asyncio.timeout(seconds):
                await self._writable
        except TimeoutError:
            self.abort()
        self._check_open()

    def abort(self) -> None:
        if not self._closed:
            self._connection.sender.reset(self._stream, ErrorCode.INTERNAL_ERROR)
            self._close()

    def _check_open(self) -> None:
        if self._closed:
            raise ConnectionResetError("the request has ended")


def _wake(waiter: asyncio.Future[None] | None) -> None:
    if waiter is not None and not waiter.done():
        waiter.set_result(None)


def _encode_headers(status: int, *headers: tuple[str, str]) -> bytes:
    fields = (
        (name.encode(), value.translate(_FORBIDDEN_CHARACTERS_TO_SPACES).strip().encode(errors="replace"))
        for name, value in headers
        if name not in _CONNECTION_SPECIFIC_HEADERS
    )
    return encode(((b":status", b"%d" % status), *fields))


_encode_headers_cached = lru_cache(256)(_encode_headers)
