"""Waiting for several things at once, and for code that blocks."""

import asyncio
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import ParamSpec, TypeVar, cast

P = ParamSpec("P")
T = TypeVar("T")


async def first_of(*waits: Awaitable[object]) -> None:
    """Waits for the first of several to end and cancels the others; raises what the first raised."""
    tasks = [asyncio.ensure_future(wait) for wait in waits]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
    for task in done:
        task.result()


async def run_to_completion(work: Awaitable[T]) -> T:
    """Awaits work that must not stop halfway, such as a clean-up. A cancelled caller waits for its end."""
    running = asyncio.ensure_future(work)
    try:
        return await asyncio.shield(running)
    except asyncio.CancelledError:
        await asyncio.gather(running, return_exceptions=True)
        raise
    finally:
        # An error's traceback refers to this frame, and the cycle would keep the work's data in memory.
        del running, work


async def in_thread(change: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """As asyncio.to_thread, but a cancelled caller waits for the end: nothing changes after its clean-up."""
    return await run_to_completion(asyncio.to_thread(change, *args, **kwargs))


async def in_daemon_thread(call: Callable[[], T]) -> T:
    """Runs blocking code in a daemon thread, since reading a pipe may never return."""
    loop = asyncio.get_running_loop()
    answer: asyncio.Future[T] = loop.create_future()

    def settle(result: T | None, error: BaseException | None) -> None:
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
        except BaseException as raised:  # noqa: BLE001 - raised where it is waited for
            error = raised
        # The loop is closed if the command has ended.
        with suppress(RuntimeError):
            loop.call_soon_threadsafe(settle, result, error)

    threading.Thread(target=run, daemon=True).start()
    return await answer
