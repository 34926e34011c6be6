"""Runs `orchestra` with a short back-off. SIGUSR1 makes the actor that the first argument names keep crashing."""

import asyncio
import signal
import sys

from orchestra.aio import supervisor
from orchestra.cli.entry import main
from tests.crashing_actors import actor_tasks, crash_despite_timeouts, waits_for_restart

_tasks: list[asyncio.Task[None]] = []


async def _keep_crashing(name: str) -> None:
    while True:
        for task in actor_tasks(name):
            if not waits_for_restart(task):
                await crash_despite_timeouts(task)
        await asyncio.sleep(0.02)


if __name__ == "__main__":
    actor = sys.argv.pop(1)
    supervisor.RESTART_INITIAL_MS = supervisor.RESTART_LIMIT_MS = 10
    signal.signal(signal.SIGUSR1, lambda *_: _tasks.append(asyncio.create_task(_keep_crashing(actor))))
    sys.exit(main())
