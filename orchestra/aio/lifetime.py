"""Runs the event loop of a daemon until it is told to stop, and restarts a daemon that needs it."""

import asyncio
import gc
import os
import signal
import sys
import time
from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from orchestra.aio import notify
from orchestra.aio.supervisor import Escalation
from orchestra.base.log import get_logger

log = get_logger("supervisor")

# Tells a process when it has restarted itself, by the monotonic clock.
_RESTARTED_AT_VARIABLE: Final = "ORCHESTRA_RESTARTED_AT"


def run_until_stopped(
    main: Callable[[asyncio.Event], Awaitable[int]],
    *,
    with_parent: bool = False,
    stop: asyncio.Event | None = None,
) -> int:
    """Runs `main(stop)` on a new event loop, and returns its exit code. SIGINT and SIGTERM set `stop`.

    With `with_parent`, the process stops together with its parent: standard input must be a pipe that the
    parent holds open, and end-of-file on it sets `stop` too.
    """
    # Imported here because uvloop is installed only on Linux, and `--help` must work on every system.
    import uvloop

    async def run(stop: asyncio.Event) -> int:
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
    # This is the default of Python 3.13, and ends the higher threshold that `orchestra` has for its imports.
    gc.set_threshold(2000)
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        return runner.run(run(stop or asyncio.Event()))


def run_restarting(
    main: Callable[[asyncio.Event, Escalation], Awaitable[int]],
    environment: Mapping[str, str],
    *,
    with_parent: bool,
) -> int:
    """Like `run_until_stopped`, but after an escalation it executes the command line again in `environment`.

    The pid stays, so this needs no service manager. A daemon that was told to stop meanwhile exits instead.
    """
    restarted_at = os.environ.pop(_RESTARTED_AT_VARIABLE, "")
    escalation = Escalation(float(restarted_at) if restarted_at else None)
    stop = asyncio.Event()
    try:
        return run_until_stopped(lambda _: main(stop, escalation), with_parent=with_parent, stop=stop)
    except Exception as error:
        # The error is not always Escalated, because the broken part may also fail to stop.
        if not escalation.why:
            raise
        if stop.is_set():
            log.error("stopping instead of restarting", error)
            return 0
        log.error("restarting this process", error)
        marked = {**environment, _RESTARTED_AT_VARIABLE: str(time.monotonic())}
        os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], marked)


def _read_stdin(loop: asyncio.AbstractEventLoop, stop: asyncio.Event) -> None:
    try:
        if os.read(0, 64):
            return
    except BlockingIOError:
        return
    loop.remove_reader(0)
    stop.set()
