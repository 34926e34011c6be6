"""Reads a container's log across rotations, and follows it.

It holds one chunk of records at a time, so a slow client slows down the reading.
"""

import asyncio
import os
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing
from pathlib import Path

from orchestra.base.records import dataclass
from orchestra_agent.pods.logs.files import (
    CHUNK_BYTES,
    LogFailure,
    end_of_records,
    open_files,
    start_of_tail,
)
from orchestra_agent.pods.logs.records import STAMP, Renderer
from orchestra_agent.pods.logs.watch import LogWatch

# A termination message from a log has at most this. Source: Kubernetes, FallbackToLogsOnError.
_MESSAGE_LINES_MAX = 80
_MESSAGE_BYTES_MAX = 2048


@dataclass(frozen=True, slots=True)
class Position:
    """A place between two records of a run. Rotation renames files, so a file is named by its inode."""

    inode: int
    offset: int


@dataclass(frozen=True, slots=True)
class LogQuery:
    """What to read. tail_lines, limit_bytes: negative for all.

    since: an RFC 3339 time with nanoseconds, "" for all. tty: whether the container has a terminal.
    at: where an earlier reading stopped; tail_lines is ignored then.
    """

    follow: bool = False
    tail_lines: int = -1
    since: str = ""
    timestamps: bool = False
    limit_bytes: int = -1
    tty: bool = False
    at: Position | None = None


class _Reader:
    """Reads the files of one run, from the first wanted record on. Raises: LogFailure."""

    def __init__(self, path: Path, query: LogQuery) -> None:
        self._path = path
        # Those that are not read yet, the oldest first.
        self._files = open_files(path)
        self._partial = b""
        # The first bytes of the newest file, while waiting for more of it.
        self._first_stamp: bytes | None = None
        if not self._files:
            raise LogFailure("the log has been removed from the node")
        # Without `follow` the log ends where it ends now: a program may print faster than a client reads.
        self._follows = query.follow
        self._size = end_of_records(self._files[-1])
        try:
            self._seek(query)
        except OSError as error:
            self.close()
            raise LogFailure(f"the log cannot be read: {error.strerror}") from error

    def _seek(self, query: LogQuery) -> None:
        if query.at is not None:
            self._seek_to(query.at)
            return
        index = 0
        offset = 0
        if query.tail_lines >= 0:
            index, offset = start_of_tail(self._files, query.tail_lines, self._size)
        for _ in range(index):
            os.close(self._files.pop(0))
        os.lseek(self._files[0], offset, os.SEEK_SET)

    def _seek_to(self, at: Position) -> None:
        """Without the position's file every file is newer, and is read whole."""
        inodes = [os.fstat(fd).st_ino for fd in self._files]
        if at.inode in inodes:
            for _ in range(inodes.index(at.inode)):
                os.close(self._files.pop(0))
            # A file that is shorter was truncated meanwhile: everything in it is new.
            offset = at.offset if at.offset <= os.fstat(self._files[0]).st_size else 0
            os.lseek(self._files[0], offset, os.SEEK_SET)

    def position(self) -> Position:
        """The place after the last record that was read."""
        fd = self._files[0]
        return Position(os.fstat(fd).st_ino, max(0, os.lseek(fd, 0, os.SEEK_CUR) - len(self._partial)))

    def read(self) -> bytes | None:
        """The next complete records, None if there are no more now."""
        while True:
            self._restart_if_truncated()
            chunk = os.read(self._files[0], self._room())
            if chunk:
                end = chunk.rfind(b"\n") + 1
                records = self._partial + memoryview(chunk)[:end] if end else b""
                self._partial = chunk[end:] if end else self._partial + chunk
                return records
            if len(self._files) > 1:
                os.close(self._files.pop(0))
            elif not self._follows:
                return None
            elif not self._open_newer():
                self._first_stamp = os.pread(self._files[0], STAMP, 0)
                return None

    def _restart_if_truncated(self) -> None:
        """Reads a file from its start if another program has emptied it: its first record has a new time."""
        first_stamp, self._first_stamp = self._first_stamp, None
        if first_stamp is None:
            return
        newest = self._files[0]
        is_shorter = os.fstat(newest).st_size < os.lseek(newest, 0, os.SEEK_CUR)
        if is_shorter or os.pread(newest, len(first_stamp), 0) != first_stamp:
            self._partial = b""
            os.lseek(newest, 0, os.SEEK_SET)

    def _room(self) -> int:
        """How many bytes may be read now."""
        if self._follows or len(self._files) > 1:
            return CHUNK_BYTES
        return max(0, min(CHUNK_BYTES, self._size - os.lseek(self._files[0], 0, os.SEEK_CUR)))

    def _open_newer(self) -> bool:
        newer = open_files(self._path, newer_than=os.fstat(self._files[0]))
        self._files += newer
        return bool(newer)

    def close(self) -> None:
        for fd in self._files:
            os.close(fd)


def end_of_log(path: Path) -> str:
    """The last lines of a run, for its termination message; "" without a log. Bound: 80 lines, 2 KiB."""
    try:
        reader = _Reader(path, LogQuery(tail_lines=_MESSAGE_LINES_MAX))
    except LogFailure:
        return ""
    try:
        text, renderer = b"", Renderer()
        while (records := reader.read()) is not None:
            text = (text + renderer.render(records))[-_MESSAGE_BYTES_MAX:]
    finally:
        reader.close()
    return text.decode(errors="replace")


async def read_log(path: Path, query: LogQuery, ended: Callable[[], bool]) -> AsyncIterator[bytes]:
    """Like read_positioned(), without positions."""
    async with aclosing(read_positioned(path, query, ended)) as pieces:
        async for data, _ in pieces:
            if data:
                yield data


async def read_positioned(
    path: Path, query: LogQuery, ended: Callable[[], bool]
) -> AsyncGenerator[tuple[bytes, Position], None]:
    """Yields a run's log as text, each piece with the position after it. The first piece is empty.

    With `follow` it ends when ended() is true and everything is read. Raises: LogFailure.
    """
    renderer = Renderer(query.since, timestamps=query.timestamps, tty=query.tty)
    left = query.limit_bytes
    async with aclosing(read_records(path, query, ended)) as chunks:
        async for records, position in chunks:
            data = renderer.render(records)
            if 0 <= left < len(data):
                data = data[:left]
            left -= len(data) if left >= 0 else 0
            if data or not records:
                yield data, position
            if left == 0:
                return


async def read_records(
    path: Path, query: LogQuery, ended: Callable[[], bool]
) -> AsyncGenerator[tuple[bytes, Position], None]:
    """Like read_positioned(), but yields complete records as they are in the file."""
    reader = _Reader(path, query)
    watch = LogWatch(path.parent) if query.follow else None
    try:
        yield b"", reader.position()
        while True:
            # Asked before reading: what the container wrote last is then read, too.
            has_ended = ended()
            records = reader.read()
            if records is None:
                if watch is None or has_ended:
                    return
                await watch.wait()
                continue
            if records:
                yield records, reader.position()
            # Lets other tasks run while a large log is read.
            await asyncio.sleep(0)
    finally:
        reader.close()
        if watch is not None:
            watch.close()
