"""The server's end of an HTTP/2 request that is no gRPC call."""

import asyncio
from functools import lru_cache
from typing import Final

from orchestra.aio.http2.errors import ErrorCode
from orchestra.aio.http2.grpc.heads import RequestHead
from orchestra.aio.http2.grpc.status import Code
from orchestra.aio.http2.hpack import encode
from orchestra.aio.http2.stream import Stream
from orchestra.aio.rpc.http2.link import WRITE_BYTES, Link, peer_of
from orchestra.aio.rpc.http2.plain import UnreadBody
from orchestra.aio.rpc.http2.server_state import ServerState
from orchestra.aio.rpc.web import CLOSE, Headers, Reply, Request, Web
from orchestra.base.log import get_logger

log = get_logger("rpc")

# Source: RFC 9113 §8.2.2.
_OF_ONE_CONNECTION: Final = ("connection", "keep-alive", "proxy-connection", "transfer-encoding", "upgrade")
_NO_LINE_ENDS: Final = dict.fromkeys(map(ord, "\0\r\n"), " ")
_WITHOUT_BODY: Final = (204, 304)
_CACHED_CHARS_MAX: Final = 256


class WebCall(Request):
    """A request on a stream. Bound: the stream's window of unread body, and one piece of the response."""

    __slots__ = ("_closed", "_ended", "_link", "_parts", "_room", "_server", "_stream", "_waiter", "task")

    def __init__(self, server: ServerState, link: Link, stream: Stream, head: RequestHead) -> None:
        super().__init__(head.method, head.path, head.headers, link.origin)
        self._server = server
        self._link = link
        self._stream = stream
        self._parts = bytearray()
        self._ended = self._closed = False
        self._waiter: asyncio.Future[None] | None = None
        self._room: asyncio.Future[None] | None = None
        self.task: asyncio.Task[None] | None = None

    # The connection calls these.

    def start(self, web: Web, ended: bool) -> None:
        """Runs the handler, or refuses the request if the server has too many."""
        self._ended = ended
        self._server.calls.add(self)
        if self._server.has_room(self._link.http2):
            self.task = asyncio.Task(self._run(web), loop=self._link.loop)
        else:
            self._finish(Reply(429, (("retry-after", "1"),), b"the server has too many requests\n"))

    def receive(self, data: bytes, ended: bool) -> None:
        """The client has sent data, or its end."""
        self._parts += data
        self._ended = ended
        if not self._link.sender.keep(self._stream, len(self._parts)):
            self._link.sender.reset(self._stream, ErrorCode.ENHANCE_YOUR_CALM)
            self.dropped()
        _wake(self._waiter)

    def give_up(self) -> None:
        """Does nothing to a request that has lasted long: its handler has the deadlines."""

    def dropped(self) -> None:
        """The client has cancelled the request or disconnected."""
        if not self._closed:
            self._close()
            if self.task is not None:
                self.task.cancel()

    def has_room(self) -> None:
        """What `write` waits for has been sent."""
        _wake(self._room)

    def fail(self, code: Code, details: str) -> None:
        """Ends the request because the server stops."""
        self.abort()
        if self.task is not None:
            self.task.cancel()

    async def _run(self, web: Web) -> None:
        try:
            reply = await web(self)
            if not self._closed:
                self._finish(reply)
        except Exception as error:  # noqa: BLE001 - the outermost frame of a request
            log.error("internal error in a request", error, request=self.target[:200])
        finally:
            self.abort()
            # The task's context holds this request, which would make a cycle.
            self.task = None

    def _finish(self, reply: Reply | None) -> None:
        sender = self._link.sender
        stream = self._stream
        if reply is None:
            sender.send_data(stream, b"", end=True)
        else:
            status, headers, body = reply
            block = self._block(status, headers)
            if status not in _WITHOUT_BODY and (body or self.method != "HEAD"):
                # The name `content-length` is entry 28 of the static table. Source: RFC 7541 §6.2.2.
                length = b"%d" % len(body)
                block += b"\x0f\x0d%c%b" % (len(length), length)
            has_body = bool(body) and self.method != "HEAD"
            sender.send_headers(stream, block, end=not has_body)
            if has_body:
                sender.send_data(stream, body, end=True)
        unread = len(self._parts)
        self._close()
        if not stream.remote_ended:
            sender.keep(stream, 0)
            stream.owner = rest = UnreadBody(sender, stream)
            rest.drop(unread)

    def _block(self, status: int, headers: Headers) -> bytes:
        if CLOSE in headers:
            self._link.http2.control.drain()
        if len(headers) == 1 and len(headers[0][1]) <= _CACHED_CHARS_MAX:
            return _usual_block(status, headers[0])
        return _block(status, *headers)

    def _close(self) -> None:
        self._closed = True
        # Without this cycle, the request's memory is freed at once.
        self._stream.owner = None
        _wake(self._waiter)
        _wake(self._room)
        self._link.flush_soon()
        self._server.ended(self)

    # The handler calls these.

    def peer(self) -> str:
        return peer_of(self._link.transport)

    def peer_certificate(self) -> bytes | None:
        return self._link.peer_certificate

    async def read(self) -> bytes:
        while not self._parts:
            if self._ended:
                return b""
            self._check_open()
            self._waiter = self._link.loop.create_future()
            await self._waiter
        data = bytes(self._parts)
        self._parts.clear()
        self._link.sender.keep(self._stream, 0)
        if not self._ended:
            self._link.sender.consumed(self._stream, len(data))
            self._link.flush_soon()
        return data

    async def begin(self, status: int, headers: Headers) -> None:
        self._check_open()
        self.has_begun = True
        self._link.sender.send_headers(self._stream, self._block(status, headers))
        self._link.flush_soon()

    async def write(self, data: bytes, seconds: float | None = None) -> None:
        self._check_open()
        if not data or self.method == "HEAD":
            return
        link = self._link
        is_sent = link.sender.send_data(self._stream, data)
        link.flush_soon()
        if is_sent:
            if len(data) >= WRITE_BYTES:
                await asyncio.sleep(0)
            return
        self._room = link.loop.create_future()
        try:
            async with asyncio.timeout(seconds):
                await self._room
        except TimeoutError:
            self.abort()
        self._check_open()

    def abort(self) -> None:
        if not self._closed:
            self._link.sender.reset(self._stream, ErrorCode.INTERNAL_ERROR)
            self._close()

    def _check_open(self) -> None:
        if self._closed:
            raise ConnectionResetError("the request has ended")


def _wake(waiter: asyncio.Future[None] | None) -> None:
    if waiter is not None and not waiter.done():
        waiter.set_result(None)


def _block(status: int, *headers: tuple[str, str]) -> bytes:
    fields = (
        (name.encode(), value.translate(_NO_LINE_ENDS).strip().encode(errors="replace"))
        for name, value in headers
        if name not in _OF_ONE_CONNECTION
    )
    return encode(((b":status", b"%d" % status), *fields))


_usual_block = lru_cache(256)(_block)
