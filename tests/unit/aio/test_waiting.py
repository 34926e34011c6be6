"""The first of several waits ends them all."""

import asyncio
import gc
import weakref
from functools import partial

import pytest

from orchestra.aio.waiting import (
    cancel_and_forget,
    clean_up_within,
    first_of,
    spawn,
    spawn_restarting,
    wait_until_set,
)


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


@pytest.fixture
async def failures():
    """The exceptions that are reported to the event loop."""
    reported = []
    loop = asyncio.get_running_loop()
    before = loop.get_exception_handler()
    loop.set_exception_handler(lambda _, context: reported.append(context["exception"]))
    yield reported
    loop.set_exception_handler(before)


async def test_the_owner_hears_of_a_failure_but_not_of_a_result_or_a_cancellation(failures):
    async def fail():
        raise OSError

    group = set()
    heard = []
    works = {"fails": fail(), "returns": asyncio.sleep(1), "waits": asyncio.Event().wait()}
    for name, work in works.items():
        task = spawn(work, name, group=group, on_failure=partial(heard.append, name))
    await asyncio.sleep(2)
    assert group == {task}
    task.cancel()
    await asyncio.sleep(1)
    assert not group
    assert heard == ["fails"]
    assert list(map(type, failures)) == [OSError]


async def test_a_loop_is_restarted_until_it_returns(failures):
    async def run():
        if len(failures) < 3:
            raise OSError

    await spawn_restarting(run, "loop")
    assert len(failures) == 3


async def test_a_loop_that_fails_while_it_is_cancelled_is_not_restarted(failures):
    async def run():
        try:
            await asyncio.Event().wait()
        finally:
            raise OSError

    task = spawn_restarting(run, "loop")
    await asyncio.sleep(1)
    task.cancel()
    await asyncio.sleep(60)
    assert task.done()
    assert len(failures) == 1
