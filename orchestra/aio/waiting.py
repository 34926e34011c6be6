"""Small asyncio helpers: start tasks and wait for them, defer cancellation, and run blocking code."""

import asyncio
import threading
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from contextvars import Context
from functools import partial
from typing import Any, ParamSpec, TypeVar, cast

from orchestra.aio.backoff import Backoff
from orchestra.base.clock import Clock
from orchestra.base.units import NS_PER_SECOND

_CLOCK_POLL_SECONDS = 10
_CLOCK_JUMP_NS_MIN = 2 * NS_PER_SECOND
# The first and the longest delay of `spawn_restarting`.
_RESTART_MS = (100, 30_000)

P = ParamSpec("P")
T = TypeVar("T")


def spawn(
    work: Coroutine[Any, Any, T],
    name: str,
    *,
    group: set[asyncio.Task[Any]] | None = None,
    on_failure: Callable[[], object] | None = None,
    context: Context | None = None,
) -> asyncio.Task[T]:
    """Starts a task that nobody awaits. If it fails, logs that at once, and calls `on_failure`.

    The event loop holds tasks only weakly. So keep the result, or name a `group`, which has it while it runs.
    """
    task = asyncio.create_task(work, name=name, context=context)
    if group is not None:
        group.add(task)
    task.add_done_callback(partial(_on_spawned_done, group, on_failure))
    return task


def _on_spawned_done(
    group: set[asyncio.Task[Any]] | None, on_failure: Callable[[], object] | None, task: asyncio.Task[Any]
) -> None:
    if group is not None:
        group.discard(task)
    error = None if task.cancelled() else task.exception()
    if error is not None:
        _report_failure(task.get_name(), error)
        if on_failure is not None:
            on_failure()


def spawn_restarting(
    run: Callable[[], Awaitable[None]], name: str, *, context: Context | None = None
) -> asyncio.Task[None]:
    """Like `spawn`, for a loop whose owner is no actor: after a failure, calls `run` again with back-off."""

    async def run_until_it_returns() -> None:
        backoff = Backoff(*_RESTART_MS)
        while True:
            try:
                return await run()
            except Exception as error:
                task = asyncio.current_task()
                if task is not None and task.cancelling():
                    raise
                _report_failure(name, error)
            await asyncio.sleep(backoff.next_ms() / 1000)

    return spawn(run_until_it_returns(), name, context=context)


def _report_failure(name: str, error: BaseException) -> None:
    # The loop's default handler logs it, and the handler of a simulation fails the test.
    asyncio.get_running_loop().call_exception_handler(
        {"message": f"the task {name} has failed", "exception": error}
    )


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
