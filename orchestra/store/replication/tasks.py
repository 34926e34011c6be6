"""The background tasks of a member: if one fails, so does the member."""

import asyncio
from collections.abc import Callable, Coroutine


class MemberTasks:
    """Watches a member's background tasks, and calls `failed` with the first error of any of them."""

    def __init__(self, failed: Callable[[BaseException], None]) -> None:
        self._failed = failed
        self._loop = asyncio.get_running_loop()
        self._running: set[asyncio.Task[None]] = set()
        # The first error.
        self.failure: asyncio.Future[BaseException] = self._loop.create_future()

    def start(self, work: Coroutine[None, None, None]) -> None:
        """Runs a coroutine as a task."""
        self.watch(self._loop.create_task(work))

    def watch(self, task: asyncio.Task[None]) -> None:
        """Takes a task that was started elsewhere."""
        self._running.add(task)
        task.add_done_callback(self._done)

    def _done(self, task: asyncio.Task[None]) -> None:
        self._running.discard(task)
        if task.cancelled() or (error := task.exception()) is None:
            return
        if not self.failure.done():
            self.failure.set_result(error)
            self._failed(error)

    async def wait(self) -> None:
        """Returns when all tasks have ended."""
        if self._running:
            await asyncio.wait(self._running)
