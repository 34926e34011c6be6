"""Disk operations in a process's own time: one after the other, each after a while."""

import asyncio
import random
from collections import deque
from collections.abc import Callable
from typing import Any, TypeVar

from tests.simulation.group.disk import Disk, PowerLoss
from tests.simulation.processes import Process

T = TypeVar("T")

# Of most operations, and of one in fifty.
USUAL_SECONDS = 0.0008
SLOW_SECONDS = 0.05
# How often a disk that hangs is looked at.
_LOOK_SECONDS = 0.05


class Io:
    """An IoThread of one process. A loss of power within an operation is the end of the process."""

    def __init__(
        self,
        process: Process,
        disk: Disk,
        rng: random.Random,
        on_power_loss: Callable[[], None],
        slowness: float,
    ) -> None:
        self._slowness = slowness
        self._process = process
        self._rng = rng
        self._on_power_loss = on_power_loss
        self._free_at = 0.0
        self._disk = disk
        self._queue: deque[tuple[Callable[[], Any], asyncio.Future[Any]]] = deque()

    async def run(self, operation: Callable[[], T]) -> T:
        loop = self._process.loop
        done: asyncio.Future[T] = loop.create_future()
        most = SLOW_SECONDS if self._rng.random() < 0.02 else USUAL_SECONDS
        self._free_at = max(self._free_at, loop.time()) + self._rng.random() * most * self._slowness
        if self._disk.slow_share and self._rng.random() < self._disk.slow_share:
            self._free_at += self._rng.uniform(1.0, 3.0)
        self._queue.append((operation, done))
        loop.call_at(self._free_at, self._do)
        return await asyncio.shield(done)

    def _do(self) -> None:
        if not self._process.alive:
            return
        if self._disk.hangs:
            self._process.loop.call_later(_LOOK_SECONDS, self._do)
            return
        operation, done = self._queue.popleft()
        try:
            result = operation()
        except PowerLoss:
            self._on_power_loss()
        except BaseException as error:  # noqa: BLE001 - passed on to the operation's caller
            if not done.done():
                done.set_exception(error)
                # The caller may have stopped waiting.
                done.exception()
        else:
            if not done.done():
                done.set_result(result)

    def close(self) -> None: ...
