"""Waits for a cluster whose leader may change at any time, as it does on a busy machine."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

from orchestra.base.errors import DeadlineExceeded, Unavailable
from orchestra.testing import AsyncCluster, AsyncFault, CommandError

T = TypeVar("T")

# For everything that has to happen. A busy machine needs a dozen seconds to start a master.
READY_SECONDS: Final = 120.0
POLL_SECONDS: Final = 0.02
_RETRY_SECONDS: Final = 0.1


async def retry(act: Callable[[], Awaitable[T]]) -> T:
    """Repeats a call until a master answers. Raises: ApiError, TimeoutError."""
    async with asyncio.timeout(READY_SECONDS):
        while True:
            try:
                return await act()
            except (Unavailable, DeadlineExceeded):
                await asyncio.sleep(POLL_SECONDS)


async def retry_command(cluster: AsyncCluster, *words: str) -> str:
    """Runs `orchestra …` until it succeeds. Raises: ClusterError."""
    end = time.monotonic() + READY_SECONDS
    while True:
        try:
            return await cluster.run(words, timeout=READY_SECONDS)
        except CommandError:
            if time.monotonic() > end:
                raise
        await asyncio.sleep(_RETRY_SECONDS)


async def restart_agent(cluster: AsyncCluster, kill: AsyncFault) -> None:
    """Undoes a kill, and returns once the agent has started, before a master knows. Raises: TimeoutError."""
    log = cluster.machine(kill.machine).log_path
    known_bytes = log.stat().st_size
    await kill.undo(wait=False)
    async with asyncio.timeout(READY_SECONDS):
        while b"agent started" not in log.read_bytes()[known_bytes:]:  # noqa: ASYNC110
            await asyncio.sleep(POLL_SECONDS)
