"""Workers that a slow webhook does not hold up: one that waits for a webhook is relieved by a new one."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Final

from orchestra.store.objects.authors import AUTHOR, Author

# A worker is relieved once it has waited this long. A webhook that works is usually quicker.
RELIEF_SECONDS: Final = 0.02
# No further worker is relieved while this many of one group are still finishing their steps.
RELIEVED_MAX: Final = 4096


async def run_workers(step: Callable[[], Awaitable[object]], count: int, author: Author) -> None:
    """Repeats `step` in `count` tasks, which write as `author`, until one raises or this is cancelled.

    A relieved worker finishes its step and ends. So steps may overlap even if `count` is 1.
    """
    loop, relieved = asyncio.get_running_loop(), 0

    async def work() -> None:
        nonlocal relieved
        is_on_duty = True

        def relieve() -> None:
            nonlocal is_on_duty, relieved
            if is_on_duty and relieved < RELIEVED_MAX and not (task is None or task.cancelling()):
                is_on_duty, relieved = False, relieved + 1
                group.create_task(work())

        @contextmanager
        def waiting() -> Iterator[None]:
            timer = loop.call_later(RELIEF_SECONDS, relieve)
            try:
                with author.waiting():
                    yield
            finally:
                timer.cancel()

        task = asyncio.current_task()
        AUTHOR.set(replace(author, waiting=waiting))
        try:
            while is_on_duty:
                await step()
        finally:
            is_on_duty = False
        relieved -= 1

    async with asyncio.TaskGroup() as group:
        for _ in range(count):
            group.create_task(work())


async def sleep_relieved(seconds: float) -> None:
    """Backs off within a step, while another worker takes over."""
    with AUTHOR.get().waiting():
        await asyncio.sleep(seconds)
