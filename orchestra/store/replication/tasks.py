"""Supervises the background tasks of one member.

No task is restarted: an exception in any of them stops the member.
"""

import asyncio
from collections.abc import Callable, Coroutine


class MemberTasks:
    """Watches background tasks, and calls `on_failure` once, with the first exception of any of them."""

    def __init__(self, on_failure: Callable[[BaseException], None]) -> None:
        self._on_failure = on_failure
        self._loop = asyncio.get_running_loop()
        self._running: set[asyncio.Task[None]] = set()
        # Completes when the first task fails. The task's exception is the future's result, and is not raised.
        self.failure: asyncio.Future[BaseException] = self._loop.create_future()

    def start(self, work: Coroutine[None, None, None]) -> None:
        """Runs a coroutine as a task, and watches it."""
        self.watch(self._loop.create_task(work))

    def watch(self, task: asyncio.Task[None]) -> None:
        """Watches a task that was started elsewhere."""
        self._running.add(task)
        task.add_done_callback(self._done)

    def _done(self, task: asyncio.Task[None]) -> None:
        self._running.discard(task)
        if task.cancelled():
            return
        error = task.exception()
        if error is not None and not self.failure.done():
            self.failure.set_result(error)
            self._on_failure(error)

    async def wait(self) -> None:
        """Returns when all tasks have ended."""
        if self._running:
            await asyncio.wait(self._running)
