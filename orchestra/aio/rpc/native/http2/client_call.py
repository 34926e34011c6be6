"""One call of Orchestra's own gRPC client, which implements `rpc.contract.Call`.

A call waits for a connection and for a free HTTP/2 stream, sends its requests, and buffers responses until
the caller reads them. The public methods without a docstring behave like those of a call in `grpc.aio`.
"""

import asyncio
from collections.abc import AsyncIterable, AsyncIterator, Callable, Generator, Iterable
from typing import Any, Final, NamedTuple, Protocol

from orchestra.aio.http2.errors import ErrorCode, StreamFailure
from orchestra.aio.http2.grpc.headers import (
    ResponseHeaders,
    Trailers,
    parse_response_headers,
    parse_trailers,
    per_call_request_block,
)
from orchestra.aio.http2.grpc.message_buffer import MessageBuffer
from orchestra.aio.http2.grpc.messages import BadMessage, framed, parsed
from orchestra.aio.http2.grpc.metadata import COMPRESSED, Metadata
from orchestra.aio.http2.grpc.status import BY_RST_STREAM_ERROR, Code
from orchestra.aio.http2.hpack import HeaderBlock
from orchestra.aio.http2.stream import Http2Stream
from orchestra.aio.rpc import causes
from orchestra.aio.rpc.contract import EOF, CallError
from orchestra.aio.rpc.limits import RESPONSE_BYTES_MAX
from orchestra.aio.rpc.native.http2.client_connection import ClientConnection

# The tolerance for comparing the client's and the server's deadline timers.
_TIMER_TOLERANCE_SECONDS: Final = 0.002


class ClientMethod(NamedTuple):
    """What all calls of a method share.

    `fixed_headers` is the encoded part of the headers that never changes. If `encode` or `decode` is None,
    the requests or the responses are plain bytes.
    """

    path: str
    fixed_headers: bytes
    encode: Callable[[Any], bytes] | None
    decode: Callable[[bytes], Any] | None
    streams_requests: bool
    streams_responses: bool


class _Channel(Protocol):
    """The part of Http2Channel that a call uses."""

    request_bytes_max: int
    calls: "set[ClientCall]"

    async def get_connection(self) -> ClientConnection: ...


class ClientCall:
    """The client's state of one call. It has ended once `_code` is set."""

    __slots__ = (
        "__weakref__",
        "_callbacks",
        "_channel",
        "_code",
        "_compresses",
        "_connection",
        "_deadline",
        "_deadline_at",
        "_error",
        "_messages",
        "_metadata",
        "_method",
        "_request",
        "_response_headers",
        "_starting",
        "_stream",
        "_timeout",
        "_trailing",
        "_unary_response",
        "_waiters",
        "_writable",
        "_writing",
        "_wrote_all",
    )  # fmt: skip

    def __init__(
        self, channel: _Channel, method: ClientMethod, timeout: float | None, metadata: Metadata
    ) -> None:
        self._channel = channel
        self._method = method
        self._timeout = timeout
        self._metadata = metadata
        self._compresses = COMPRESSED in metadata
        # None until the channel is connected.
        self._connection: ClientConnection | None = None
        # Both are None until the request headers have been sent.
        self._stream: Http2Stream | None = None
        self._messages: MessageBuffer | None = None
        # The response of a unary call, once it has been awaited.
        self._unary_response: Any = None
        self._response_headers: ResponseHeaders | None = None
        self._trailing: Metadata = ()
        # Set if the call has ended with a status other than OK, or a response could not be parsed.
        self._error: CallError | None = None
        # The status, once the call has ended.
        self._code: Code | None = None
        # The futures of tasks that wait for any progress of the call.
        self._waiters: list[asyncio.Future[None]] = []
        # The future on which `write` waits for flow control.
        self._writable: asyncio.Future[None] | None = None
        self._callbacks: list[Callable[[Any], None]] = []
        # The task that waits for a connection, and the task that sends the requests of an iterator.
        self._starting: asyncio.Task[None] | None = None
        self._writing: asyncio.Task[None] | None = None
        self._wrote_all = False
        # The `request` that was passed to `begin`, while the call waits for a free stream.
        self._request: Any = None
        self._deadline: asyncio.Handle | None = None
        # When `_deadline` is due. For a very short delay, uvloop returns a handle that does not know it.
        self._deadline_at = 0.0
        if timeout is not None:
            loop = asyncio.get_running_loop()
            self._deadline_at = loop.time() + timeout
            self._deadline = loop.call_later(max(0.0, timeout), self._expire)

    # The public methods from here to `end` are for `Http2Channel` and `ClientConnection`.

    def connect_first(self, request: Any) -> None:
        """Begins the call once the channel is connected."""
        self._starting = asyncio.get_running_loop().create_task(self._connect(request))

    async def _connect(self, request: Any) -> None:
        try:
            connection = await self._channel.get_connection()
        except CallError as error:
            self.fail(error)
            return
        except asyncio.CancelledError:
            self.end(Code.CANCELLED, "the channel was closed")
            return
        if self._code is None:
            self.begin(connection, request)

    def begin(self, connection: ClientConnection, request: Any) -> None:
        """Sends the call as soon as the connection has a free stream.

        `request` is the encoded message. If the method streams its requests, it is an iterable of messages,
        or None if the caller will use `write`.
        """
        self._request = request
        self._connection = connection
        connection.when_stream_is_free(self._send)

    def _send(self) -> None:
        connection = self._connection
        request = self._request
        assert connection is not None
        if self._code is not None:
            return
        # The connection may have begun to close while the call waited for a stream.
        if not connection.accepts_calls:
            self.end(Code.UNAVAILABLE, causes.CLOSED, sent=False)
            return
        method = self._method
        self._request = None
        block = method.fixed_headers
        if self._timeout is not None or self._metadata:
            try:
                block += per_call_request_block(self._timeout, self._metadata)
            except ValueError as error:
                self.end(Code.INTERNAL, f"metadata that HTTP cannot carry: {error}", sent=False)
                return
        stream = self._stream = connection.sender.open()
        stream.owner = self
        self._messages = MessageBuffer(
            connection.sender,
            stream,
            RESPONSE_BYTES_MAX,
            single=not method.streams_responses,
            compressible=True,
        )
        connection.sender.send_headers(stream, block)
        if not method.streams_requests:
            if self._check_size(len(request)):
                connection.sender.send_data(stream, framed(request, self._compresses), end=True)
        elif request is not None:
            self._writing = connection.loop.create_task(self._write_all(request))
        self._wake()
        if len(connection.http2.streams) == 1:
            # The connection was idle, and the server may have closed it meanwhile. Flush only after the event
            # loop has polled the socket. If it is closed, the call then fails before anything was written, so
            # it is safe to retry.
            connection.flush_after_poll()
        else:
            connection.flush_soon()

    def _check_size(self, size: int) -> bool:
        """Returns whether a request of this size is allowed, and fails the call if it is not."""
        limit = self._channel.request_bytes_max
        if size > limit:
            self.end(
                Code.RESOURCE_EXHAUSTED,
                f"Sent message larger than max ({size} vs. {limit})",
                reset=ErrorCode.CANCEL,
            )
        return size <= limit

    async def _write_all(self, requests: AsyncIterable[Any] | Iterable[Any]) -> None:
        try:
            if isinstance(requests, AsyncIterable):
                async for request in requests:
                    await self.write(request)
            else:
                for request in requests:
                    await self.write(request)
            await self.done_writing()
        except CallError:
            # The call has ended, and the task that reads the responses gets the error.
            return
        except Exception as error:  # noqa: BLE001 - the caller's iterator failed, and its call with it
            self.end(Code.CANCELLED, f"the requests failed: {error!r}", reset=ErrorCode.CANCEL)

    def receive_fields(self, block: HeaderBlock, ended: bool) -> None:
        """Handles a block of HTTP/2 header fields: the response headers, or the trailers if `ended`."""
        if not ended:
            if self._response_headers is not None:
                raise StreamFailure(ErrorCode.PROTOCOL_ERROR, "headers in the middle of a call")
            self._response_headers = parse_response_headers(block)
            self._wake()
            return
        if self._response_headers is None:
            # In gRPC's Trailers-Only response, one block is both the headers and the trailers.
            self._response_headers = ResponseHeaders(block.fields)
            trailers = Trailers(block.fields, first=True)
        else:
            trailers = parse_trailers(block)
        # If the response is not gRPC, as with an HTTP error, the headers' `code` is the status to report.
        if self._response_headers.code is not None and not trailers.has_status:
            self.end(self._response_headers.code, self._response_headers.details)
            return
        self._trailing = trailers.metadata
        if trailers.code is Code.OK:
            assert self._messages is not None
            try:
                # Raises if the last message is incomplete, or a unary response is missing.
                self._messages.end()
            except BadMessage as bad:
                self.end(bad.code, bad.reason)
                return
        # end() resets the stream if this client is still sending: some servers leave it open.
        self.end(trailers.code, trailers.details)

    def receive(self, data: bytes, ended: bool) -> None:
        """Handles a DATA frame of the response."""
        assert self._connection is not None
        assert self._stream is not None
        assert self._messages is not None
        if self._response_headers is None:
            raise StreamFailure(ErrorCode.PROTOCOL_ERROR, "data without headers")
        if self._response_headers.code is not None:
            # Discard the body of an HTTP error. `consumed` gives its bytes back to the flow-control window.
            self._connection.sender.consumed(self._stream, len(data))
        else:
            try:
                self._messages.receive(data)
            except BadMessage as bad:
                self.end(bad.code, bad.reason, reset=ErrorCode.CANCEL)
                return
            if self._messages and self._method.streams_responses:
                self._wake()
        if ended:
            self.end(
                self._response_headers.code or Code.INTERNAL,
                self._response_headers.details or "the server ended the call without a status",
            )

    def on_writable(self) -> None:
        """Wakes `write`, whose queued data has been sent."""
        if self._writable is not None and not self._writable.done():
            self._writable.set_result(None)

    def on_reset(self, code: ErrorCode) -> None:
        """Handles a reset of the stream, which ends the call without a status from the server."""
        if code is ErrorCode.CANCEL and self._deadline is not None:
            left = self._deadline_at - asyncio.get_running_loop().time()
            if left < _TIMER_TOLERANCE_SECONDS:
                # The server enforces the deadline too, and its timer has fired first.
                self._expire()
                return
        self.end(
            BY_RST_STREAM_ERROR.get(code, Code.INTERNAL),
            f"the server has reset the call: {code.name}",
            sent=code is not ErrorCode.REFUSED_STREAM,
        )

    def fail(self, error: CallError) -> None:
        """Ends a call that could not be started."""
        self.end(error.code, error.details, sent=error.sent)

    def end(
        self, code: Code, details: str, *, sent: bool = True, reset: ErrorCode = ErrorCode.CANCEL
    ) -> None:
        """Ends the call, unless it has ended, and resets its stream if that is still open.

        `sent=False` means that the server has certainly not processed the request.
        """
        if self._code is None:
            if self._connection is not None and self._stream is not None:
                # Break the reference cycle, so that the call's memory is freed at once.
                self._stream.owner = None
                if self._stream.id in self._connection.http2.streams:
                    self._connection.sender.reset(self._stream, reset)
                    self._connection.flush_soon()
            self._finish(code, details, sent=sent and self._stream is not None)

    def _finish(self, code: Code, details: str, *, sent: bool) -> None:
        self._code = code
        if code is not Code.OK:
            self._error = CallError(
                code,
                details,
                initial_metadata=() if self._response_headers is None else self._response_headers.metadata,
                trailing_metadata=self._trailing,
                sent=sent,
            )
        if self._deadline is not None:
            self._deadline.cancel()
        for task in (self._writing, self._starting):
            if task is not None and task is not asyncio.current_task():
                task.cancel()
        self._wake()
        self.on_writable()
        self._channel.calls.discard(self)
        if self._connection is not None:
            self._connection.stream_ended()
        callbacks, self._callbacks = self._callbacks, []
        for callback in callbacks:
            callback(self)

    def _expire(self) -> None:
        self.end(Code.DEADLINE_EXCEEDED, causes.TIMED_OUT)

    def _wake(self) -> None:
        waiters, self._waiters = self._waiters, []
        for waiter in waiters:
            if not waiter.done():
                waiter.set_result(None)

    async def _wait_for_progress(self) -> None:
        """Waits for any progress of the call. If the waiting task is cancelled, the call is cancelled too."""
        waiter = asyncio.get_running_loop().create_future()
        self._waiters.append(waiter)
        try:
            await waiter
        except asyncio.CancelledError:
            self.cancel()
            raise

    # The public methods from here on are for the application code that has made the call.

    def __await__(self) -> Generator[Any, None, Any]:
        return self._response().__await__()

    async def _response(self) -> Any:
        while self._code is None:
            await self._wait_for_progress()
        if self._error is not None:
            raise self._error
        if self._messages:
            self._unary_response = self._take()
        return self._unary_response

    def _take(self) -> Any:
        """Removes the oldest buffered response, and returns it parsed. Raises: CallError."""
        assert self._messages is not None
        try:
            message = parsed(self._messages.take(), self._method.decode)
        except BadMessage as bad:
            self.end(bad.code, bad.reason)
            self._error = self._error or CallError(bad.code, bad.reason)
            raise self._error from None
        # Taking a message may have queued a WINDOW_UPDATE frame.
        if self._connection is not None and self._connection.sender.has_output:
            self._connection.flush_soon()
        return message

    def __aiter__(self) -> AsyncIterator[Any]:
        return self

    async def __anext__(self) -> Any:
        message = await self.read()
        if message is EOF:
            raise StopAsyncIteration
        return message

    async def read(self) -> Any:
        while not self._messages:
            if self._code is not None:
                if self._error is not None:
                    raise self._error
                return EOF
            await self._wait_for_progress()
        return self._take()

    async def write(self, message: Any) -> None:
        data = message if self._method.encode is None else self._method.encode(message)
        while self._stream is None and self._code is None:
            await self._wait_for_progress()
        if self._code is None and self._wrote_all:
            raise asyncio.InvalidStateError("write() after done_writing()")
        if self._code is None and self._check_size(len(data)):
            assert self._connection is not None
            assert self._stream is not None
            fits_window = self._connection.sender.send_data(self._stream, framed(data, self._compresses))
            self._connection.flush_soon()
            # Data that exceeds the flow-control window is queued. Wait until it has been sent.
            if not fits_window:
                self._writable = self._connection.loop.create_future()
                await self._writable
        if self._code is not None:
            raise self._error or CallError(Code.OK, "the call has ended")

    async def done_writing(self) -> None:
        while self._stream is None and self._code is None:
            await self._wait_for_progress()
        if self._code is None and not self._wrote_all:
            self._wrote_all = True
            assert self._connection is not None
            assert self._stream is not None
            self._connection.sender.send_data(self._stream, b"", end=True)
            self._connection.flush_soon()

    async def initial_metadata(self) -> Metadata:
        while self._response_headers is None and self._code is None:
            await self._wait_for_progress()
        if self._response_headers is None and self._error is not None:
            raise self._error
        return () if self._response_headers is None else self._response_headers.metadata

    async def trailing_metadata(self) -> Metadata:
        while self._code is None:
            await self._wait_for_progress()
        return self._trailing

    async def code(self) -> Code:
        while self._code is None:
            await self._wait_for_progress()
        return self._code

    def done(self) -> bool:
        return self._code is not None

    def cancel(self) -> bool:
        if self._code is not None:
            return False
        self.end(Code.CANCELLED, "the caller has cancelled the call")
        return True

    def add_done_callback(self, callback: Callable[[Any], None]) -> None:
        if self._code is None:
            self._callbacks.append(callback)
        else:
            callback(self)
