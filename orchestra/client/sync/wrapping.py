"""Derives blocking methods from asyncio ones, with the same parameters, result types and docstrings."""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Generator, Iterable
from functools import partial, wraps
from typing import Concatenate, Generic, ParamSpec, TypeVar

from orchestra.aio.rpc.daemon_thread import DaemonThread
from orchestra.client.sync.loop_thread import LoopThread, current_loop_thread

P = ParamSpec("P")
T = TypeVar("T")
Wrapped = TypeVar("Wrapped")
Wrapped_co = TypeVar("Wrapped_co", covariant=True)


class Wrapper(Generic[Wrapped_co]):
    """The base of a class whose methods block on those of an asyncio object.

    wrapped: returns that object. It is called for each call, because a forked child has its own.
    """

    def __init__(self, wrapped: Callable[[], Wrapped_co]) -> None:
        self._wrapped = wrapped

    def _loop_thread(self) -> LoopThread:
        return current_loop_thread()

    def _run(self, call: Callable[[Wrapped_co], Awaitable[T]]) -> T:
        return self._loop_thread().run(partial(call, self._wrapped()))


def blocking(
    method: Callable[Concatenate[Wrapped, P], Awaitable[T]],
) -> Callable[Concatenate[Wrapper[Wrapped], P], T]:
    """Returns the blocking form of a coroutine method."""

    @wraps(method)
    def call(self: Wrapper[Wrapped], /, *args: P.args, **kwargs: P.kwargs) -> T:
        return self._run(lambda wrapped: method(wrapped, *args, **kwargs))

    return call


def iterating(
    method: Callable[Concatenate[Wrapped, P], AsyncGenerator[T, None]],
) -> Callable[Concatenate[Wrapper[Wrapped], P], Generator[T, None, None]]:
    """Returns the blocking form of a method that is an asynchronous generator."""

    @wraps(method)
    def call(self: Wrapper[Wrapped], /, *args: P.args, **kwargs: P.kwargs) -> Generator[T, None, None]:
        return _iterate(self._loop_thread(), method(self._wrapped(), *args, **kwargs))

    return call


def returning(
    wrap: Callable[[T], Wrapped_co], method: Callable[Concatenate[Wrapped, P], T]
) -> Callable[Concatenate[Wrapper[Wrapped], P], Wrapped_co]:
    """Returns the form of a plain method whose result, such as a stream, needs a blocking wrapper."""

    @wraps(method)
    def call(self: Wrapper[Wrapped], /, *args: P.args, **kwargs: P.kwargs) -> Wrapped_co:
        return wrap(method(self._wrapped(), *args, **kwargs))

    return call


def _iterate(loop_thread: LoopThread, items: AsyncGenerator[T, None]) -> Generator[T, None, None]:
    """Yields the items of an asynchronous generator, and closes it if the caller stops early."""
    while True:
        try:
            # If this raises, the generator has ended, or is being cancelled.
            item = loop_thread.run(items.__anext__)
        except StopAsyncIteration:
            return
        try:
            yield item
        except GeneratorExit:
            loop_thread.release(items.aclose)
            raise


async def read_in_thread(chunks: Iterable[bytes]) -> AsyncIterator[bytes]:
    """Yields the chunks of a caller's iterable, which may block, and may itself use a SyncClient."""
    with DaemonThread("orchestra-upload") as thread:
        read = partial(next, await thread.run(partial(iter, chunks)), None)
        while (chunk := await thread.run(read)) is not None:
            yield chunk
