"""Runs the event loop of a daemon until it is told to stop."""

import asyncio
import gc
import os
import signal
from collections.abc import Awaitable, Callable

from orchestra.aio import notify


def run_until_stopped(main: Callable[[asyncio.Event], Awaitable[int]], *, with_parent: bool = False) -> int:
    """Runs `main(stop)` on a new event loop, and returns its exit code. SIGINT and SIGTERM set `stop`.

    With `with_parent`, the process stops together with its parent: standard input must be a pipe that the
    parent holds open, and end-of-file on it sets `stop` too.
    """
    # Imported here because uvloop is installed only on Linux, and `--help` must work on every system.
    import uvloop

    async def run() -> int:
        stop = asyncio.Event()
        loop = asyncio.get_running_loop()
        notify.attach(loop)
        for number in (signal.SIGINT, signal.SIGTERM):
            loop.add_signal_handler(number, stop.set)
        if with_parent:
            os.set_blocking(0, False)
            loop.add_reader(0, _read_stdin, loop, stop)
        return await main(stop)

    # What the imports have created lives as long as the process, so later collections need not visit it.
    gc.freeze()
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        return runner.run(run())


def _read_stdin(loop: asyncio.AbstractEventLoop, stop: asyncio.Event) -> None:
    try:
        if os.read(0, 64):
            return
    except BlockingIOError:
        return
    loop.remove_reader(0)
    stop.set()
