"""Threads for the blocking disk operations of a Raft member in Orchestra's etcd-like store.

Each member has one thread for its log and one for its snapshots; see `member_files.py`.
"""

import asyncio
import threading
from collections.abc import Callable
from queue import SimpleQueue
from typing import Any, Protocol, TypeVar

T = TypeVar("T")


class IoThread(Protocol):
    """Runs blocking operations in order, one at a time. Tests substitute fakes that start no thread."""

    async def run(self, operation: Callable[[], T]) -> T:
        """Runs an operation and returns its result. Cancelling the caller does not cancel the operation."""
        ...

    def close(self) -> None:
        """Blocks until all queued operations are done, and ends the thread."""
        ...


class SystemIoThread:
    """An IoThread on a real thread with a queue.

    It is not a ThreadPoolExecutor, because every write to the Raft log passes through it, and an executor's
    futures and locks would take as much time as the write.
    """

    def __init__(self, name: str) -> None:
        # Each item is an operation and the future for its result. None ends the thread.
        self._queue: SimpleQueue[tuple[Callable[[], object], asyncio.Future[Any]] | None] = SimpleQueue()
        self._closed = False
        # It is a daemon thread, so that the program can exit without `close`.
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
            result: object = None
            failure: BaseException | None = None
            try:
                result = operation()
            except BaseException as error:  # noqa: BLE001 - passed to the caller
                failure = error
            try:
                done.get_loop().call_soon_threadsafe(_complete, done, result, failure)
            except RuntimeError:
                # The event loop is closed.
                pass
            # Release the operation's data now, since the next operation may not come for a long time.
            del work, operation, done, result, failure


def _complete(done: "asyncio.Future[Any]", result: object, failure: BaseException | None) -> None:
    """Completes the future of an operation, on the event loop, unless its caller was cancelled."""
    if done.done():
        return
    if failure is None:
        done.set_result(result)
    else:
        done.set_exception(failure)
