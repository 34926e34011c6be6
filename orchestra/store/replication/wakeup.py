"""An event that one loop waits for."""

import asyncio


class Wakeup:
    """`wake` ends the current `wait`, or else the next one."""

    __slots__ = ("_due", "_waiter")

    def __init__(self) -> None:
        self._due = False
        self._waiter: asyncio.Future[None] | None = None

    def wake(self) -> None:
        """May be called many times between two waits."""
        self._due = True
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    async def wait(self) -> None:
        """Returns at once if `wake` was called since the last return."""
        if not self._due:
            self._waiter = asyncio.get_running_loop().create_future()
            try:
                await self._waiter
            finally:
                self._waiter = None
        self._due = False
