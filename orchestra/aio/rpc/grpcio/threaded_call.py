"""Adapts a call of grpcio's synchronous API to the interface `Call` of `rpc.contract`.

grpcio reports a call's end from a thread of its own, and takes streamed requests from an iterator in another.
Reading a streamed response blocks, so such a call has a third thread. All other state belongs to the event
loop.
"""

import asyncio
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Generator, Iterator
from functools import partial
from queue import SimpleQueue
from typing import Any, TypeVar

import grpc

from orchestra.aio.rpc.contract import EOF, CallError, Code, Metadata
from orchestra.aio.rpc.daemon_thread import DaemonThread
from orchestra.aio.rpc.grpcio.errors import metadata_of, status_of
from orchestra.aio.rpc.grpcio.process_state import OPEN_CALLS

T = TypeVar("T")


class ThreadedCall:
    """A caller's view of one call. Streamed requests are sent with `write`, not given as an iterator.

    begin: starts grpcio's call with a request or an iterator of requests, or raises CallError.
    """

    def __init__(
        self, begin: Callable[[Any], Awaitable[Any]], request: Any, *, streams_requests: bool
    ) -> None:
        self._loop = asyncio.get_running_loop()
        # grpcio's call, once it has begun.
        self._call: Any = None
        # How the call has ended. A success has the code OK.
        self._status: asyncio.Future[CallError] = self._loop.create_future()
        # Each request to stream, with the future that tells that it has been sent. None ends the stream.
        self._requests: SimpleQueue[tuple[Any, asyncio.Future[None]] | None] = SimpleQueue()
        self._is_done_writing = False
        self._reader: DaemonThread | None = None
        if streams_requests:
            if request is not None:
                raise TypeError("this channel takes streamed requests only through write()")
            request = self._stream_requests()
        self._beginning = self._loop.create_task(self._begin(begin, request))

    async def _begin(self, begin: Callable[[Any], Awaitable[Any]], request: Any) -> None:
        OPEN_CALLS[self] = os.getpid()
        try:
            self._call = await begin(request)
        except CallError as error:
            self._end(error)
        except ValueError as error:
            # grpcio refuses metadata with illegal characters.
            self._end(CallError(Code.INVALID_ARGUMENT, str(error)))
        else:
            self._call.add_done_callback(lambda _: self._loop.call_soon_threadsafe(self._on_finished))
        finally:
            if self._call is None:
                del OPEN_CALLS[self]

    def _on_finished(self) -> None:
        del OPEN_CALLS[self]
        # The status lacks the response's headers, which grpcio may deliver later.
        self._end(status_of(self._call))

    def _end(self, status: CallError) -> None:
        if not self._status.done():
            self._status.set_result(status)
            self._requests.put(None)
            if self._reader is not None:
                self._reader.stop()

    def _stream_requests(self) -> Iterator[Any]:
        """Yields the requests in grpcio's thread, which asks for the next when it has sent the last."""
        for message, sent in iter(self._requests.get, None):
            yield message
            self._loop.call_soon_threadsafe(sent.set_result, None)

    async def _cancelling(self, waiting: Awaitable[T]) -> T:
        """Waits, and cancels the call if the waiting task is cancelled."""
        try:
            return await waiting
        except asyncio.CancelledError:
            self.cancel()
            raise

    async def _begun(self) -> Any:
        """Returns grpcio's call. Raises: CallError if the call has ended before it began."""
        if self._call is None:
            await self._cancelling(asyncio.wait((self._beginning,)))
            if not self._beginning.cancelled():
                self._beginning.result()
        if self._call is None:
            raise self._status.result()
        return self._call

    async def _ended(self) -> CallError:
        return await asyncio.shield(self._status)

    async def _raise_if_failed(self) -> None:
        status = await self._cancelling(self._ended())
        if status.code is not Code.OK:
            raise status

    def __await__(self) -> Generator[Any, None, Any]:
        return self._response().__await__()

    async def _response(self) -> Any:
        call = await self._begun()
        await self._raise_if_failed()
        return call.result()

    def __aiter__(self) -> AsyncIterator[Any]:
        return self

    async def __anext__(self) -> Any:
        message = await self.read()
        if message is EOF:
            raise StopAsyncIteration
        return message

    async def read(self) -> Any:
        call = await self._begun()
        if not self.done():
            self._reader = self._reader or DaemonThread("orchestra-stream")
            message = await self._cancelling(self._reader.run(partial(_next_message, call)))
            if message is not EOF:
                return message
        # grpcio reports a call's end only after its last message has been read.
        await self._raise_if_failed()
        return EOF

    async def write(self, message: Any) -> None:
        await self._begun()
        if self._is_done_writing:
            raise asyncio.InvalidStateError("a request was written after the last")
        if not self.done():
            sent: asyncio.Future[None] = self._loop.create_future()
            self._requests.put((message, sent))
            either: tuple[asyncio.Future[Any], ...] = (sent, self._status)
            await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
            if sent.done():
                return
        raise self._status.result()

    async def done_writing(self) -> None:
        self._is_done_writing = True
        self._requests.put(None)

    async def initial_metadata(self) -> Metadata:
        call = await self._begun()
        with DaemonThread("orchestra-headers") as thread:
            metadata = metadata_of(await thread.run(call.initial_metadata))
        if call.done():
            await self._raise_if_failed()
        return metadata

    async def trailing_metadata(self) -> Metadata:
        return (await self._ended()).trailing_metadata

    async def code(self) -> Code:
        return (await self._ended()).code

    def done(self) -> bool:
        return self._status.done()

    def cancel(self) -> bool:
        if self.done():
            return False
        if self._call is None:
            self._beginning.cancel()
        else:
            self._call.cancel()
        self._end(CallError(Code.CANCELLED, "the call was cancelled", sent=self._call is not None))
        return True

    def add_done_callback(self, callback: Callable[[Any], None]) -> None:
        if self.done():
            callback(self)
        else:
            self._status.add_done_callback(lambda _: callback(self))


def _next_message(call: Iterator[Any]) -> Any:
    """Blocks until the next response. Returns EOF when the call has ended, with whichever status."""
    try:
        return next(call, EOF)
    except grpc.RpcError:
        return EOF
