"""Writes containers' output to log files, in the CRI's format.

A record is `2026-01-02T03:04:05.678901234Z stdout F text`, with `P` instead of `F` when the line continues in
the next record. All lines from one read of a pipe get the same timestamp.

The spawner reads the containers' pipes itself, so a container waits only for an attached client.
"""

from __future__ import annotations

import fcntl
import os
import time

from orchestra_agent.runtime.spawner.state import Serializable

# This replaces `typing.TYPE_CHECKING`, because importing `typing` would cost the spawner memory.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import ClassVar, Self

# The most bytes that one read takes from a pipe.
_READ_BYTES = 1 << 16
# After a read of fewer bytes the pipe is most likely empty, so another read is not worth its cost.
_SHORT_READ_BYTES = _READ_BYTES // 16
# An unfinished line of this many bytes is written as a partial record.
_LINE_MAX = 1 << 14
# How often one pipe is read before the event loop serves other pipes.
_READS_PER_EVENT = 8
# The most files of one log, including its surplus. A reader opens as many.
FILES_WITH_SURPLUS_MAX = 100
# A log has no surplus unless its disk has a fifth of its size free, or this much. Pods are evicted at half.
_SURPLUS_FREE_BYTES = 2 << 30


class RotatingLogFile(Serializable):
    """An append-only file that is rotated by size: PATH, PATH.1 … PATH.<files_max - 1>, the oldest last.

    Other programs may truncate, rename or remove it, as logrotate does. The next record still goes to the
    same path, where a new file is created if necessary.

    Files beyond `files_max` are the *surplus*. They stay until every follower has read them. A follower holds
    a shared flock(2) on the file that it reads. So a container need not wait for a slow follower.

    surplus_s: for how many seconds the surplus also stays for a follower that is about to come. If it is
        negative, there is never a surplus.
    """

    STATE_NAME = "LogFile"
    STATE_FIELDS: ClassVar = {"_files_max": "_kept", "lost_bytes": "lost"}

    def __init__(self, path: str, bytes_max: int, files_max: int, surplus_s: float = -1.0) -> None:
        self._path = path
        self._bytes_max = bytes_max
        self._files_max = files_max
        self._allows_surplus = surplus_s >= 0
        self._awaits_follower_until = time.monotonic() + surplus_s
        self.has_surplus = False
        # The current file's size, descriptor (-1 while it is closed) and inode.
        self._size = 0
        self._fd = -1
        self._inode = 0
        # Bytes that were dropped, usually because the disk was full, and that the log does not mention yet.
        self.lost_bytes = 0
        # Only `empty()` passes no path.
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
        status = os.fstat(self._fd)
        self._size = status.st_size
        self._inode = status.st_ino

    def _reopen_if_replaced(self) -> None:
        """Updates `_size`, and reopens the path if the file has been renamed or removed. Raises: OSError."""
        if self._fd >= 0:
            try:
                status = os.stat(self._path)
            except FileNotFoundError:
                self.close()
            else:
                self._size = status.st_size
                if status.st_ino != self._inode:
                    self.close()
        if self._fd < 0:
            self._open()

    def write(self, data: bytes) -> None:
        """Appends whole records. On a full disk they are dropped, and the container keeps running.

        As soon as there is room again, a record reports how many bytes are missing.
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
                end = data.rfind(b"\n", 0, max(0, room)) + 1
                if not end and not self._size:
                    # A record that is larger than a whole file still stays in one piece.
                    end = data.find(b"\n") + 1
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
        written = 0
        try:
            while written < len(data):
                written += os.write(self._fd, data[written:])
        except OSError:
            partial = written - (data.rfind(b"\n", 0, written) + 1)
            if partial:
                os.ftruncate(self._fd, self._size + written - partial)
            written -= partial
            raise
        finally:
            self._size += written

    def _rotate(self) -> None:
        os.close(self._fd)
        self._fd = -1
        for number in range(self._count_files(), 0, -1):
            if os.path.exists(self._name(number - 1)):
                os.replace(self._name(number - 1), self._name(number))
        self.drop_surplus()
        self._open()

    def _name(self, number: int) -> str:
        return f"{self._path}.{number}" if number else self._path

    def _count_files(self) -> int:
        """Returns the number after that of the oldest file, and at least `files_max`."""
        count = self._files_max
        while os.path.exists(self._name(count)):
            count += 1
        return count

    def drop_surplus(self) -> None:
        """Deletes the surplus files that nobody needs. Raises: OSError."""
        self.has_surplus = False
        for number in range(self._count_files() - 1, self._files_max - 1, -1):
            if self._allows_surplus and number < FILES_WITH_SURPLUS_MAX and self._is_needed(number):
                self.has_surplus = True
                return
            os.unlink(self._name(number))

    def _is_needed(self, number: int) -> bool:
        fd = os.open(self._name(number), os.O_RDONLY | os.O_CLOEXEC)
        try:
            disk = os.fstatvfs(fd)
            if disk.f_bavail * 5 < disk.f_blocks and disk.f_bavail * disk.f_frsize < _SURPLUS_FREE_BYTES:
                return False
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
        finally:
            os.close(fd)
        return time.monotonic() < self._awaits_follower_until

    @property
    def end(self) -> tuple[int, int]:
        """The inode and the size of the current file."""
        return self._inode, self._size

    def close(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1


def stamp(wall_ns: int) -> bytes:
    """Formats nanoseconds since the epoch as RFC 3339 in UTC."""
    seconds, nanos = divmod(wall_ns, 1_000_000_000)
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds)).encode() + b".%09dZ" % nanos


class Capture(Serializable):
    """Copies one pipe or terminal of a container into its log file."""

    STATE_FIELDS: ClassVar = {"_partial_lines": "_prompt", "_unwritten": "_rest"}

    def __init__(self, fd: int, stream: bytes, log: RotatingLogFile, *, partial_lines: bool = False) -> None:
        self.fd = fd
        # Whether an unfinished line is logged at once, so that the log shows a shell's prompt.
        self._partial_lines = partial_lines
        # b"stdout" or b"stderr".
        self._stream = stream
        self._log = log
        # The start of a line whose end has not come yet.
        self._unwritten = b""

    @classmethod
    def empty(cls) -> Self:
        return cls(-1, b"", RotatingLogFile.empty())

    @property
    def is_stderr(self) -> bool:
        return self._stream == b"stderr"

    def read(self, publish: Callable[[bytes], bool]) -> bool:
        """Copies what the pipe has now. Returns False once the last writer has closed it.

        `publish` also gets each chunk, and returns whether to read more.
        """
        for _ in range(_READS_PER_EVENT):
            try:
                chunk = os.read(self.fd, _READ_BYTES)
            except BlockingIOError:
                return True
            except OSError:
                # EIO: no process has the terminal open any more.
                return False
            if not chunk:
                return False
            self._write(chunk)
            if not publish(chunk) or len(chunk) < _SHORT_READ_BYTES:
                return True
        return True

    def drain(self, publish: Callable[[bytes], object]) -> None:
        """Copies everything that is left, without waiting for processes that still have the pipe open."""
        while True:
            try:
                chunk = os.read(self.fd, _READ_BYTES)
            except OSError:
                return
            if not chunk:
                return
            self._write(chunk)
            publish(chunk)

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

    def close(self) -> None:
        """Writes an unfinished last line, and closes the pipe."""
        self.flush()
        os.close(self.fd)

    def flush(self) -> None:
        """Writes an unfinished line as a partial record."""
        if self._unwritten:
            self._log.write(b"%s %s P %s\n" % (stamp(time.time_ns()), self._stream, self._unwritten))
            self._unwritten = b""
