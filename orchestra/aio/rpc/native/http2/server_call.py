"""One call on Orchestra's own gRPC server. It implements `rpc.contract.Context` for the method's handler.

The call runs the handler in a task: at once for streamed requests, and otherwise when the single request is
complete. It then sends the responses and the status.

A response of type `bytes` is already encoded.
"""

import asyncio
from typing import Any, Final, NoReturn

from orchestra.aio.http2.errors import ErrorCode
from orchestra.aio.http2.grpc import headers as grpc_headers
from orchestra.aio.http2.grpc.headers import RequestHeaders
from orchestra.aio.http2.grpc.message_buffer import MessageBuffer, single_small_message
from orchestra.aio.http2.grpc.messages import PREFIX_BYTES, BadMessage, framed, parsed
from orchestra.aio.http2.grpc.metadata import COMPRESSED, Metadata
from orchestra.aio.http2.grpc.status import Code
from orchestra.aio.http2.stream import Http2Stream
from orchestra.aio.rpc.contract import EOF, Aborted, CallError, Method, RequestOrigin
from orchestra.aio.rpc.native.http2.base_connection import LARGE_WRITE_BYTES, BaseConnection, peer_of
from orchestra.aio.rpc.native.server_state import ServerState
from orchestra.base.log import get_logger

log = get_logger("rpc")

# The exceptions of a handler that only fail its call. Others, such as SystemExit, are raised again.
_NON_FATAL_ERRORS: Final = (asyncio.CancelledError, Exception)


class ServerCall:
    """The server's state of one call. It is also the async iterator of the call's streamed requests."""

    __slots__ = (
        "_closed",
        "_compresses",
        "_deadline",
        "_deadline_at",
        "_first_message",
        "_has_request_ended",
        "_has_sent_headers",
        "_messages",
        "_status",
        "_trailing",
        "_waiter",
        "_writable",
        "connection",
        "method",
        "request_headers",
        "server",
        "stream",
        "task",
    )  # fmt: skip

    def __init__(
        self,
        server: ServerState,
        connection: BaseConnection,
        stream: Http2Stream,
        headers: RequestHeaders,
        method: Method | None,
    ) -> None:
        self.server = server
        self.connection = connection
        self.stream = stream
        self.request_headers = headers
        # None only for an unknown path, and the connection then fails the call at once.
        self.method: Any = method
        # The handler's task. None before it starts, and after the call has ended.
        self.task: asyncio.Task[None] | None = None
        # If the method streams its requests and a frame holds exactly one small message, that message is kept
        # here, which avoids creating a MessageBuffer. It precedes all messages in the buffer.
        self._first_message: bytes | None = None
        # The requests that have arrived but are not read yet. The buffer is falsy without a complete message.
        self._messages: MessageBuffer | None = None
        self._has_request_ended = False
        # `read` waits on this future for a message.
        self._waiter: asyncio.Future[None] | None = None
        # `write` waits on this future while flow control holds back its data.
        self._writable: asyncio.Future[None] | None = None
        self._has_sent_headers = False
        self._compresses = False
        # Whether the call has ended: its status was sent, or the caller has gone.
        self._closed = False
        # The code and the message that the handler has passed to `abort`.
        self._status: tuple[Code, str] | None = None
        # The metadata that the handler wants to send with the status.
        self._trailing: Metadata = ()
        self._deadline: asyncio.Handle | None = None
        # When `_deadline` is due. For a very short delay, uvloop returns a handle that does not know it.
        self._deadline_at = 0.0

    # The connection calls these.

    def begin(self) -> None:
        """Starts the deadline's timer, and the handler if the method streams its requests."""
        loop = self.connection.loop
        if self.request_headers.timeout_seconds is not None:
            self._deadline_at = loop.time() + self.request_headers.timeout_seconds
            self._deadline = loop.call_later(self.request_headers.timeout_seconds, self._expire)
        if self.method.streams_requests:
            self.task = asyncio.Task(self._run_streaming(self), loop=loop, name=self.request_headers.path)

    def receive(self, data: bytes, ended: bool) -> None:
        """Handles a DATA frame of the request. `ended` means that it is the last one."""
        if self._closed:
            return
        streams_requests = self.method.streams_requests
        if streams_requests and not data and self._messages is None:
            self._has_request_ended = ended
            self._wake()
            return
        # The fast path, for a frame that holds exactly one small message.
        if self._messages is None and self._first_message is None and (ended or streams_requests):
            message = single_small_message(data, self.server.request_bytes_max)
            if message is not None:
                self._has_request_ended = ended
                if streams_requests:
                    self._first_message = message
                    # Count the bytes as read, so that flow control lets the caller send more.
                    self.connection.sender.consumed(self.stream, len(data))
                    self._wake()
                else:
                    self._run(message)
                return
        try:
            if self._messages is None:
                self._messages = self._new_message_buffer()
            if data:
                self._messages.receive(data)
            if ended:
                self._messages.end()
                if not streams_requests and self.task is None:
                    self._run(self._messages.take())
        except BadMessage as bad:
            self.fail(bad.code, bad.reason)
            return
        self._has_request_ended = ended
        if streams_requests:
            self._wake()

    def _new_message_buffer(self) -> MessageBuffer:
        requests_may_be_compressed = self.request_headers.is_compressible
        return MessageBuffer(
            self.connection.sender,
            self.stream,
            self.server.request_bytes_max,
            single=not self.method.streams_requests,
            compressible=requests_may_be_compressed,
        )

    def _run(self, message: bytes) -> None:
        """Starts the handler of a method with one request."""
        run = self._run_streaming if self.method.streams_responses else self._run_unary
        self.task = asyncio.Task(run(message), loop=self.connection.loop, name=self.request_headers.path)

    def expire_if_incomplete(self) -> None:
        """Fails the call if its handler has not started, because its single request is still incomplete.

        This is called for each call that has been open for at least one whole period of the connection's
        timer.
        """
        if self.task is None:
            self.fail(Code.DEADLINE_EXCEEDED, "the request did not end in time")

    def on_cancelled(self) -> None:
        """Cancels the handler, because the caller has cancelled the call or disconnected."""
        if not self._closed:
            if self.task is not None:
                self.task.cancel()
            self._close()

    def on_writable(self) -> None:
        """Wakes `write`, whose queued data has been sent."""
        if self._writable is not None and not self._writable.done():
            self._writable.set_result(None)

    def fail(self, code: Code, details: str) -> None:
        """Ends the call with an error, and cancels its handler."""
        task = self.task
        self._finish(code, details, trailing=())
        if task is not None:
            task.cancel()

    def _expire(self) -> None:
        self.fail(Code.DEADLINE_EXCEEDED, "Deadline Exceeded")

    def _close(self) -> None:
        self._closed = True
        # `stream.owner` is this call, and the task refers to it too. Break these reference cycles, so that
        # the call's memory is freed at once.
        self.stream.owner = self.task = None
        if self._deadline is not None:
            self._deadline.cancel()
        if self._waiter is not None or self._writable is not None:
            self._wake()
            self.on_writable()
        self.server.ended(self)

    def _wake(self) -> None:
        waiter, self._waiter = self._waiter, None
        if waiter is not None and not waiter.done():
            waiter.set_result(None)

    # The handler's task.

    async def _run_unary(self, message: bytes) -> None:
        method = self.method
        try:
            response = await method.handler(parsed(message, method.decode), self)
            if type(response) is not bytes:
                response = method.encode(response)
        except BaseException as error:  # noqa: BLE001 - the caller must get a status for any exception
            self._failed(error)
            return
        stream = self.stream
        if self._closed:
            return
        size = len(response)
        if size > self.server.response_bytes_max:
            self._finish(*self._too_large(size), trailing=())
            return
        data = framed(response, self._compresses)
        trailers = (
            grpc_headers.trailers_block(Code.OK, "", self._trailing)
            if self._trailing
            else grpc_headers.OK_TRAILERS_BLOCK
        )
        sender = self.connection.sender
        if self._has_sent_headers:
            sender.send_data(stream, data)
            sender.send_headers(stream, trailers, end=True)
        else:
            # `respond` is faster than sending the headers, the data and the trailers separately.
            sender.respond(stream, grpc_headers.DEFAULT_RESPONSE_BLOCK, data, trailers)
        self._close_after_response()

    async def _run_streaming(self, request: Any) -> None:
        """Runs a streaming handler.

        `request` is the encoded request, or this call as the iterator of requests.
        """
        method = self.method
        try:
            if request is not self:
                request = parsed(request, method.decode)
            response = await method.handler(request, self)
            if not method.streams_responses:
                await self.write(response)
        except BaseException as error:  # noqa: BLE001 - the caller must get a status for any exception
            self._failed(error)
            return
        self._finish(Code.OK, "", self._trailing)

    def _failed(self, error: BaseException) -> None:
        """Sends the status for an exception that the handler has raised."""
        if self._closed and isinstance(error, _NON_FATAL_ERRORS):
            return
        if isinstance(error, Aborted):
            code, details = self._status or (Code.UNKNOWN, "")
            self._finish(code, details, self._trailing)
        elif isinstance(error, BadMessage):
            self._finish(error.code, error.reason, trailing=())
        elif isinstance(error, asyncio.CancelledError):
            self._finish(Code.CANCELLED, "the server has cancelled the call", trailing=())
        elif isinstance(error, Exception):
            log.error("internal error in a call", error, method=self.request_headers.path)
            self._finish(Code.UNKNOWN, "the server failed: see its log", trailing=())
        else:
            self._finish(Code.UNAVAILABLE, "the server is stopping", trailing=())
            raise error

    def _finish(self, code: Code, details: str, trailing: Metadata) -> None:
        stream = self.stream
        if self._closed:
            return
        block = grpc_headers.trailers_block(code, details, trailing)
        if not self._has_sent_headers:
            # gRPC's Trailers-Only response has the headers and the status in one block.
            block = grpc_headers.DEFAULT_RESPONSE_BLOCK + block
        self.connection.sender.send_headers(stream, block, end=True)
        self._close_after_response()

    def _close_after_response(self) -> None:
        connection = self.connection
        stream = self.stream
        if not stream.remote_ended:
            # The caller is still sending its request. Tell it to stop. Source: RFC 9113 §8.1.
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
        return self.request_headers.metadata

    def time_remaining(self) -> float | None:
        if self._deadline is None:
            return None
        return max(0.0, self._deadline_at - self.connection.loop.time())

    def peer(self) -> str:
        return peer_of(self.connection.transport)

    def peer_certificate(self) -> bytes | None:
        return self.connection.peer_certificate

    def origin(self) -> RequestOrigin:
        """Returns the connection's socket and TLS details. All calls on a connection get the same object."""
        return self.connection.origin

    def trailing_metadata(self) -> Metadata:
        return self._trailing

    async def send_initial_metadata(self, metadata: Metadata) -> None:
        if not self._has_sent_headers and not self._closed:
            self._has_sent_headers = True
            if COMPRESSED in metadata:
                self._compresses = self.request_headers.accepts_gzip
                if not self._compresses:
                    metadata = tuple(each for each in metadata if each != COMPRESSED)
            self.connection.sender.send_headers(self.stream, grpc_headers.response_block(metadata))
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
        while self._first_message is None and not self._messages:
            if self._has_request_ended:
                return EOF
            if self._closed:
                raise CallError(Code.CANCELLED, "the call has ended")
            self._waiter = self.connection.loop.create_future()
            await self._waiter
        try:
            data, self._first_message = self._first_message, None
            if data is None:
                assert self._messages is not None
                data = self._messages.take()
            message = parsed(data, self.method.decode)
        except BadMessage as bad:
            self.fail(bad.code, bad.reason)
            raise CallError(bad.code, bad.reason) from None
        # Taking a message may have queued a WINDOW_UPDATE frame.
        if self.connection.sender.output:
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
        if not self._has_sent_headers:
            self._has_sent_headers = True
            connection.sender.send_headers(self.stream, grpc_headers.DEFAULT_RESPONSE_BLOCK)
        if connection.sender.send_data(self.stream, framed(message, self._compresses)):
            connection.flush_soon()
            # Yield after a large message, so that it is flushed before the handler produces more.
            if size > LARGE_WRITE_BYTES - PREFIX_BYTES:
                await asyncio.sleep(0)
            return
        connection.flush_soon()
        self._writable = connection.loop.create_future()
        await self._writable
        if self._closed:
            raise CallError(Code.CANCELLED, "the call has ended")

    async def abort(self, code: Code, details: str = "", trailing_metadata: Metadata = ()) -> NoReturn:
        self._status = (code, details)
        self._trailing = trailing_metadata or self._trailing
        raise Aborted(code)
