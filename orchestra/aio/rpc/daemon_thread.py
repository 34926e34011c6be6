"""Runs blocking functions for an event loop, in a thread that never delays the program's exit.

`asyncio.to_thread` does not fit: Python waits for its threads at exit, and it refuses work once the main
thread has ended, even if other threads still run.
"""

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from queue import SimpleQueue
from typing import Self, TypeVar

T = TypeVar("T")


class DaemonThread:
    """Runs functions one after the other, until `stop` or the end of the `with` block."""

    def __init__(self, name: str) -> None:
        # None ends the thread.
        self._jobs: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        threading.Thread(target=self._work, name=name, daemon=True).start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    async def run(self, function: Callable[[], T]) -> T:
        """Returns the function's result. If this call is cancelled, a function that has begun continues."""
        result: Future[T] = Future()
        self._jobs.put(partial(_run, function, result))
        return await asyncio.wrap_future(result)

    def stop(self) -> None:
        """Lets the thread end after the functions that it has been given."""
        self._jobs.put(None)

    def _work(self) -> None:
        for job in iter(self._jobs.get, None):
            job()


def _run(function: Callable[[], T], result: Future[T]) -> None:
    if result.set_running_or_notify_cancel():
        try:
            result.set_result(function())
        except Exception as error:  # noqa: BLE001 - the caller of `run` gets it
            result.set_exception(error)
