"""Workers that a slow webhook does not hold up: one that waits for a webhook is relieved by a new one."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Final

from orchestra.base.records import dataclass
from orchestra.store.objects.authors import AUTHOR, Author

# A worker is relieved once it has waited this long. A webhook that works is usually quicker.
RELIEF_SECONDS: Final = 0.02
# No further worker is relieved while this many of one group are still finishing their steps.
RELIEVED_MAX: Final = 4096


async def run_workers(step: Callable[[], Awaitable[object]], count: int, author: Author) -> None:
    """Repeats `step` in `count` tasks, which write as `author`, until one raises or this is cancelled.

    A relieved worker finishes its step and ends. So steps may overlap even if `count` is 1.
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
    relieved: int = 0


class _Worker:
    """One task of a crew. It leaves no reference cycle, which a master's collector would free only rarely."""

    __slots__ = ("_crew", "_on_duty")

    def __init__(self, crew: _Crew) -> None:
        self._crew = crew
        # The worker's task, until it is relieved or ends.
        self._on_duty: asyncio.Task[object] | None = None

    async def run(self) -> None:
        self._on_duty = asyncio.current_task()
        AUTHOR.set(replace(self._crew.author, waiting=self._waiting))
        try:
            while self._on_duty is not None:
                await self._crew.step()
        finally:
            self._on_duty = None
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
    """Backs off within a step, while another worker takes over."""
    with AUTHOR.get().waiting():
        await asyncio.sleep(seconds)
