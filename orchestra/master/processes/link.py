"""The link: remote procedure calls in both directions between a master's parent process and one child.

A master (a control plane server) may run as several processes. The parent then keeps the key-value store. Its
children, which serve the API or run the controllers, read and write the store through their links.

A link runs over a socket pair that only its two processes hold, so it needs no credentials and can carry
pickled values. All messages of one event loop iteration are sent as one frame, with one pickle and one system
call. A frame is an 8-byte length, followed by the pickled pair (trailer, list of messages). The trailer is an
optional value, such as the store's current revision, which the receiver handles after the frame's messages.

Each side has a "service", the object whose methods the peer may call. Callers give the method's name as a
string, so search for that string when you rename a method.
"""

import asyncio
import dataclasses
import io
import itertools
import pickle
import struct
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from operator import attrgetter
from typing import Any, Final, Self, cast

from orchestra.base.errors import InternalError, OrchestraError
from orchestra.base.log import get_logger
from orchestra.store.kv.contract import StoreUnavailable, WatchBatch
from orchestra.store.mvcc import model

log = get_logger("processes")

_LENGTH: Final = struct.Struct("=Q")
# A message is a tuple that begins with its kind and the id of its call or stream. The caller sends:
#   (_NOTIFY, 0, method, arguments)   calls a function, without a response
#   (_CALL, id, method, arguments)    awaits a coroutine
#   (_OPEN, id, method, arguments)    starts an async generator
#   (_MORE, id)                       requests the generator's next item
#   (_CANCEL, id)                     cancels the coroutine or the generator
# The peer answers:
#   (_ITEM, id, item)                 an item of the generator
#   (_DONE, id, result)               the coroutine's result, or the end of the generator
#   (_FAILED, id, (class, args, attributes))   an exception
_NOTIFY, _CALL, _OPEN, _MORE, _CANCEL, _ITEM, _DONE, _FAILED = range(8)
_PEER_EXITED: Final = "another process of this master has ended"


def _reducer(cls: type) -> Callable[[Any], tuple[type, Any]]:
    """Returns a pickle reducer that rebuilds a dataclass from the tuple of its field values."""
    values = attrgetter(*(each.name for each in dataclasses.fields(cls)))
    return lambda value: (cls, values(value))


# Reducers for the dataclasses of the store's requests, results and events. Pickle's default for a dataclass
# with slots takes three times as long. Classes with one field are left out, because `attrgetter` returns no
# tuple for them.
_REDUCERS: Final = {
    cls: _reducer(cls)
    for cls in (WatchBatch, *vars(model).values())
    if isinstance(cls, type) and dataclasses.is_dataclass(cls) and len(dataclasses.fields(cls)) > 1
}


class LinkStream:
    """An async iterator over the items of a generator that runs in the peer.

    The peer sends the next item only after the previous one has been read here.
    """

    def __init__(self, link: "ProcessLink", id_: int) -> None:
        self.id = id_
        self._link = link
        self._items: list[Any] = []
        # What iteration raises after the last item: an error, or StopAsyncIteration. None while open.
        self._end: BaseException | None = None
        self._waiter: asyncio.Future[None] | None = None

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Any:
        while not self._items:
            if self._end is not None:
                raise self._end
            self._waiter = asyncio.get_running_loop().create_future()
            await self._waiter
        self._link.send((_MORE, self.id))
        return self._items.pop()

    @property
    def has_item(self) -> bool:
        """Whether an item has arrived that has not been read."""
        return bool(self._items)

    def put(self, item: Any) -> None:
        """Adds an item that has arrived over the link."""
        self._items.append(item)
        self._wake()

    def end(self, error: BaseException) -> None:
        """Ends the stream. Iteration raises `error` after the last item."""
        self._end = error
        self._wake()

    def close(self) -> None:
        """Cancels the peer's generator, and ends an iteration that is waiting. Safe to call twice."""
        self._link.cancel(self.id)
        self._items.clear()
        self.end(StopAsyncIteration())

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)


class ProcessLink(asyncio.Protocol):
    """One side of a link. It calls the peer's service, and serves the peer's calls with `service`.

    A service has plain functions for `notify`, coroutines for `call`, and async generators for `open_stream`.
    An OrchestraError or OSError keeps its class on the way to the caller. Once the socket is closed, the
    event `lost` is set, calls and streams raise StoreUnavailable, and notifications are dropped.
    """

    def __init__(self, service: object = None) -> None:
        self.service = service
        # The link's user may replace these two. `make_trailer` returns the trailer of a frame that is being
        # sent. `on_trailer` gets a received frame's trailer, unless that is None, after its messages.
        self.make_trailer: Callable[[], Any] = lambda: None
        self.on_trailer: Callable[[Any], None] = lambda trailer: None
        self.lost = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._outgoing: list[tuple[Any, ...]] = []
        self._received = bytearray()
        self._ids = itertools.count(1)
        # The pending calls and open streams that this side has started, by id.
        self._calls: dict[int, asyncio.Future[Any]] = {}
        self._streams: dict[int, LinkStream] = {}
        # The tasks that serve the peer's calls and streams, by the peer's id.
        self._serving: dict[int, asyncio.Task[None]] = {}
        # For each stream served here: a future that completes when the peer has read the latest item.
        self._unread: dict[int, asyncio.Future[None]] = {}

    def notify(self, method: str, *arguments: object) -> None:
        """Calls a method of the peer without waiting for a response."""
        self.send((_NOTIFY, 0, method, arguments))

    async def call(self, method: str, *arguments: object) -> Any:
        """Calls a method of the peer, and returns its result. Cancelling the caller cancels the method."""
        if self.lost.is_set():
            raise StoreUnavailable(_PEER_EXITED)
        id_ = next(self._ids)
        answer = self._calls[id_] = self._loop.create_future()
        self.send((_CALL, id_, method, arguments))
        try:
            return await answer
        except asyncio.CancelledError:
            self.cancel(id_)
            raise

    def open_stream(self, method: str, *arguments: object) -> LinkStream:
        """Starts a generator in the peer. The caller must close the stream, or read it to its end."""
        stream = LinkStream(self, next(self._ids))
        if self.lost.is_set():
            stream.end(StoreUnavailable(_PEER_EXITED))
        else:
            self._streams[stream.id] = stream
            self.send((_OPEN, stream.id, method, arguments))
        return stream

    async def items(self, method: str, *arguments: object) -> AsyncGenerator[Any, None]:
        """Yields the items of a generator in the peer, and closes the stream afterwards."""
        stream = self.open_stream(method, *arguments)
        try:
            async for item in stream:
                yield item
        finally:
            stream.close()

    def cancel(self, id_: int) -> None:
        """Cancels a call or a stream that this side has started, unless it has ended."""
        if self._calls.pop(id_, None) or self._streams.pop(id_, None):
            self.send((_CANCEL, id_))

    def send(self, message: tuple[Any, ...]) -> None:
        """Queues a message. The queue is sent in the next event loop iteration."""
        if not self._outgoing:
            self._loop.call_soon(self._flush)
        self._outgoing.append(message)

    def close(self) -> None:
        """Closes the link after what is queued has been sent."""
        self._flush()
        if self._transport is not None:
            self._transport.close()

    def _flush(self) -> None:
        messages, self._outgoing = self._outgoing, []
        if not messages or self._transport is None or self._transport.is_closing():
            return
        frame = io.BytesIO()
        frame.seek(_LENGTH.size)
        pickler = pickle.Pickler(frame, pickle.HIGHEST_PROTOCOL)
        pickler.dispatch_table = _REDUCERS
        try:
            pickler.dump((self.make_trailer(), messages))
        except Exception:
            # Callers would wait for these messages forever, so break the link. The child process then exits,
            # and the parent starts a new one.
            self._transport.abort()
            raise
        size = frame.tell() - _LENGTH.size
        frame.seek(0)
        frame.write(_LENGTH.pack(size))
        self._transport.write(frame.getvalue())

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)

    def connection_lost(self, error: Exception | None) -> None:
        self.lost.set()
        for id_ in (*self._calls, *self._streams):
            self._end(id_, StoreUnavailable(_PEER_EXITED))
        for task in self._serving.values():
            task.cancel()

    def data_received(self, data: bytes) -> None:
        received = self._received
        received += data
        while len(received) >= _LENGTH.size:
            end = _LENGTH.size + _LENGTH.unpack_from(received)[0]
            if len(received) < end:
                return
            with memoryview(received) as view:
                trailer, messages = pickle.loads(view[_LENGTH.size : end])
            del received[:end]
            for message in messages:
                self._handle_message(*message)
            if trailer is not None:
                self.on_trailer(trailer)

    def _handle_message(
        self, kind: int, id_: int, value: Any = None, arguments: tuple[Any, ...] = ()
    ) -> None:
        """Handles one message. Depending on `kind`, `value` is a method name, item, result or exception."""
        if kind == _DONE:
            if (answer := self._calls.pop(id_, None)) is None:
                # The id is that of a stream, or of a call that was cancelled.
                self._end(id_, StopAsyncIteration())
            elif not answer.done():
                answer.set_result(value)
        elif kind in (_CALL, _OPEN):
            self._serving[id_] = self._loop.create_task(self._serve(kind, id_, value, arguments))
        elif kind == _ITEM:
            if (stream := self._streams.get(id_)) is not None:
                stream.put(value)
        elif kind == _MORE:
            unread = self._unread.pop(id_, None)
            if unread is not None and not unread.done():
                unread.set_result(None)
        elif kind == _NOTIFY:
            # Deferred, so that the tasks of earlier messages start first.
            self._loop.call_soon(getattr(self.service, value), *arguments)
        elif kind == _CANCEL:
            if (task := self._serving.get(id_)) is not None:
                # Deferred, because a task that is cancelled before it has started never runs. If a caller
                # requests a store write and cancels it at once, the write must still be submitted, as it is
                # when caller and store are in one process.
                self._loop.call_soon(task.cancel)
        else:
            # _FAILED. Bypass the constructor, whose parameters may differ from the exception's `args`.
            cls, args, fields = value
            error = cls.__new__(cls, *args)
            vars(error).update(fields)
            self._end(id_, error)

    def _end(self, id_: int, error: BaseException) -> None:
        """Ends a stream, or fails a call, with `error`."""
        if (stream := self._streams.pop(id_, None)) is not None:
            stream.end(error)
            return
        answer = self._calls.pop(id_, None)
        if answer is not None and not answer.done():
            answer.set_exception(error)

    async def _serve(self, kind: int, id_: int, method: str, arguments: tuple[Any, ...]) -> None:
        try:
            work = getattr(self.service, method)(*arguments)
            if kind == _CALL:
                result = await work
            else:
                await self._send_items(id_, work)
                result = None
            self.send((_DONE, id_, result))
        except (OrchestraError, OSError) as error:
            self.send((_FAILED, id_, (type(error), error.args, vars(error))))
        except Exception as error:  # noqa: BLE001 - the caller must get a response whatever went wrong
            log.error("internal error in a call of another process", error, method=method)
            failure = InternalError("an internal error: see the master's log")
            self.send((_FAILED, id_, (InternalError, failure.args, vars(failure))))
        finally:
            del self._serving[id_]
            self._unread.pop(id_, None)

    async def _send_items(self, id_: int, items: AsyncGenerator[Any, None]) -> None:
        async with aclosing(items):
            async for item in items:
                unread = self._unread[id_] = self._loop.create_future()
                self.send((_ITEM, id_, item))
                await unread
