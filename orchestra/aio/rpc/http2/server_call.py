"""The server's end of a call: it runs the handler, and sends its responses and status."""

import asyncio
from typing import Any, Final, NoReturn

from orchestra.aio.http2.connection import Stream
from orchestra.aio.http2.errors import ErrorCode
from orchestra.aio.http2.grpc import heads
from orchestra.aio.http2.grpc.heads import RequestHead
from orchestra.aio.http2.grpc.inbox import Inbox, only_message
from orchestra.aio.http2.grpc.messages import PREFIX_BYTES, BadMessage, framed, parsed
from orchestra.aio.http2.grpc.metadata import COMPRESSED, Metadata
from orchestra.aio.http2.grpc.status import Code
from orchestra.aio.rpc.contract import EOF, Aborted, CallError, Method, Origin
from orchestra.aio.rpc.http2.link import WRITE_BYTES, Link, peer_of
from orchestra.aio.rpc.http2.server_state import ServerState
from orchestra.base.log import get_logger

log = get_logger("rpc")

# What a handler may raise without ending the process.
_ORDINARY: Final = (asyncio.CancelledError, Exception)


class ServerCall:
    """A call, as its handler sees it: see contract.Context."""

    __slots__ = (
        "_begun", "_closed", "_deadline", "_ended", "_first", "_inbox", "_packs", "_room", "_status",
        "_trailing", "_waiter", "connection", "head", "method", "server", "stream", "task",
    )  # fmt: skip

    def __init__(
        self, server: ServerState, connection: Link, stream: Stream, head: RequestHead, method: Method | None
    ) -> None:
        self.server = server
        self.connection = connection
        self.stream = stream
        self.head = head
        self.method: Any = method
        self.task: asyncio.Task[None] | None = None
        # A small request that arrives in one piece needs no inbox. It is read before those of the inbox.
        self._first: bytes | None = None
        self._inbox: Inbox | None = None
        # The caller sends no more messages.
        self._ended = False
        self._waiter: asyncio.Future[None] | None = None
        self._room: asyncio.Future[None] | None = None
        self._begun = self._packs = False
        self._closed = False
        self._status: tuple[Code, str] | None = None
        self._trailing: Metadata = ()
        self._deadline: asyncio.TimerHandle | None = None

    # The connection calls these.

    def begin(self) -> None:
        """The caller's request has begun."""
        loop = self.connection.loop
        if self.head.timeout_seconds is not None:
            self._deadline = loop.call_later(self.head.timeout_seconds, self._expire)
        if self.method.streams_requests:
            self.task = asyncio.Task(self._stream(self), loop=loop, name=self.head.path)

    def receive(self, data: bytes, ended: bool) -> None:
        """The caller has sent data, or its end."""
        if self._closed:
            return
        streams_requests = self.method.streams_requests
        if streams_requests and not data and self._inbox is None:
            self._ended = ended
            self._wake()
            return
        if self._inbox is None and self._first is None and (ended or streams_requests):
            message = only_message(data, self.server.request_bytes_max)
            if message is not None:
                self._ended = ended
                if streams_requests:
                    self._first = message
                    self.connection.sender.consumed(self.stream, len(data))
                    self._wake()
                else:
                    self._run(message)
                return
        try:
            if self._inbox is None:
                self._inbox = self._new_inbox()
            if data:
                self._inbox.receive(data)
            if ended:
                self._inbox.end()
                if not streams_requests and self.task is None:
                    self._run(self._inbox.take())
        except BadMessage as bad:
            self.fail(bad.code, bad.reason)
            return
        self._ended = ended
        if streams_requests:
            self._wake()

    def _new_inbox(self) -> Inbox:
        return Inbox(
            self.connection.sender,
            self.stream,
            self.server.request_bytes_max,
            single=not self.method.streams_requests,
            compressible=self.head.is_compressible,
        )

    def _run(self, message: bytes) -> None:
        """Starts the handler of a method with one request."""
        run = self._stream if self.method.streams_responses else self._unary
        self.task = asyncio.Task(run(message), loop=self.connection.loop, name=self.head.path)

    def give_up(self) -> None:
        """Ends a call whose single request does not end."""
        if self.task is None:
            self.fail(Code.DEADLINE_EXCEEDED, "the request did not end in time")

    def dropped(self) -> None:
        """The caller has cancelled the call or disconnected."""
        if not self._closed:
            if self.task is not None:
                self.task.cancel()
            self._close()

    def has_room(self) -> None:
        """What write() waits for has been sent."""
        if self._room is not None and not self._room.done():
            self._room.set_result(None)

    def fail(self, code: Code, details: str) -> None:
        """Ends the call with an error, whatever its handler does."""
        task = self.task
        self._finish(code, details, ())
        if task is not None:
            task.cancel()

    def _expire(self) -> None:
        self.fail(Code.DEADLINE_EXCEEDED, "Deadline Exceeded")

    def _close(self) -> None:
        self._closed = True
        # Without these cycles, the call's memory is freed at once. A task's context holds its call.
        self.stream.owner = self.task = None
        if self._deadline is not None:
            self._deadline.cancel()
        if self._waiter is not None or self._room is not None:
            self._wake()
            self.has_room()
        self.server.ended(self)

    def _wake(self) -> None:
        waiter, self._waiter = self._waiter, None
        if waiter is not None and not waiter.done():
            waiter.set_result(None)

    # The handler's task.

    async def _unary(self, message: bytes) -> None:
        method = self.method
        try:
            response = await method.behave(parsed(message, method.decode), self)
            if type(response) is not bytes:
                response = method.encode(response)
        except BaseException as error:  # noqa: BLE001 - the outermost frame of a call answers everything
            self._failed(error)
            return
        stream = self.stream
        if self._closed:
            return
        size = len(response)
        if size > self.server.response_bytes_max:
            self._finish(*self._too_large(size), ())
            return
        data = framed(response, self._packs)
        trailers = heads.trailers_block(Code.OK, "", self._trailing) if self._trailing else heads.OK
        sender = self.connection.sender
        if self._begun:
            sender.send_data(stream, data)
            sender.send_headers(stream, trailers, end=True)
        else:
            sender.respond(stream, heads.RESPONSE, data, trailers)
        self._sent_all()

    async def _stream(self, request: Any) -> None:
        method = self.method
        try:
            if request is not self:
                request = parsed(request, method.decode)
            response = await method.behave(request, self)
            if not method.streams_responses:
                await self.write(response)
        except BaseException as error:  # noqa: BLE001 - the outermost frame of a call answers everything
            self._failed(error)
            return
        self._finish(Code.OK, "", self._trailing)

    def _failed(self, error: BaseException) -> None:
        if self._closed and isinstance(error, _ORDINARY):
            return
        if isinstance(error, Aborted):
            code, details = self._status or (Code.UNKNOWN, "")
            self._finish(code, details, self._trailing)
        elif isinstance(error, BadMessage):
            self._finish(error.code, error.reason, ())
        elif isinstance(error, asyncio.CancelledError):
            self._finish(Code.CANCELLED, "the server has cancelled the call", ())
        elif isinstance(error, Exception):
            log.error("internal error in a call", error, method=self.head.path)
            self._finish(Code.UNKNOWN, "the server failed: see its log", ())
        else:
            self._finish(Code.UNAVAILABLE, "the server is stopping", ())
            raise error

    def _finish(self, code: Code, details: str, trailing: Metadata) -> None:
        stream = self.stream
        if self._closed:
            return
        block = heads.trailers_block(code, details, trailing)
        if not self._begun:
            block = heads.RESPONSE + block
        self.connection.sender.send_headers(stream, block, end=True)
        self._sent_all()

    def _sent_all(self) -> None:
        connection = self.connection
        stream = self.stream
        if not stream.remote_ended:
            # The caller need not send the rest. Source: RFC 9113 §8.1.
            connection.sender.reset_when_sent(stream, ErrorCode.NO_ERROR)
        connection.flush_soon()
        self._close()

    def _too_large(self, size: int) -> tuple[Code, str]:
        return (
            Code.RESOURCE_EXHAUSTED,
            f"Sent message larger than max ({size} vs. {self.server.response_bytes_max})",
        )

    # The handler calls these.

    def invocation_metadata(self) -> Metadata:
        return self.head.metadata

    def time_remaining(self) -> float | None:
        if self._deadline is None:
            return None
        return max(0.0, self._deadline.when() - self.connection.loop.time())

    def peer(self) -> str:
        return peer_of(self.connection.transport)

    def peer_certificate(self) -> bytes | None:
        return self.connection.peer_certificate

    def origin(self) -> Origin:
        return self.connection.origin

    def trailing_metadata(self) -> Metadata:
        return self._trailing

    async def send_initial_metadata(self, metadata: Metadata) -> None:
        if not self._begun and not self._closed:
            self._begun = True
            if COMPRESSED in metadata:
                self._packs = self.head.accepts_gzip
                if not self._packs:
                    metadata = tuple(each for each in metadata if each != COMPRESSED)
            self.connection.sender.send_headers(self.stream, heads.response_block(metadata))
            self.connection.flush_soon()

    def set_trailing_metadata(self, metadata: Metadata) -> None:
        self._trailing = metadata

    def __aiter__(self) -> "ServerCall":
        return self

    async def __anext__(self) -> Any:
        message = await self.read()
        if message is EOF:
            raise StopAsyncIteration
        return message

    async def read(self) -> Any:
        while self._first is None and not self._inbox:
            if self._ended:
                return EOF
            if self._closed:
                raise CallError(Code.CANCELLED, "the call has ended")
            self._waiter = self.connection.loop.create_future()
            await self._waiter
        try:
            data, self._first = self._first, None
            if data is None:
                assert self._inbox is not None
                data = self._inbox.take()
            message = parsed(data, self.method.decode)
        except BadMessage as bad:
            self.fail(bad.code, bad.reason)
            raise CallError(bad.code, bad.reason) from None
        if self.connection.sender.out:
            self.connection.flush_soon()
        return message

    async def write(self, message: Any) -> None:
        if type(message) is not bytes:
            message = self.method.encode(message)
        size = len(message)
        if size > self.server.response_bytes_max:
            self.fail(*self._too_large(size))
        if self._closed:
            raise CallError(Code.CANCELLED, "the call has ended")
        connection = self.connection
        if not self._begun:
            self._begun = True
            connection.sender.send_headers(self.stream, heads.RESPONSE)
        if connection.sender.send_data(self.stream, framed(message, self._packs)):
            connection.flush_soon()
            if size > WRITE_BYTES - PREFIX_BYTES:
                await asyncio.sleep(0)
            return
        connection.flush_soon()
        self._room = connection.loop.create_future()
        await self._room
        if self._closed:
            raise CallError(Code.CANCELLED, "the call has ended")

    async def abort(self, code: Code, details: str = "", trailing_metadata: Metadata = ()) -> NoReturn:
        self._status = (code, details)
        self._trailing = trailing_metadata or self._trailing
        raise Aborted(code)
