"""Waits until a container writes to its log, with inotify and by polling."""

import asyncio
import contextlib
from pathlib import Path

from orchestra_agent.node.folder_watch import FolderWatch

# The polling interval, which doubles up to the maximum while nothing is written. Even with inotify, `wait`
# returns after this interval, so that the caller can check whether the container has exited.
_RECHECK_S = 0.01
_RECHECK_MAX_S = 0.25


class LogWatch:
    """Watches the directory of a container's logs."""

    def __init__(self, directory: Path) -> None:
        self._event = asyncio.Event()
        self._recheck_s = _RECHECK_S
        self._watch: FolderWatch | None = None
        with contextlib.suppress(OSError):
            # This fails if the limit fs.inotify.max_user_instances is reached. `wait` then relies on polling.
            self._watch = FolderWatch(directory, self._event.set, writes=True)

    async def wait(self) -> None:
        """Returns when a file in the directory was written, or when the polling interval has passed."""
        try:
            async with asyncio.timeout(self._recheck_s):
                await self._event.wait()
            self._recheck_s = _RECHECK_S
        except TimeoutError:
            self._recheck_s = min(2 * self._recheck_s, _RECHECK_MAX_S)
        self._event.clear()

    def close(self) -> None:
        if self._watch is not None:
            self._watch.close()
