"""Collects the paths that inotify(7) reports as changed.

Unlike the watcher libraries, it can be read synchronously, so that no event is in transit during a pause.
"""

import contextlib
import ctypes
import fcntl
import os
import struct
import termios
import threading
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

LIBC: Final = ctypes.CDLL(None, use_errno=True)
# IN_Q_OVERFLOW, which is also FAN_Q_OVERFLOW.
QUEUE_OVERFLOW: Final = 0x4000
# IN_MODIFY, IN_ATTRIB, IN_CLOSE_WRITE, IN_MOVED_FROM, IN_MOVED_TO, IN_CREATE, IN_DELETE and IN_EXCL_UNLINK.
_MASK: Final = 0x3CE | 0x4000000
_IN_MOVED_TO_OR_CREATE: Final = 0x180
_IN_MOVE_SELF: Final = 0x800
_IN_ISDIR: Final = 0x40000000
_EVENT: Final = struct.Struct("iIII")
_PATHS_MAX: Final = 200_000
# The kernel queues 16,384 events by default.
_DRAIN_SECONDS: Final = 0.05


def read_queued(fd: int, size_factor: int = 1) -> bytes:
    """Returns the queued events, in one read. A loop might never catch up with busy writers.

    size_factor: how many times larger than the kernel says they may be.
    """
    queued = ctypes.c_int()
    fcntl.ioctl(fd, termios.FIONREAD, queued)
    return os.read(fd, queued.value * size_factor) if queued.value else b""


@dataclass
class Events:
    paths: set[bytes] = field(default_factory=set)
    # The directories that were created, or moved to their path.
    new_folders: set[bytes] = field(default_factory=set)
    has_new_names: bool = False
    is_complete: bool = True


class FolderWatches:
    """Watches directories. Beyond the kernel's limits, its events are incomplete."""

    def __init__(self) -> None:
        self._fd: int = LIBC.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
        self._watches_max = 0
        with contextlib.suppress(OSError):
            # The limit is per user, and is shared with other copiers and with pods that run as root.
            self._watches_max = int(Path("/proc/sys/fs/inotify/max_user_watches").read_text()) // 5
        self._folders: dict[int, bytes] = {}
        self._watches_all = True
        self._events = Events()
        self._lock = threading.Lock()
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._drain_until_closed, daemon=True)
        self._thread.start()

    def close(self) -> None:
        self._closed.set()
        self._thread.join()
        if self._fd >= 0:
            os.close(self._fd)

    def add(self, handle: str, folder: bytes) -> None:
        """Watches the directory at `handle`, and reports its files as paths below `folder`."""
        with self._lock:
            has_room = len(self._folders) < self._watches_max
            mask = _MASK if folder else _MASK | _IN_MOVE_SELF
            watch = LIBC.inotify_add_watch(self._fd, handle.encode(), mask) if has_room else -1
            if watch < 0:
                self._watches_all = False
            else:
                self._folders[watch] = folder

    def has_lost_events(self) -> bool:
        with self._lock:
            self._drain()
            return not (self._events.is_complete and self._watches_all)

    def take(self) -> Events:
        """Returns the events since the last call."""
        with self._lock:
            self._drain()
            events = self._events
            self._events = Events()
        events.is_complete &= self._watches_all
        return events

    def _drain_until_closed(self) -> None:
        while not self._closed.wait(_DRAIN_SECONDS):
            with self._lock:
                self._drain()

    def _drain(self) -> None:
        if self._fd < 0:
            return
        data = read_queued(self._fd)
        offset = 0
        while offset < len(data):
            watch, mask, _, length = _EVENT.unpack_from(data, offset)
            offset += _EVENT.size + length
            if mask & (QUEUE_OVERFLOW | _IN_MOVE_SELF) or len(self._events.paths) >= _PATHS_MAX:
                self._events.is_complete = False
                continue
            name = data[offset - length : offset].rstrip(b"\0")
            path = os.path.join(self._folders[watch], name) if name else self._folders[watch]
            self._events.paths.add(path)
            if mask & _IN_MOVED_TO_OR_CREATE:
                self._events.has_new_names = True
                if mask & _IN_ISDIR:
                    self._events.new_folders.add(path)
