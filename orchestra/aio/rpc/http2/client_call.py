"""The client's end of a call: it sends requests, and keeps responses until the caller reads them."""

import asyncio
from collections.abc import AsyncIterable, AsyncIterator, Callable, Generator, Iterable
from typing import Any, Final, NamedTuple, Protocol

from orchestra.aio.http2.connection import Stream
from orchestra.aio.http2.errors import ErrorCode, StreamFailure
from orchestra.aio.http2.grpc.heads import ResponseHead, Trailers, request_block_rest, response_head, trailers
from orchestra.aio.http2.grpc.inbox import Inbox
from orchestra.aio.http2.grpc.messages import BadMessage, framed, parsed
from orchestra.aio.http2.grpc.metadata import COMPRESSED, Metadata
from orchestra.aio.http2.grpc.status import BY_RESET, Code
from orchestra.aio.http2.hpack import Fields
from orchestra.aio.rpc import causes
from orchestra.aio.rpc.contract import EOF, CallError
from orchestra.aio.rpc.http2.client_connection import ClientConnection
from orchestra.aio.rpc.limits import RESPONSE_BYTES_MAX

# Timers of two ends are not more exact than this.
_TIMER_SECONDS: Final = 0.002


class ClientMethod(NamedTuple):
    """What all calls of a method share. head: the part of the header block that is always the same."""

    path: str
    head: bytes
    encode: Callable[[Any], bytes] | None
    decode: Callable[[bytes], Any] | None
    streams_requests: bool
    streams_responses: bool


class _Channel(Protocol):
    """What a call needs of its channel."""

    request_bytes_max: int
    calls: "set[ClientCall]"

    async def link(self) -> ClientConnection: ...


class ClientCall:
    """A call, as its caller sees it: see contract.Call."""

    __slots__ = (
        "__weakref__", "_answer", "_callbacks", "_channel", "_code", "_deadline", "_error", "_head", "_inbox",
        "_link", "_metadata", "_method", "_packs", "_request", "_room", "_starting", "_stream", "_timeout",
        "_trailing", "_waiters", "_writing", "_wrote_all",
    )  # fmt: skip

    def __init__(
        self, channel: _Channel, method: ClientMethod, timeout: float | None, metadata: Metadata
    ) -> None:
        self._channel = channel
        self._method = method
        self._timeout = timeout
        self._metadata = metadata
        self._packs = COMPRESSED in metadata
        self._link: ClientConnection | None = None
        self._stream: Stream | None = None
        self._inbox: Inbox | None = None
        # The response of a unary call, once it was awaited.
        self._answer: Any = None
        self._head: ResponseHead | None = None
        self._trailing: Metadata = ()
        self._error: CallError | None = None
        # The status, once the call has ended.
        self._code: Code | None = None
        self._waiters: list[asyncio.Future[None]] = []
        self._room: asyncio.Future[None] | None = None
        self._callbacks: list[Callable[[Any], None]] = []
        self._starting: asyncio.Task[None] | None = None
        self._writing: asyncio.Task[None] | None = None
        self._wrote_all = False
        self._request: Any = None
        self._deadline: asyncio.TimerHandle | None = None
        if timeout is not None:
            self._deadline = asyncio.get_running_loop().call_later(max(0.0, timeout), self._expire)

    # The channel and the connection call these.

    def connect_first(self, request: Any) -> None:
        """Begins once the channel is connected."""
        self._starting = asyncio.get_running_loop().create_task(self._connect(request))

    async def _connect(self, request: Any) -> None:
        try:
            link = await self._channel.link()
        except CallError as error:
            self.fail(error)
            return
        except asyncio.CancelledError:
            self.end(Code.CANCELLED, "the channel was closed")
            return
        if self._code is None:
            self.begin(link, request)

    def begin(self, link: ClientConnection, request: Any) -> None:
        """Sends the call. request: the encoded message, or an iterator of messages."""
        self._request = request
        self._link = link
        link.when_free(self._send)

    def _send(self) -> None:
        link = self._link
        request = self._request
        assert link is not None
        if self._code is not None:
            return
        if not link.takes_calls:
            self.end(Code.UNAVAILABLE, causes.CLOSED, sent=False)
            return
        method = self._method
        self._request = None
        block = method.head
        if self._timeout is not None or self._metadata:
            try:
                block += request_block_rest(self._timeout, self._metadata)
            except ValueError as error:
                self.end(Code.INTERNAL, f"metadata that HTTP cannot carry: {error}", sent=False)
                return
        stream = self._stream = link.sender.open()
        stream.owner = self
        self._inbox = Inbox(
            link.sender, stream, RESPONSE_BYTES_MAX, single=not method.streams_responses, compressible=True
        )
        link.sender.send_headers(stream, block)
        if not method.streams_requests:
            if self._fits(len(request)):
                link.sender.send_data(stream, framed(request, self._packs), end=True)
        elif request is not None:
            self._writing = link.loop.create_task(self._write_all(request))
        self._wake()
        if len(link.http2.streams) == 1:
            link.send_first()
        else:
            link.flush_soon()

    def _fits(self, size: int) -> bool:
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
            # The call has ended; whoever reads gets the error.
            return
        except Exception as error:  # noqa: BLE001 - the caller's iterator failed, and its call with it
            self.end(Code.CANCELLED, f"the requests failed: {error!r}", reset=ErrorCode.CANCEL)

    def receive_fields(self, block: Fields, ended: bool) -> None:
        """The server has sent its headers or the status."""
        if not ended:
            if self._head is not None:
                raise StreamFailure(ErrorCode.PROTOCOL_ERROR, "headers in the middle of a call")
            self._head = response_head(block)
            self._wake()
            return
        if self._head is None:
            self._head = ResponseHead(block.fields)
            found = Trailers(block.fields, first=True)
        else:
            found = trailers(block)
        if self._head.code is not None and not found.has_status:
            self.end(self._head.code, self._head.details)
            return
        self._trailing = found.metadata
        if found.code is Code.OK:
            assert self._inbox is not None
            try:
                self._inbox.end()
            except BadMessage as bad:
                self.end(bad.code, bad.reason)
                return
        # end() resets the stream if this client is still sending: some servers leave it open.
        self.end(found.code, found.details)

    def receive(self, data: bytes, ended: bool) -> None:
        """The server has sent data."""
        assert self._link is not None
        assert self._stream is not None
        assert self._inbox is not None
        if self._head is None:
            raise StreamFailure(ErrorCode.PROTOCOL_ERROR, "data without headers")
        if self._head.code is not None:
            # The page of an HTTP error.
            self._link.sender.consumed(self._stream, len(data))
        else:
            try:
                self._inbox.receive(data)
            except BadMessage as bad:
                self.end(bad.code, bad.reason, reset=ErrorCode.CANCEL)
                return
            if self._inbox and self._method.streams_responses:
                self._wake()
        if ended:
            self.end(
                self._head.code or Code.INTERNAL,
                self._head.details or "the server ended the call without a status",
            )

    def has_room(self) -> None:
        """What write() waits for has been sent."""
        if self._room is not None and not self._room.done():
            self._room.set_result(None)

    def was_reset(self, code: ErrorCode) -> None:
        """The server has ended the call without a status."""
        if code is ErrorCode.CANCEL and self._deadline is not None:
            left = self._deadline.when() - asyncio.get_running_loop().time()
            if left < _TIMER_SECONDS:
                # The server keeps the deadline too, and its timer was first.
                self._expire()
                return
        self.end(
            BY_RESET.get(code, Code.INTERNAL),
            f"the server has reset the call: {code.name}",
            sent=code is not ErrorCode.REFUSED_STREAM,
        )

    def fail(self, error: CallError) -> None:
        """The call never began."""
        self.end(error.code, error.details, sent=error.sent)

    def end(
        self, code: Code, details: str, *, sent: bool = True, reset: ErrorCode = ErrorCode.CANCEL
    ) -> None:
        """Ends the call, and resets its stream if that is open."""
        if self._code is None:
            if self._link is not None and self._stream is not None:
                # Without this cycle, the call's memory is freed at once.
                self._stream.owner = None
                if self._stream.id in self._link.http2.streams:
                    self._link.sender.reset(self._stream, reset)
                    self._link.flush_soon()
            self._finish(code, details, sent=sent and self._stream is not None)

    def _finish(self, code: Code, details: str, *, sent: bool) -> None:
        self._code = code
        if code is not Code.OK:
            self._error = CallError(
                code,
                details,
                initial_metadata=() if self._head is None else self._head.metadata,
                trailing_metadata=self._trailing,
                sent=sent,
            )
        if self._deadline is not None:
            self._deadline.cancel()
        for task in (self._writing, self._starting):
            if task is not None and task is not asyncio.current_task():
                task.cancel()
        self._wake()
        self.has_room()
        self._channel.calls.discard(self)
        if self._link is not None:
            self._link.stream_ended()
        callbacks, self._callbacks = self._callbacks, []
        for callback in callbacks:
            callback(self)

    def _expire(self) -> None:
        self.end(Code.DEADLINE_EXCEEDED, causes.SILENT)

    def _wake(self) -> None:
        waiters, self._waiters = self._waiters, []
        for waiter in waiters:
            if not waiter.done():
                waiter.set_result(None)

    async def _changed(self) -> None:
        """Returns when something has arrived. A caller that is cancelled meanwhile cancels the call."""
        waiter = asyncio.get_running_loop().create_future()
        self._waiters.append(waiter)
        try:
            await waiter
        except asyncio.CancelledError:
            self.cancel()
            raise

    # The caller calls these.

    def __await__(self) -> Generator[Any, None, Any]:
        return self._response().__await__()

    async def _response(self) -> Any:
        while self._code is None:
            await self._changed()
        if self._error is not None:
            raise self._error
        if self._inbox:
            self._answer = self._take()
        return self._answer

    def _take(self) -> Any:
        """The next message."""
        assert self._inbox is not None
        try:
            message = parsed(self._inbox.take(), self._method.decode)
        except BadMessage as bad:
            self.end(bad.code, bad.reason)
            self._error = self._error or CallError(bad.code, bad.reason)
            raise self._error from None
        if self._link is not None and self._link.sender.has_output:
            self._link.flush_soon()
        return message

    def __aiter__(self) -> AsyncIterator[Any]:
        return self

    async def __anext__(self) -> Any:
        message = await self.read()
        if message is EOF:
            raise StopAsyncIteration
        return message

    async def read(self) -> Any:
        while not self._inbox:
            if self._code is not None:
                if self._error is not None:
                    raise self._error
                return EOF
            await self._changed()
        return self._take()

    async def write(self, message: Any) -> None:
        data = message if self._method.encode is None else self._method.encode(message)
        while self._stream is None and self._code is None:
            await self._changed()
        if self._code is None and self._wrote_all:
            raise asyncio.InvalidStateError("write() after done_writing()")
        if self._code is None and self._fits(len(data)):
            assert self._link is not None
            assert self._stream is not None
            sent = self._link.sender.send_data(self._stream, framed(data, self._packs))
            self._link.flush_soon()
            if not sent:
                self._room = self._link.loop.create_future()
                await self._room
        if self._code is not None:
            raise self._error or CallError(Code.OK, "the call has ended")

    async def done_writing(self) -> None:
        while self._stream is None and self._code is None:
            await self._changed()
        if self._code is None and not self._wrote_all:
            self._wrote_all = True
            assert self._link is not None
            assert self._stream is not None
            self._link.sender.send_data(self._stream, b"", end=True)
            self._link.flush_soon()

    async def initial_metadata(self) -> Metadata:
        while self._head is None and self._code is None:
            await self._changed()
        if self._head is None and self._error is not None:
            raise self._error
        return () if self._head is None else self._head.metadata

    async def trailing_metadata(self) -> Metadata:
        while self._code is None:
            await self._changed()
        return self._trailing

    async def code(self) -> Code:
        while self._code is None:
            await self._changed()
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
