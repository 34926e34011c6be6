"""The log of a master or an agent on a machine without systemd's journal.

Orchestra's own supervisor appends its child's output to the log. The log is rotated by size, and one older
file is kept.
"""

import contextlib
import os
import time
from collections import deque

from orchestra.base.units import NS_PER_MS
from orchestra.hosts.services.layout import ServiceLayout

_ROTATE_BYTES = 8 << 20


class ServiceLog:
    """Appends to the log. It opens the file for each write, so that a user may move or delete the file.

    `file_bytes` is the size at which the log is rotated.
    """

    def __init__(self, layout: ServiceLayout, file_bytes: int = _ROTATE_BYTES) -> None:
        self._layout = layout
        self._file_bytes = file_bytes
        # The number of bytes that were dropped since the last successful write.
        self._lost_bytes = 0

    def write(self, data: bytes) -> None:
        """Appends data, and rotates the file when it is full.

        If the disk is full, the data is dropped and the service keeps running. The next successful write adds
        a line that reports how much is missing.
        """
        loss_notice = (
            _supervisor_line(f"{self._lost_bytes} bytes of this log could not be written")
            if self._lost_bytes
            else b""
        )
        path = self._layout.log
        try:
            with contextlib.suppress(FileNotFoundError):
                if path.stat().st_size + len(data) > self._file_bytes:
                    path.replace(self._layout.old_log)
            with open(os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600), "ab") as file:
                file.write(loss_notice + data)
        except OSError:
            self._lost_bytes += len(data)
        else:
            self._lost_bytes = 0

    def write_message(self, message: str) -> None:
        """Appends a message from the supervisor itself, with a timestamp."""
        self.write(_supervisor_line(message))


def _supervisor_line(message: str) -> bytes:
    """Formats a message like the log lines of masters and agents, in which "I" is the level "info"."""
    seconds, ms = divmod(time.time_ns() // NS_PER_MS, 1000)
    stamp = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds))
    return f"{stamp}.{ms:03d}Z I supervisor: {message}\n".encode()


def last_lines(layout: ServiceLayout, count: int) -> str:
    """Returns the last `count` lines of the log, or all of them if `count` is negative."""
    lines: deque[bytes] = deque(maxlen=count if count >= 0 else None)
    for path in (layout.old_log, layout.log):
        with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
            lines.extend(file)
    return b"".join(lines).decode(errors="replace")
