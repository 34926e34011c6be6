"""A pool of worker tasks that a slow admission webhook cannot block.

Controllers and the writers of agents' reports run their workers with `run_workers`. When a worker's write
waits for a webhook, the pool starts a replacement, so that other work goes on. The replaced worker finishes
its current step and then exits. A write signals that it is waiting by entering `Author.waiting()`.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Final

from orchestra.base.records import dataclass
from orchestra.store.objects.authors import AUTHOR, Author

# A worker is replaced once it has waited this long. A healthy webhook usually responds sooner.
RELIEF_SECONDS: Final = 0.02
# No further worker is replaced while this many replaced workers of one pool are still finishing their steps.
RELIEVED_MAX: Final = 4096


async def run_workers(step: Callable[[], Awaitable[object]], count: int, author: Author) -> None:
    """Repeats `step` in `count` tasks, which write as `author`, until a step raises or the call is cancelled.

    A replaced worker still finishes its step, so steps may overlap even if `count` is 1.
    """
    async with asyncio.TaskGroup() as tasks:
        crew = _Crew(step, author, tasks)
        for _ in range(count):
            tasks.create_task(_Worker(crew).run())


@dataclass(slots=True)
class _Crew:
    step: Callable[[], Awaitable[object]]
    author: Author
    tasks: asyncio.TaskGroup
    # The number of replaced workers that have not yet finished their step.
    relieved: int = 0


class _Worker:
    """One task of a pool. It leaves no reference cycle behind, because a master rarely collects cycles."""

    __slots__ = ("_crew", "_on_duty")

    def __init__(self, crew: _Crew) -> None:
        self._crew = crew
        # The worker's task. It becomes None when the worker is replaced or exits.
        self._on_duty: asyncio.Task[object] | None = None

    async def run(self) -> None:
        self._on_duty = asyncio.current_task()
        AUTHOR.set(replace(self._crew.author, waiting=self._waiting))
        try:
            while self._on_duty is not None:
                await self._crew.step()
        finally:
            self._on_duty = None
        # The loop above ends normally only if this worker was replaced.
        self._crew.relieved -= 1

    @contextmanager
    def _waiting(self) -> Iterator[None]:
        timer = asyncio.get_running_loop().call_later(RELIEF_SECONDS, self._relieve)
        try:
            with self._crew.author.waiting():
                yield
        finally:
            timer.cancel()

    def _relieve(self) -> None:
        crew = self._crew
        if self._on_duty is not None and not self._on_duty.cancelling() and crew.relieved < RELIEVED_MAX:
            self._on_duty = None
            crew.relieved += 1
            crew.tasks.create_task(_Worker(crew).run())


async def sleep_relieved(seconds: float) -> None:
    """Sleeps within a worker's step, and lets a replacement worker take over in the meantime."""
    with AUTHOR.get().waiting():
        await asyncio.sleep(seconds)
