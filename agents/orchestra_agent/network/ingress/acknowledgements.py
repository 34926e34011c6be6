"""Lets the acknowledgement of orders wait until the proxy follows them, but not for a proxy that hangs."""

import asyncio
from collections.abc import Coroutine
from typing import Any, Final

# A stopping pod waits 3 s for the acknowledgements of all nodes.
_WAIT_S: Final = 2.0


class Progress:
    """Counts the changes that the proxy has to follow, and how many it has followed."""

    def __init__(self) -> None:
        self.asked = self._done = 0
        # After one wait in vain nothing waits, until the proxy has followed a change again.
        self._is_slow = False
        self._advanced = asyncio.Event()
        self._waits: set[asyncio.Task[None]] = set()
        self._holds: set[asyncio.Task[None]] = set()

    def hold(self, rest: Coroutine[Any, Any, None]) -> None:
        """Has acknowledgements wait for the rest of a change, which further changes need not wait for."""
        _start(rest, self._holds)

    def reach(self, count: int) -> None:
        """Notes that the proxy follows the changes up to an earlier value of `asked`."""
        self._done = count
        self._is_slow = False
        self._advanced.set()
        self._advanced = asyncio.Event()

    def after(self, other: asyncio.Task[None] | None) -> asyncio.Task[None] | None:
        """Returns a task that ends after `other`, once the proxy follows the changes so far. Bound: 2 s."""
        if (self._done == self.asked and not self._holds) or self._is_slow:
            return other
        return _start(self._wait(self.asked, other), self._waits)

    async def _wait(self, count: int, other: asyncio.Task[None] | None) -> None:
        try:
            async with asyncio.timeout(_WAIT_S):
                while self._done < count:
                    await self._advanced.wait()
                if self._holds:
                    await asyncio.wait(self._holds)
        except TimeoutError:
            self._is_slow = True
        if other is not None:
            await asyncio.wait([other])


def _start(work: Coroutine[Any, Any, None], running: set[asyncio.Task[None]]) -> asyncio.Task[None]:
    task = asyncio.create_task(work)
    running.add(task)
    task.add_done_callback(running.discard)
    return task
