"""The log of a service on a machine without a journal: two files of bounded size."""

import contextlib
import os
import time
from collections import deque

from orchestra.base.units import NS_PER_MS
from orchestra.hosts.services.layout import Layout

FILE_BYTES = 8 << 20


class LogFile:
    """Appends to the log. Opens it each time, so that anybody may move or delete it."""

    def __init__(self, layout: Layout, file_bytes: int = FILE_BYTES) -> None:
        self._layout = layout
        self._file_bytes = file_bytes
        self._lost = 0

    def write(self, data: bytes) -> None:
        """Appends data, and rotates the file when it is full.

        If the disk is full, the data is dropped and the service runs on. The log says later how much is
        missing.
        """
        gap = _line(f"{self._lost} bytes of this log could not be written") if self._lost else b""
        path = self._layout.log
        try:
            with contextlib.suppress(FileNotFoundError):
                if path.stat().st_size + len(data) > self._file_bytes:
                    path.replace(self._layout.old_log)
            with open(os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600), "ab") as file:
                file.write(gap + data)
        except OSError:
            self._lost += len(data)
        else:
            self._lost = 0

    def say(self, message: str) -> None:
        """Adds a line of the supervisor's own."""
        self.write(_line(message))


def _line(message: str) -> bytes:
    seconds, ms = divmod(time.time_ns() // NS_PER_MS, 1000)
    stamp = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds))
    return f"{stamp}.{ms:03d}Z I supervisor: {message}\n".encode()


def last_lines(layout: Layout, count: int) -> str:
    """Returns the last `count` lines of the log, or all of them if `count` is negative."""
    lines: deque[bytes] = deque(maxlen=count if count >= 0 else None)
    for path in (layout.old_log, layout.log):
        with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
            lines.extend(file)
    return b"".join(lines).decode(errors="replace")
