"""The blocking forms of `Watch`, `LogStream`, `Exchange` and `PortForward`.

Unlike a client, each belongs to the process that has made it.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import Generic, Self, TypeVar

from orchestra.base.errors import ApiError, Unavailable, UsageError
from orchestra.client.exchange import Exchange, Output
from orchestra.client.forward import PortForward
from orchestra.client.streams import LogStream, Stream, Watch
from orchestra.client.sync.loop_thread import LoopThread, current_loop_thread
from orchestra.client.sync.wrapping import Wrapper, blocking
from orchestra.client.types import WatchEvent
from orchestra.objects.kinds import ObjectT_co
from orchestra.pb import streams_v1_pb2 as streams

T = TypeVar("T")
Context_co = TypeVar("Context_co", bound=AbstractAsyncContextManager[object, None], covariant=True)
Stream_co = TypeVar("Stream_co", bound=Stream, covariant=True)


class _SyncContext(Wrapper[Context_co]):
    def __init__(self, wrapped: Context_co) -> None:
        super().__init__(lambda: wrapped)
        self._owner = current_loop_thread()

    def _loop_thread(self) -> LoopThread:
        return self._owner

    def __enter__(self) -> Self:
        self._owner.run(self._wrapped().__aenter__)
        return self

    def __exit__(self, *_: object) -> None:
        self._owner.release(partial(self._wrapped().__aexit__, None, None, None))


class _SyncStream(_SyncContext[Stream_co]):
    def __iter__(self) -> Self:
        return self

    def close(self) -> None:
        """Ends the stream, and an iteration that waits for data in another thread. Safe to call twice."""
        self.__exit__()

    def _next(self, items: AsyncIterator[T]) -> T:
        try:
            return self._owner.run(items.__anext__)
        except StopAsyncIteration:
            raise StopIteration from None

    def _next_until_client_closes(self, items: AsyncIterator[T]) -> T:
        """Like `_next`. Closing the client is how a program stops a reading thread, so that is no error."""
        try:
            return self._next(items)
        except (Unavailable, UsageError):
            if self._wrapped().is_cut_off:
                raise StopIteration from None
            raise


class SyncWatch(_SyncStream[Watch[ObjectT_co]], Generic[ObjectT_co]):
    """An open watch: `for event in watch`. It reconnects and resumes until it or its client is closed.

    Raises while iterating: Expired when the revision to resume from has been compacted; Unavailable when no
    master could be reached at the start.
    """

    @property
    def revision(self) -> int:
        """The revision from which a new watch can resume; 0 until all existing objects have been sent."""
        return self._wrapped().revision

    def __next__(self) -> WatchEvent[ObjectT_co]:
        return self._next_until_client_closes(self._wrapped())


class SyncLogStream(_SyncStream[LogStream]):
    """A container's log: `for data in stream` yields bytes, whole lines where possible.

    A followed log resumes where it was when the connection to the master or the agent breaks.
    Raises while iterating: ApiError.
    """

    def __next__(self) -> bytes:
        return self._next_until_client_closes(self._wrapped())


class SyncExchange(_SyncStream[Exchange]):
    """A stream to a command, to an attached container or to a port of a pod, as `Exchange` describes it.

        with client.exec("default", "web-1", ["cat"], stdin=True) as command:
            print(command.communicate(b"through").stdout)

    One thread may send while another reads.
    """

    @property
    def exit_code(self) -> int | None:
        """None until the command has ended, and always for a port."""
        return self._wrapped().exit_code

    @property
    def attached(self) -> streams.Attached | None:
        """What the agent has said about an attach. None for other streams."""
        return self._wrapped().attached

    def __next__(self) -> Output:
        return self._next(self._wrapped())

    send = blocking(Exchange.send)
    end = blocking(Exchange.end)
    resize = blocking(Exchange.resize)
    communicate = blocking(Exchange.communicate)


class SyncPortForward(_SyncContext[PortForward]):
    """A context manager that forwards a local port to a pod in the background, as `PortForward` describes."""

    @property
    def port(self) -> int:
        """The local port. If 0 was asked for, entering the context sets it."""
        return self._wrapped().port

    @property
    def on_connection(self) -> Callable[[], None]:
        """Runs when forwarding of a connection begins. Callers may assign their own callback."""
        return self._wrapped().on_connection

    @on_connection.setter
    def on_connection(self, callback: Callable[[], None]) -> None:
        self._wrapped().on_connection = callback

    @property
    def on_error(self) -> Callable[[ApiError], None]:
        """Receives the error of a connection that has failed. Callers may assign their own callback."""
        return self._wrapped().on_error

    @on_error.setter
    def on_error(self, callback: Callable[[ApiError], None]) -> None:
        self._wrapped().on_error = callback
