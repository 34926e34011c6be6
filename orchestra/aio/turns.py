"""Keeps long steps of work apart, so that the rest of the process runs between any two of them."""

import asyncio
from typing import Final

# Enough for Raft's heartbeats and for a few small requests.
_PAUSE_SECONDS: Final = 0.005


class Turns:
    """However many tasks have a long step to take, the loop is held up by one of them at a time."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()

    async def wait(self) -> None:
        """Returns when the caller may take one long step, which it does without another await."""
        async with self._lock:
            await asyncio.sleep(_PAUSE_SECONDS)
