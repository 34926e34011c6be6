"""Small asyncio helpers: wait for tasks or for a clock jump, defer cancellation, and run blocking code."""

import asyncio
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import ParamSpec, TypeVar, cast

from orchestra.base.clock import Clock
from orchestra.base.units import NS_PER_SECOND

_CLOCK_POLL_SECONDS = 10
_CLOCK_JUMP_NS_MIN = 2 * NS_PER_SECOND

P = ParamSpec("P")
T = TypeVar("T")


async def first_of(*waits: Awaitable[object]) -> None:
    """Waits until any one awaitable finishes, and cancels the rest. Raises that one's exception, if any."""
    tasks = [asyncio.ensure_future(wait) for wait in waits]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
    try:
        for task in done:
            task.result()
    finally:
        # A failed task refers to this frame through its exception, so these would form a reference cycle.
        del waits, tasks, done, task


async def wait_until_set(event: asyncio.Event, seconds: float | None) -> None:
    """Waits until the event is set, but at most `seconds`."""
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await event.wait()


async def clean_up_within(seconds: float, work: Awaitable[T]) -> T:
    """Awaits work in a task that may have been cancelled already. Raises: TimeoutError.

    In such a task, `asyncio.timeout` raises CancelledError instead on Debian 12's Python 3.11.2.
    """

    async def limited() -> T:
        async with asyncio.timeout(seconds):
            return await work

    return await asyncio.create_task(limited())


def cancel_and_forget(task: asyncio.Task[T]) -> None:
    """Cancels a task whose result nobody needs.

    A cancelled task keeps its traceback until its result is read. If the task's frames refer to the object
    that holds the task, that is a reference cycle, which a master frees only rarely (see `CycleCollector`).
    """
    if task.cancel():
        task.add_done_callback(_drop_cancellation)


def _drop_cancellation(task: asyncio.Task[T]) -> None:
    if task.cancelled():
        with suppress(asyncio.CancelledError):
            task.result()


async def follow_clock_jumps(clock: Clock, on_jump: Callable[[], None]) -> None:
    """Calls `on_jump` soon after the wall clock was set or the machine was suspended. Never returns.

    The event loop's timers notice neither, because they use the monotonic clock.
    """
    last_offset_ns = clock.wall_ns() - clock.monotonic_ns()
    while True:
        await asyncio.sleep(_CLOCK_POLL_SECONDS)
        offset_ns = clock.wall_ns() - clock.monotonic_ns()
        if abs(offset_ns - last_offset_ns) > _CLOCK_JUMP_NS_MIN:
            last_offset_ns = offset_ns
            on_jump()


async def run_to_completion(work: Awaitable[T]) -> T:
    """Awaits work that must not stop halfway, such as a clean-up.

    If the caller is cancelled, it still waits for the work to finish, and then raises CancelledError.
    """
    running = asyncio.ensure_future(work)
    try:
        return await asyncio.shield(running)
    except asyncio.CancelledError:
        await asyncio.gather(running, return_exceptions=True)
        raise
    finally:
        # An exception's traceback refers to this frame, whose `running` refers to the exception. That
        # reference cycle would keep the work's data in memory until the next garbage collection.
        del running, work


async def in_thread(function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Works like `asyncio.to_thread`, but a cancelled caller waits until the function has returned.

    So the thread cannot change anything after the caller has cleaned up.
    """
    return await run_to_completion(asyncio.to_thread(function, *args, **kwargs))


async def in_daemon_thread(call: Callable[[], T]) -> T:
    """Runs code that may block forever, such as reading a pipe. The process can exit while it still runs."""
    loop = asyncio.get_running_loop()
    answer: asyncio.Future[T] = loop.create_future()

    def set_outcome(result: T | None, error: BaseException | None) -> None:
        if answer.done():
            return
        if error is not None:
            answer.set_exception(error)
        else:
            answer.set_result(cast(T, result))

    def run() -> None:
        result = None
        error = None
        try:
            result = call()
        except BaseException as raised:  # noqa: BLE001 - the awaiting task raises it again
            error = raised
        # The event loop is already closed if the program is exiting.
        with suppress(RuntimeError):
            loop.call_soon_threadsafe(set_outcome, result, error)

    threading.Thread(target=run, daemon=True).start()
    return await answer
