"""A pool of worker tasks that a slow admission webhook cannot block.

Each worker calls the same function in a loop. One such call, for example one reconcile, is a "step". When a
worker's write waits for a webhook, the pool starts a replacement, so that other work goes on. The replaced
worker finishes its step and then exits.

Each worker writes as a copy of the `Author` whose `waiting` is `_Worker._waiting`, and so learns when it is
blocked.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Final

from orchestra.apiserver.authors import AUTHOR, Author

# A worker is replaced once it has waited this long. A healthy webhook usually responds sooner.
REPLACE_AFTER_SECONDS: Final = 0.02
# No further worker is replaced while this many replaced workers of one pool are still finishing their steps.
REPLACED_MAX: Final = 4096


async def run_workers(step: Callable[[], Awaitable[object]], count: int, author: Author) -> None:
    """Repeats `step` in `count` tasks, which write as `author`, until a step raises or the call is cancelled.

    A replaced worker still finishes its step, so steps may overlap even if `count` is 1.
    """
    async with asyncio.TaskGroup() as tasks:
        pool = _Pool(step, tasks)
        for _ in range(count):
            tasks.create_task(_Worker(author).run(pool))


@dataclass(slots=True)
class _Pool:
    step: Callable[[], Awaitable[object]]
    tasks: asyncio.TaskGroup
    # The number of replaced workers that have not yet finished their step.
    replaced: int = 0


class _Worker:
    """One task of a pool."""

    __slots__ = ("_active", "_author")

    def __init__(self, author: Author) -> None:
        self._author = author
        # The worker's task and its pool. It becomes None when the worker is replaced or exits.
        self._active: tuple[asyncio.Task[object], _Pool] | None = None

    async def run(self, pool: _Pool) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._active = (task, pool)
        # An exception's traceback would form a reference cycle with the task through this variable.
        del task
        AUTHOR.set(replace(self._author, waiting=self._waiting))
        try:
            while self._active is not None:
                await pool.step()
        finally:
            # Each timer, task and connection that a step has started inherits AUTHOR, and so keeps this
            # worker in memory. It must not keep the pool too, whose step leads to all controllers' state.
            # This also breaks the reference cycle between the worker and its task.
            self._active = None
        # The loop above ends normally only if this worker was replaced.
        pool.replaced -= 1

    @contextmanager
    def _waiting(self) -> Iterator[None]:
        timer = asyncio.get_running_loop().call_later(REPLACE_AFTER_SECONDS, self._start_replacement)
        try:
            # The author that was passed to `run_workers` may have its own `waiting`, which must run too.
            with self._author.waiting():
                yield
        finally:
            timer.cancel()

    def _start_replacement(self) -> None:
        if self._active is None:
            return
        task, pool = self._active
        if not task.cancelling() and pool.replaced < REPLACED_MAX:
            self._active = None
            pool.replaced += 1
            pool.tasks.create_task(_Worker(self._author).run(pool))


async def sleep_with_replacement(seconds: float) -> None:
    """Sleeps within a worker's step, and lets a replacement worker take over in the meantime."""
    with AUTHOR.get().waiting():
        await asyncio.sleep(seconds)
