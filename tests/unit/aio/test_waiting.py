"""The first of several waits ends them all."""

import asyncio
import gc
import weakref

import pytest

from orchestra.aio.waiting import cancel_and_forget, clean_up_within, first_of, wait_until_set


async def test_the_first_to_end_cancels_the_others():
    ended = []

    async def wait_for_ever():
        try:
            await asyncio.get_running_loop().create_future()
        finally:
            ended.append("cancelled")

    await first_of(wait_for_ever(), asyncio.sleep(0))
    assert ended == ["cancelled"]


async def test_it_raises_what_the_first_raises():
    async def fail():
        raise ValueError("broken")

    with pytest.raises(ValueError, match="broken"):
        await first_of(asyncio.get_running_loop().create_future(), fail())


async def test_the_holder_of_a_forgotten_task_is_freed_without_the_cycle_collector():
    class Holder:
        async def run(self):
            await first_of(self.receive())

        async def receive(self):
            await asyncio.Event().wait()

    holder = Holder()
    holder.task = asyncio.create_task(holder.run())
    reference = weakref.ref(holder)
    await asyncio.sleep(1)
    gc.disable()
    try:
        cancel_and_forget(holder.task)
        del holder
        await asyncio.sleep(1)
        assert reference() is None
    finally:
        gc.enable()


async def test_a_failed_wait_is_freed_without_the_cycle_collector():
    tasks = weakref.WeakSet()

    async def fail():
        tasks.add(asyncio.current_task())
        raise OSError

    gc.disable()
    try:
        with pytest.raises(OSError):
            await first_of(fail(), asyncio.Event().wait())
        await asyncio.sleep(0)
        assert not tasks
    finally:
        gc.enable()


async def test_a_cancellation_that_comes_together_with_the_event_is_not_lost():
    for steps in range(3):
        event = asyncio.Event()
        waiting = asyncio.create_task(wait_until_set(event, 60))
        await asyncio.sleep(1)
        event.set()
        for _ in range(steps):
            await asyncio.sleep(0)
        was_running = waiting.cancel()
        await asyncio.wait([waiting])
        assert waiting.cancelled() == was_running


async def test_the_clean_up_of_a_cancelled_task_times_out():
    steps = []

    async def work():
        try:
            await asyncio.Event().wait()
        finally:
            try:
                await clean_up_within(5, asyncio.Event().wait())
            except TimeoutError:
                steps.append("killed")

    task = asyncio.create_task(work())
    await asyncio.sleep(1)
    task.cancel()
    await asyncio.wait([task])
    assert task.cancelled()
    assert steps == ["killed"]
