"""Writes the log from a thread, because stderr blocks while the disk of its file or of the journal hangs."""

import logging
import queue
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

RECORDS_MAX: Final = 1000
# How long an exiting process waits for its last records to be written.
_FLUSH_SECONDS: Final = 5.0


class BackgroundHandler(logging.Handler):
    """Passes records on to another handler. While RECORDS_MAX are waiting, it counts and drops new ones."""

    def __init__(self, target: logging.Handler) -> None:
        super().__init__()
        self._target = target
        # None ends the thread.
        self._records: queue.SimpleQueue[logging.LogRecord | None] = queue.SimpleQueue()
        self._dropped = 0
        self._thread = threading.Thread(target=self._write, name="log", daemon=True)
        self._thread.start()

    def emit(self, record: logging.LogRecord) -> None:
        if self._records.qsize() >= RECORDS_MAX:
            self._dropped += 1
        else:
            self._put(record)

    def stop(self) -> None:
        """Ends the thread, and waits a limited time for the remaining records."""
        self._put(None)
        self._thread.join(_FLUSH_SECONDS)

    def _put(self, record: logging.LogRecord | None) -> None:
        if self._dropped:
            message = f"dropped {self._dropped} messages while the log was blocked"
            self._records.put(logging.makeLogRecord({"name": "log", "levelname": "WARNING", "msg": message}))
            self._dropped = 0
        self._records.put(record)

    def _write(self) -> None:
        for record in iter(self._records.get, None):
            self._target.handle(record)


@contextmanager
def logging_in_background() -> Iterator[None]:
    """Moves the output that `log.configure` has set up to a thread, while the block runs."""
    root = logging.getLogger()
    (direct,) = root.handlers
    background = BackgroundHandler(direct)
    root.handlers[:] = [background]
    try:
        yield
    finally:
        background.stop()
        root.handlers[:] = [direct]
