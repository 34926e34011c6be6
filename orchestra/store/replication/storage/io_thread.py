"""Threads for the blocking disk operations of a Raft member.

Each member has one thread for its log and one for its snapshots.
"""

import asyncio
import os
import sys
import threading
import time
from collections.abc import Callable
from queue import SimpleQueue
from typing import Any, Final, Protocol, TypeVar

from orchestra.base.log import get_logger

log = get_logger("cluster.log")

T = TypeVar("T")

# The name of the thread for the log. Every write of the cluster may wait for it, so it raises its I/O
# priority once an operation has taken _SLOW_SECONDS. Its writes then overtake those of pods.
LOG_THREAD: Final = "member-log"
_SLOW_SECONDS: Final = 1.0
# The number of ioprio_set(2) for a 32-bit and a 64-bit Python, by the beginning of the machine's type.
_SYS_IOPRIO_SET: Final = {("x86_64", "i686"): (289, 251), ("aarch64", "arm"): (314, 30)}
_IOPRIO_WHO_PROCESS: Final = 1
# The lowest level of the real-time class. The I/O scheduler mq-deadline distinguishes only classes.
_IO_PRIORITY: Final = 1 << 13 | 7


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
        self._may_raise_priority = name == LOG_THREAD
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
            began = time.monotonic()
            try:
                result = operation()
            except BaseException as error:  # noqa: BLE001 - passed to the caller
                failure = error
            if self._may_raise_priority and time.monotonic() - began >= _SLOW_SECONDS:
                self._may_raise_priority = False
                _raise_io_priority()
            try:
                done.get_loop().call_soon_threadsafe(_complete, done, result, failure)
            except RuntimeError:
                # The event loop is closed.
                pass
            # Release the operation's data now, since the next operation may not come for a long time.
            del work, operation, done, result, failure


def _raise_io_priority() -> None:
    """Gives the calling thread the real-time I/O class, if it has the privilege."""
    if sys.platform != "linux":
        return
    import ctypes

    for prefixes, (number_32, number_64) in _SYS_IOPRIO_SET.items():
        if os.uname().machine.startswith(prefixes):
            number = number_64 if sys.maxsize > 1 << 32 else number_32
            if ctypes.CDLL(None, use_errno=True).syscall(number, _IOPRIO_WHO_PROCESS, 0, _IO_PRIORITY):
                log.debug("cannot raise the log's I/O priority", why=os.strerror(ctypes.get_errno()))


def _complete(done: "asyncio.Future[Any]", result: object, failure: BaseException | None) -> None:
    """Completes the future of an operation, on the event loop, unless its caller was cancelled."""
    if done.done():
        return
    if failure is None:
        done.set_result(result)
    else:
        done.set_exception(failure)
