"""Watches a folder with inotify."""

import asyncio
import ctypes
import os
from collections.abc import Callable
from pathlib import Path
from typing import Final

# The IN_* event flags. `_MOVED` is IN_MOVED_FROM and IN_MOVED_TO. Source: inotify(7).
_MODIFY: Final = 0x2
_CLOSE_WRITE: Final = 0x8
_MOVED: Final = 0x40 | 0x80
_CREATE = 0x100
_DELETE = 0x200
_DELETE_SELF = 0x400
_MOVE_SELF = 0x800
_MASK: Final = _CLOSE_WRITE | _MOVED | _CREATE | _DELETE | _DELETE_SELF | _MOVE_SELF
_READ_BYTES: Final = 1 << 16


class FolderWatch:
    """Calls `changed` on the running event loop after each change in a folder."""

    def __init__(self, folder: Path, changed: Callable[[], None], *, writes: bool = False) -> None:
        """Begins to call `changed` when the folder's entries change.

        Closing a file after writing to it counts as a change. If `writes` is true, so does every single
        write(2) to a file in the folder.

        Raises: OSError, as when too many folders are watched.
        """
        libc = ctypes.CDLL(None, use_errno=True)
        self._fd = libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
        mask = _MASK | _MODIFY if writes else _MASK
        if self._fd < 0 or libc.inotify_add_watch(self._fd, os.fsencode(folder), mask) < 0:
            number = ctypes.get_errno()
            if self._fd >= 0:
                os.close(self._fd)
            raise OSError(number, f"{folder} cannot be watched: {os.strerror(number)}")
        self._changed = changed
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(self._fd, self._read)

    def _read(self) -> None:
        # The events are discarded, because `changed` is not told what has changed.
        os.read(self._fd, _READ_BYTES)
        self._changed()

    def close(self) -> None:
        self._loop.remove_reader(self._fd)
        os.close(self._fd)
