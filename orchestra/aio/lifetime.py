"""Runs a long-lived process's event loop until a signal arrives or the parent process ends."""

import asyncio
import os
import signal
from collections.abc import Awaitable, Callable

from orchestra.aio import notify
from orchestra.base.startup.garbage_collection import resume_collections


def run_until_stopped(main: Callable[[asyncio.Event], Awaitable[int]], *, with_parent: bool = False) -> int:
    """Runs `main(stop)` on a new event loop, and returns its exit code. SIGINT and SIGTERM set `stop`.

    With `with_parent`, the end of standard input sets it too: that is a pipe which the parent holds open.
    """
    # Imported here because only Linux has it, and `--help` works everywhere.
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

    resume_collections()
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
