"""Runs code that looks into a pod's volumes, where any access blocks while a file server is down.

In asyncio's shared thread pool, a few such calls would keep all other pods of the node from starting and from
being removed.
"""

import asyncio
from collections.abc import Callable
from typing import Final, TypeVar

from orchestra.aio.waiting import in_daemon_thread
from orchestra_agent.volumes.failures import VolumeFailure

# A pod cannot stop while it waits, and a driver unmounts a dead volume only after the pod has stopped.
_WAIT_SECONDS: Final = 15.0
_MESSAGE: Final = "a volume does not respond: check its file server"

T = TypeVar("T")


class BlockingCalls:
    """The calls of one pod. Each has its own thread, and no new one starts while an abandoned one blocks."""

    def __init__(self) -> None:
        # The number of calls that have exceeded the time limit, and still block.
        self._abandoned = 0

    async def run(self, call: Callable[[], T]) -> T:
        """Returns the result of `call`. Raises: VolumeFailure if it blocks, and whatever `call` raises."""
        if self._abandoned:
            raise VolumeFailure(_MESSAGE)
        task = asyncio.ensure_future(in_daemon_thread(call))
        await asyncio.wait([task], timeout=_WAIT_SECONDS)
        if task.done():
            return task.result()
        self._abandoned += 1
        task.add_done_callback(self._forget)
        raise VolumeFailure(_MESSAGE)

    def _forget(self, task: asyncio.Future[T]) -> None:
        self._abandoned -= 1
        if not task.cancelled():
            # This keeps asyncio from logging a late error. The pod's next attempt reports it.
            task.exception()
