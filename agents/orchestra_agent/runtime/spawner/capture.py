"""Writes containers' output to log files, in the CRI's format.

A record is `2026-01-02T03:04:05.678901234Z stdout F text`, with `P` instead of `F` when the line continues in
the next record. The spawner reads pipes itself, so a container never waits for the agent. All lines of one
read get the same time: then one `bytes.replace` stamps a megabyte.
"""

from __future__ import annotations

import os
import time

from orchestra_agent.runtime.spawner.state import Serializable

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import ClassVar, Self

_CHUNK = 1 << 16
_LINE_MAX = 1 << 14
# Reads of one pipe before other pipes get their turn.
_READS_PER_TURN = 8


class LogFile(Serializable):
    """An append-only file that is rotated by size: n.log, n.log.1 … n.log.<files_max - 1>, the oldest last.

    Other programs may truncate, rename or remove it, as logrotate does: the next record goes to a file of its
    name.
    """

    STATE_FIELDS: ClassVar = {"_files_max": "_kept", "lost_bytes": "lost"}

    def __init__(self, path: str, bytes_max: int, files_max: int) -> None:
        self._path = path
        self._bytes_max = bytes_max
        self._files_max = files_max
        self._size = 0
        self._fd = -1
        self._inode = 0
        # Bytes that found no room on the disk, and are not reported in the log yet.
        self.lost_bytes = 0
        if path:
            self._open()

    @classmethod
    def empty(cls) -> Self:
        return cls("", 0, 0)

    def _open(self) -> None:
        flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC
        try:
            self._fd = os.open(self._path, flags, 0o640)
        except FileNotFoundError:
            # The directory was removed too.
            os.makedirs(os.path.dirname(self._path), exist_ok=True)
            self._fd = os.open(self._path, flags, 0o640)
        found = os.fstat(self._fd)
        self._size = found.st_size
        self._inode = found.st_ino

    def _reopen_if_replaced(self) -> None:
        """Notices that another program truncated, renamed or removed the file. Raises: OSError."""
        if self._fd >= 0:
            try:
                found = os.stat(self._path)
            except FileNotFoundError:
                self.close()
            else:
                self._size = found.st_size
                if found.st_ino != self._inode:
                    self.close()
        if self._fd < 0:
            self._open()

    def write(self, data: bytes) -> None:
        """Appends whole records. On a full disk they are lost, and the container runs on.

        A record tells how many bytes are missing, as soon as there is room for it.
        """
        try:
            self._reopen_if_replaced()
        except OSError:
            self.lost_bytes += len(data)
            return
        if self.lost_bytes:
            notice = b"%s stderr F [%d bytes of this log are lost: the node's disk was full]\n"
            try:
                self._append(notice % (stamp(time.time_ns()), self.lost_bytes))
            except OSError:
                self.lost_bytes += len(data)
                return
            self.lost_bytes = 0
        while data:
            fits = data
            room = self._bytes_max - self._size
            if len(data) > room:
                # A record that is larger than a whole file still stays in one piece.
                end = data.rfind(b"\n", 0, max(0, room)) + 1 or (0 if self._size else data.find(b"\n") + 1)
                fits = data[:end]
            data = data[len(fits) :]
            before = self._size
            try:
                self._append(fits)
                if data:
                    self._rotate()
            except OSError:
                # _append() may have written some records.
                self.lost_bytes += len(fits) + len(data) - (self._size - before)
                return

    def _append(self, data: bytes) -> None:
        """Appends records to the file. After an OSError the file still ends with a whole record."""
        if self._fd < 0:
            self._open()
        done = 0
        try:
            while done < len(data):
                done += os.write(self._fd, data[done:])
        except OSError:
            partial = done - (data.rfind(b"\n", 0, done) + 1)
            if partial:
                os.ftruncate(self._fd, self._size + done - partial)
            done -= partial
            raise
        finally:
            self._size += done

    def _rotate(self) -> None:
        os.close(self._fd)
        self._fd = -1
        for number in range(self._files_max - 1, 0, -1):
            newer = f"{self._path}.{number - 1}" if number > 1 else self._path
            if os.path.exists(newer):
                os.replace(newer, f"{self._path}.{number}")
        if self._files_max <= 1:
            os.unlink(self._path)
        self._open()

    def close(self) -> None:
        """Closes the file."""
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1


def stamp(wall_ns: int) -> bytes:
    """RFC 3339 with nanoseconds, UTC."""
    seconds, nanos = divmod(wall_ns, 1_000_000_000)
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds)).encode() + b".%09dZ" % nanos


class Capture(Serializable):
    """Copies one pipe or terminal of a container into its log file.

    partial_lines: whether the start of a line is written before its end has come, for an attached terminal.
    """

    STATE_FIELDS: ClassVar = {"_partial_lines": "_prompt", "_unwritten": "_rest"}

    def __init__(self, fd: int, stream: bytes, log: LogFile, *, partial_lines: bool = False) -> None:
        self.fd = fd
        self._partial_lines = partial_lines
        self._stream = stream
        self._log = log
        self._unwritten = b""

    @classmethod
    def empty(cls) -> Self:
        return cls(-1, b"", LogFile.empty())

    def read(self) -> bool:
        """Copies what the pipe has now. False at its end: the last writer has closed it."""
        for _ in range(_READS_PER_TURN):
            try:
                chunk = os.read(self.fd, _CHUNK)
            except BlockingIOError:
                return True
            except OSError:
                # EIO: no process has the terminal open any more.
                return False
            if not chunk:
                return False
            self._write(chunk)
            if len(chunk) < _CHUNK >> 4:
                return True
        return True

    def drain(self) -> None:
        """Copies everything that is left, without waiting for processes that still have the pipe open."""
        while True:
            try:
                chunk = os.read(self.fd, _CHUNK)
            except OSError:
                return
            if not chunk:
                return
            self._write(chunk)

    def _write(self, chunk: bytes) -> None:
        data = self._unwritten + chunk
        end = data.rfind(b"\n")
        now = stamp(time.time_ns())
        records = []
        if end >= 0:
            prefix = b"%s %s F " % (now, self._stream)
            records.append(prefix + data[:end].replace(b"\n", b"\n" + prefix) + b"\n")
            data = data[end + 1 :]
        while len(data) >= _LINE_MAX:
            records.append(b"%s %s P %s\n" % (now, self._stream, data[:_LINE_MAX]))
            data = data[_LINE_MAX:]
        if data and self._partial_lines:
            records.append(b"%s %s P %s\n" % (now, self._stream, data))
            data = b""
        self._unwritten = data
        if records:
            self._log.write(b"".join(records))

    def write_partial_lines(self) -> None:
        """From now on writes the start of a line at once: somebody has attached."""
        self._partial_lines = True
        self._flush()

    def close(self) -> None:
        """Writes an unfinished last line, and closes the pipe."""
        self._flush()
        os.close(self.fd)

    def _flush(self) -> None:
        if self._unwritten:
            self._log.write(b"%s %s P %s\n" % (stamp(time.time_ns()), self._stream, self._unwritten))
            self._unwritten = b""
