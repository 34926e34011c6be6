"""Time limits of one length that share one timer, where `asyncio.timeout` sets one for each wait."""

import asyncio
from types import TracebackType
from typing import Any


class SharedTimeout:
    """`with deadlines.start():` cancels its block after `seconds`, and raises TimeoutError from it."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        # The open blocks with their ends, which ascend.
        self._open: dict[_Block, float] = {}
        # The loop on which the timer is set; None while it is not.
        self._loop: asyncio.AbstractEventLoop | None = None

    def start(self) -> "_Block":
        """Begins a time limit for the running task. Enter the result at once."""
        loop = asyncio.get_running_loop()
        block = _Block(self._open, asyncio.current_task(loop))
        end = self._open[block] = loop.time() + self._seconds
        if self._loop is not loop:
            self._loop = loop
            loop.call_at(end, self._expire, loop, end)
        return block

    def _expire(self, loop: asyncio.AbstractEventLoop, due: float) -> None:
        # A timer may run a little before its time.
        now = max(loop.time(), due)
        for block, end in list(self._open.items()):
            if end > now:
                loop.call_at(end, self._expire, loop, end)
                return
            block.expire()
        self._loop = None


class _Block:
    __slots__ = ("_cancelling", "_open", "_task")

    def __init__(self, open_: dict["_Block", float], task: asyncio.Task[Any] | None) -> None:
        assert task is not None
        self._open = open_
        self._task = task
        self._cancelling = task.cancelling()

    def expire(self) -> None:
        del self._open[self]
        self._task.cancel()

    def __enter__(self) -> None:
        pass

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        has_expired = self._open.pop(self, None) is None
        # If another has cancelled the task too, that holds.
        if has_expired and self._task.uncancel() <= self._cancelling and kind is asyncio.CancelledError:
            raise TimeoutError from error
