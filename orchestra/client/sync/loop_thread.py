"""The background thread whose event loop runs the calls of all of a process's SyncClients.

A forked child inherits the parent's loop but not its thread, so it starts its own.
"""

import asyncio
import concurrent.futures
import contextlib
import os
import sys
import threading
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

from orchestra.base.errors import UsageError

T = TypeVar("T")

# A waiting thread wakes up this often, because on Windows Ctrl-C does not interrupt the wait for a lock.
_WAKE_SECONDS: Final = 0.2


class LoopThread:
    """An event loop in a daemon thread, which starts with the first call and never stops."""

    def __init__(self) -> None:
        self._pid = os.getpid()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread: threading.Thread | None = None
        # Reentrant, for a signal handler that closes a client.
        self._starting = threading.RLock()

    def run(self, function: Callable[[], Awaitable[T]]) -> T:
        """Awaits `function()` in the thread, and returns its result. KeyboardInterrupt cancels it."""
        if self is not current_loop_thread():
            raise UsageError(
                f"this stream belongs to process {self._pid}, which has forked: open another in this process"
            )
        if threading.current_thread() is self._thread:
            raise UsageError("a callback of a SyncClient cannot make calls: hand the work to another thread")
        if sys.is_finalizing():
            raise UsageError("a SyncClient cannot make calls while Python shuts down")
        future = self._submit(function)
        try:
            while not future.done():
                concurrent.futures.wait((future,), _WAKE_SECONDS)
            return future.result()
        finally:
            future.cancel()

    def release(self, close: Callable[[], Awaitable[object]]) -> None:
        """Like `run`, for closing something, which has to work from anywhere, also from a finalizer."""
        if self is not current_loop_thread() or sys.is_finalizing():
            return
        if threading.current_thread() is self._thread:
            self._submit(close)
        else:
            self.run(close)

    def _submit(self, function: Callable[[], Awaitable[T]]) -> concurrent.futures.Future[T]:
        async def call() -> T:
            return await function()

        with self._starting:
            if self._loop is None:
                # Not `new_event_loop`, whose result depends on the program's policy.
                loop = asyncio.SelectorEventLoop()
                self._thread = threading.Thread(
                    target=_run_forever, args=(loop,), name="orchestra-client", daemon=True
                )
                self._thread.start()
                self._loop = loop
        return asyncio.run_coroutine_threadsafe(call(), self._loop)


def _run_forever(loop: asyncio.AbstractEventLoop) -> None:
    while True:
        # `sys.exit` in a callback stops a loop. Its task has the exception too, and passes it to the caller.
        with contextlib.suppress(SystemExit, KeyboardInterrupt):
            loop.run_forever()


# By process id, because a server that forks in C, such as uWSGI, may not run Python's fork handlers.
_loop_threads: Final[dict[int, LoopThread]] = {}


def current_loop_thread() -> LoopThread:
    """Returns this process's LoopThread."""
    pid = os.getpid()
    return _loop_threads.get(pid) or _loop_threads.setdefault(pid, LoopThread())


if hasattr(os, "register_at_fork"):
    # A process may get the id of an ancestor that has exited.
    os.register_at_fork(after_in_child=_loop_threads.clear)
