"""Threads for blocking disk operations."""

import asyncio
import threading
from collections.abc import Callable
from queue import SimpleQueue
from typing import Any, Protocol, TypeVar

T = TypeVar("T")


class IoThread(Protocol):
    """Runs operations in order, one at a time. The simulation has its own."""

    async def run(self, operation: Callable[[], T]) -> T:
        """Runs an operation and returns its result. The operation completes even if the caller is
        cancelled.
        """
        ...

    def close(self) -> None:
        """Returns when all operations are done. Blocks."""
        ...


class SystemIoThread:
    """A thread with a queue. Every write of the log passes through it: an executor's futures and locks would
    cost as much as the write.
    """

    def __init__(self, name: str) -> None:
        self._queue: SimpleQueue[tuple[Callable[[], Any], asyncio.Future[Any]] | None] = SimpleQueue()
        self._closed = False
        # A daemon: the program can exit without `close`.
        self._thread = threading.Thread(target=self._work, name=name, daemon=True)
        self._thread.start()

    async def run(self, operation: Callable[[], T]) -> T:
        if self._closed:
            raise RuntimeError("the thread has been closed")
        done: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self._queue.put((operation, done))
        return await done

    def close(self) -> None:
        if not self._closed:
            self._closed = True
            self._queue.put(None)
        self._thread.join()

    def _work(self) -> None:
        while (work := self._queue.get()) is not None:
            operation, done = work
            result: Any = None
            failure: BaseException | None = None
            try:
                result = operation()
            except BaseException as error:  # noqa: BLE001 - passed to the caller
                failure = error
            try:
                done.get_loop().call_soon_threadsafe(_settle, done, result, failure)
            except RuntimeError:
                # The event loop is closed.
                pass
            # Frees them before the thread blocks.
            del work, operation, done, result, failure


def _settle(done: "asyncio.Future[Any]", result: object, failure: BaseException | None) -> None:
    if done.done():
        return
    if failure is None:
        done.set_result(result)
    else:
        done.set_exception(failure)
