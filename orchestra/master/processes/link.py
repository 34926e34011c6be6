"""The link between a master's first process and one that it has started: calls in both directions.

It runs over a socket pair that only these two hold, so it needs no credentials and can carry pickled values.
All messages of one turn of the loop share one pickle and one system call.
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
# What the caller sends, and what the other end answers.
_TELL, _CALL, _OPEN, _MORE, _CANCEL, _ITEM, _DONE, _FAILED = range(8)
_GONE: Final = "another process of this master has ended"


def _reducer(cls: type) -> Callable[[Any], tuple[type, Any]]:
    values = attrgetter(*(each.name for each in dataclasses.fields(cls)))
    return lambda value: (cls, values(value))


# Pickle's own way with a dataclass that has slots takes three times as long.
_REDUCERS: Final = {
    cls: _reducer(cls)
    for cls in (WatchBatch, *vars(model).values())
    if isinstance(cls, type) and dataclasses.is_dataclass(cls) and len(dataclasses.fields(cls)) > 1
}


class Stream:
    """The items that a generator at the other end yields. Bound: it sends one ahead of the reader."""

    def __init__(self, link: "Link", id_: int) -> None:
        self.id = id_
        self._link = link
        self._items: list[Any] = []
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
        """Takes an item from the link."""
        self._items.append(item)
        self._wake()

    def end(self, error: BaseException) -> None:
        """Takes the error that follows the last item."""
        self._end = error
        self._wake()

    def close(self) -> None:
        """Ends the generator and a waiting iteration. Safe to call twice."""
        self._link.give_up(self.id)
        self._items.clear()
        self.end(StopAsyncIteration())

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)


class Link(asyncio.Protocol):
    """One end of a link. The other end calls the methods of `service`.

    Those are plain functions for `tell`, coroutines for `call`, and async generators for `open`. Errors of
    Orchestra keep their class. Once the link is lost, every call raises StoreUnavailable.
    """

    def __init__(self, service: object = None) -> None:
        self.service = service
        # Each frame carries what `mark` returns at its sending. The other end's `take_mark` gets it.
        self.mark: Callable[[], Any] = lambda: None
        self.take_mark: Callable[[Any], None] = lambda mark: None
        self.lost = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._outgoing: list[tuple[Any, ...]] = []
        self._received = bytearray()
        self._ids = itertools.count(1)
        # This end's calls and streams, by id.
        self._calls: dict[int, asyncio.Future[Any]] = {}
        self._streams: dict[int, Stream] = {}
        # The tasks that serve the other end's, and the waits of its streams for their readers.
        self._serving: dict[int, asyncio.Task[None]] = {}
        self._unread: dict[int, asyncio.Future[None]] = {}

    def tell(self, method: str, *arguments: Any) -> None:
        """Calls a method without waiting for an answer."""
        self.send((_TELL, 0, method, arguments))

    async def call(self, method: str, *arguments: Any) -> Any:
        """Returns what a method returns. Cancelling the caller cancels the method."""
        if self.lost.is_set():
            raise StoreUnavailable(_GONE)
        id_ = next(self._ids)
        answer = self._calls[id_] = self._loop.create_future()
        self.send((_CALL, id_, method, arguments))
        try:
            return await answer
        except asyncio.CancelledError:
            self.give_up(id_)
            raise

    def open(self, method: str, *arguments: Any) -> Stream:
        """Starts a generator. Close the stream unless it has been read to its end."""
        stream = Stream(self, next(self._ids))
        if self.lost.is_set():
            stream.end(StoreUnavailable(_GONE))
        else:
            self._streams[stream.id] = stream
            self.send((_OPEN, stream.id, method, arguments))
        return stream

    async def items(self, method: str, *arguments: Any) -> AsyncGenerator[Any, None]:
        """Yields what a generator at the other end yields."""
        stream = self.open(method, *arguments)
        try:
            async for item in stream:
                yield item
        finally:
            stream.close()

    def give_up(self, id_: int) -> None:
        """Cancels a call or a stream of this end, unless it has ended."""
        if self._calls.pop(id_, None) or self._streams.pop(id_, None):
            self.send((_CANCEL, id_))

    def send(self, message: tuple[Any, ...]) -> None:
        """Queues a message until the end of this turn."""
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
            pickler.dump((self.mark(), messages))
        except Exception:
            # Callers would wait for these messages for ever. A lost link restarts the other process.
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
            self._end(id_, StoreUnavailable(_GONE))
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
                mark, messages = pickle.loads(view[_LENGTH.size : end])
            del received[:end]
            for message in messages:
                self._take(*message)
            if mark is not None:
                self.take_mark(mark)

    def _take(self, kind: int, id_: int, value: Any = None, arguments: tuple[Any, ...] = ()) -> None:
        if kind == _DONE:
            if (answer := self._calls.pop(id_, None)) is None:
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
        elif kind == _TELL:
            # It runs after the tasks of earlier messages have begun.
            self._loop.call_soon(getattr(self.service, value), *arguments)
        elif kind == _CANCEL:
            if (task := self._serving.get(id_)) is not None:
                # A write that was sent before is proposed before, as it would be in one process.
                self._loop.call_soon(task.cancel)
        else:
            # The constructors of errors take other arguments than those that they keep.
            cls, args, fields = value
            error = cls.__new__(cls, *args)
            vars(error).update(fields)
            self._end(id_, error)

    def _end(self, id_: int, error: BaseException) -> None:
        if (stream := self._streams.pop(id_, None)) is not None:
            stream.end(error)
        elif (answer := self._calls.pop(id_, None)) is not None and not answer.done():
            answer.set_exception(error)

    async def _serve(self, kind: int, id_: int, method: str, arguments: tuple[Any, ...]) -> None:
        try:
            work = getattr(self.service, method)(*arguments)
            self.send((_DONE, id_, await (work if kind == _CALL else self._send_items(id_, work))))
        except (OrchestraError, OSError) as error:
            self.send((_FAILED, id_, (type(error), error.args, vars(error))))
        except Exception as error:  # noqa: BLE001 - the outermost frame of a call answers everything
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
