"""Waits for new records in a log."""

import asyncio
import contextlib
from pathlib import Path

from orchestra_agent.node.folder_watch import FolderWatch

# How long to wait without an event: the end of a container is known a moment after its last record, and
# inotify may be missing. The time doubles up to the maximum.
_RECHECK_S = 0.01
_RECHECK_MAX_S = 0.25


class LogWatch:
    """Watches the directory of a container's logs."""

    def __init__(self, directory: Path) -> None:
        self._event = asyncio.Event()
        self._recheck_s = _RECHECK_S
        self._watch: FolderWatch | None = None
        with contextlib.suppress(OSError):
            # Each user has a limited number of inotify instances. Without one, wait() returns by time alone.
            self._watch = FolderWatch(directory, self._event.set, writes=True)

    async def wait(self) -> None:
        """Returns when something was written, or it is time to look again."""
        try:
            async with asyncio.timeout(self._recheck_s):
                await self._event.wait()
            self._recheck_s = _RECHECK_S
        except TimeoutError:
            self._recheck_s = min(2 * self._recheck_s, _RECHECK_MAX_S)
        self._event.clear()

    def close(self) -> None:
        """Stops watching."""
        if self._watch is not None:
            self._watch.close()
