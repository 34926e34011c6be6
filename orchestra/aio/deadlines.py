"""A cheaper `asyncio.timeout` for hot paths that always use the same duration, such as REST requests.

`asyncio.timeout` schedules and cancels a timer for each `with` block. Here all blocks share one timer.
"""

import asyncio
from types import TracebackType


class SharedTimeout:
    """`with timeout.start():` cancels the block's task after `seconds`, and the block raises TimeoutError."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        # The deadline, in loop time, of each running block. Insertion order is also the order of deadlines.
        self._deadlines: dict[_Block, float] = {}
        # The event loop on which the timer is scheduled, or None while there is no timer.
        self._loop: asyncio.AbstractEventLoop | None = None

    def start(self) -> "_Block":
        """Starts the timeout for the running task. Use the result in a `with` statement at once."""
        loop = asyncio.get_running_loop()
        block = _Block(self._deadlines, asyncio.current_task(loop))
        deadline = self._deadlines[block] = loop.time() + self._seconds
        if self._loop is not loop:
            self._loop = loop
            loop.call_at(deadline, self._expire, loop, deadline)
        return block

    def _expire(self, loop: asyncio.AbstractEventLoop, due: float) -> None:
        # A timer may run a little before its time.
        now = max(loop.time(), due)
        for block, deadline in list(self._deadlines.items()):
            if deadline > now:
                loop.call_at(deadline, self._expire, loop, deadline)
                return
            block.expire()
        self._loop = None


class _Block:
    """The context manager of one `with` block. Expiring and exiting both remove it from `_deadlines`."""

    __slots__ = ("_deadlines", "_earlier_cancel_requests", "_task")

    def __init__(self, deadlines: dict["_Block", float], task: asyncio.Task[object] | None) -> None:
        assert task is not None
        self._deadlines = deadlines
        self._task = task
        self._earlier_cancel_requests = task.cancelling()

    def expire(self) -> None:
        del self._deadlines[self]
        self._task.cancel()

    def __enter__(self) -> None:
        pass

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        has_expired = self._deadlines.pop(self, None) is None
        if not has_expired:
            return
        # If other code has also cancelled the task since the block began, the CancelledError must propagate.
        if self._task.uncancel() <= self._earlier_cancel_requests and kind is asyncio.CancelledError:
            raise TimeoutError from error
