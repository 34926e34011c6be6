"""Reads a container's log across its rotated files, and optionally follows it as it grows.

The parameter `path` names the file that is being written, which rotation renames and replaces. Only one chunk
of records is in memory at a time, so a slow client slows down the reading. A follower locks its files, so
that rotation keeps the later ones for it (see `RotatingLogFile`).
"""

import asyncio
import contextlib
import fcntl
import os
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing, suppress
from dataclasses import dataclass
from pathlib import Path

from orchestra_agent.node.folder_watch import FolderWatch
from orchestra_agent.pods.logs.files import CHUNK_BYTES, LogFailure, end_of_records, open_files, start_of_tail
from orchestra_agent.pods.logs.records import TIMESTAMP_BYTES, Renderer

# The limits of a termination message that is taken from a log. Source: Kubernetes, FallbackToLogsOnError.
_MESSAGE_LINES_MAX = 80
_MESSAGE_BYTES_MAX = 2048
_GAP_NOTICE = b" stderr F [lines are missing here: the log was rotated before they were read]\n"
# The polling interval, which doubles up to the maximum while nothing is written. Even with inotify, `wait`
# returns after this interval, so that the caller can check whether the container has exited.
_RECHECK_S = 0.01
_RECHECK_MAX_S = 0.25


@dataclass(frozen=True, slots=True)
class LogPosition:
    """A position between two records. The file is identified by its inode, because rotation renames it."""

    inode: int
    offset: int


@dataclass(frozen=True, slots=True)
class LogQuery:
    """The part of a log to read, and how to format it."""

    follow: bool = False
    # A negative number means all lines.
    tail_lines: int = -1
    # Records before this RFC 3339 time, which has nanoseconds, are omitted. "" omits none.
    since: str = ""
    timestamps: bool = False
    # A negative number means no limit.
    limit_bytes: int = -1
    # Whether the container has a terminal, whose CR LF line endings are converted to LF.
    tty: bool = False
    # The position at which an earlier read has stopped, in order to continue there. It overrides
    # `tail_lines`.
    at: LogPosition | None = None
    # Whether the result has whole records, in place of their text.
    as_records: bool = False
    # The logs of earlier runs, the oldest first, which are read as if they were this log's beginning.
    earlier: tuple[Path, ...] = ()


class _Reader:
    """Reads the files of one run, starting at the first record that the query selects. Raises: LogFailure."""

    def __init__(self, path: Path, query: LogQuery) -> None:
        self._path = path
        # The file descriptors of the files that are not completely read yet, the oldest first.
        self._files = open_files(path)
        # The beginning of a record whose end has not been read yet.
        self._partial = b""
        # With `follow`, `read` saves the newest file's first timestamp here when it reaches the end of the
        # log. The next `read` compares and clears it. A difference means that the file was truncated.
        self._first_timestamp: bytes | None = None
        if not self._files:
            raise LogFailure("the log has been removed from the node")
        self._follows = query.follow
        self._lock(self._files)
        # The file before which rotation has deleted unread ones, until a record has said so.
        self._after_gap: int | None = None
        # The end of the newest file's last complete record. A read without `follow` stops there, so that it
        # ends even if the container prints faster than the client reads.
        self._end_offset = end_of_records(self._files[-1])
        try:
            for earlier in reversed(query.earlier):
                self._files[:0] = open_files(earlier)
            self._seek(query)
        except LogFailure:
            self.close()
            raise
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
            index, offset = start_of_tail(self._files, query.tail_lines, self._end_offset)
        for _ in range(index):
            os.close(self._files.pop(0))
        os.lseek(self._files[0], offset, os.SEEK_SET)

    def _seek_to(self, at: LogPosition) -> None:
        """Continues at a position. If its file is gone, all remaining files are newer and are read whole."""
        inodes = [os.fstat(fd).st_ino for fd in self._files]
        if at.inode in inodes:
            for _ in range(inodes.index(at.inode)):
                os.close(self._files.pop(0))
            # A file that is shorter than the offset was truncated meanwhile, so everything in it is new.
            offset = at.offset if at.offset <= os.fstat(self._files[0]).st_size else 0
            os.lseek(self._files[0], offset, os.SEEK_SET)
        elif len(self._files) > 1:
            self._after_gap = self._files[0]

    def _lock(self, files: list[int]) -> None:
        if not self._follows:
            return
        for fd in files:
            # The file is about to be deleted, or its file system has no locks. A gap is noticed either way.
            with suppress(OSError):
                fcntl.flock(fd, fcntl.LOCK_SH | fcntl.LOCK_NB)

    def position(self) -> LogPosition:
        """Returns the position after the last record that was read."""
        fd = self._files[0]
        return LogPosition(os.fstat(fd).st_ino, max(0, os.lseek(fd, 0, os.SEEK_CUR) - len(self._partial)))

    def read(self) -> bytes | None:
        """Reads a chunk, and returns the records that it completes (b"" if none). Returns None at the end."""
        while True:
            self._restart_if_truncated()
            if self._after_gap == self._files[0]:
                self._after_gap = None
                return os.pread(self._files[0], TIMESTAMP_BYTES, 0) + _GAP_NOTICE
            chunk = os.read(self._files[0], self._read_size())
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
                self._first_timestamp = os.pread(self._files[0], TIMESTAMP_BYTES, 0)
                return None

    def _restart_if_truncated(self) -> None:
        """Rewinds the file if another program has truncated it: it is shorter, or begins differently."""
        first_timestamp, self._first_timestamp = self._first_timestamp, None
        if first_timestamp is None:
            return
        newest = self._files[0]
        is_shorter = os.fstat(newest).st_size < os.lseek(newest, 0, os.SEEK_CUR)
        if is_shorter or os.pread(newest, len(first_timestamp), 0) != first_timestamp:
            self._partial = b""
            os.lseek(newest, 0, os.SEEK_SET)

    def _read_size(self) -> int:
        """Returns how many bytes the next read may take."""
        if self._follows or len(self._files) > 1:
            return CHUNK_BYTES
        return max(0, min(CHUNK_BYTES, self._end_offset - os.lseek(self._files[0], 0, os.SEEK_CUR)))

    def _open_newer(self) -> bool:
        """Opens the files that rotation has created since the current one. Returns whether there are any."""
        newer = open_files(self._path, newer_than=os.fstat(self._files[0]))
        self._lock(newer)
        # With only one newer file, another program has removed the log.
        if len(newer) > 1 and not os.fstat(self._files[0]).st_nlink:
            self._after_gap = newer[0]
        self._files += newer
        return bool(newer)

    def close(self) -> None:
        for fd in self._files:
            os.close(fd)


def end_of_log(path: Path) -> str:
    """Returns a termination message: the last 80 lines, at most 2 KiB, or "" if the log cannot be read."""
    try:
        reader = _Reader(path, LogQuery(tail_lines=_MESSAGE_LINES_MAX))
    except LogFailure:
        return ""
    try:
        text = b""
        renderer = Renderer()
        while (records := reader.read()) is not None:
            text = (text + renderer.render(records))[-_MESSAGE_BYTES_MAX:]
    finally:
        reader.close()
    return text.decode(errors="replace")


async def read_log_with_positions(
    path: Path, query: LogQuery, has_ended: Callable[[], bool]
) -> AsyncGenerator[tuple[bytes, LogPosition], None]:
    """Yields a run's log as text, each piece with the position after it.

    The first piece is b"", and only tells the caller the starting position.

    With `query.follow` it stops once `has_ended()` reports that the container has exited, and everything is
    read. Raises: LogFailure.
    """
    renderer = Renderer(query.since, timestamps=query.timestamps, tty=query.tty, as_records=query.as_records)
    bytes_left = query.limit_bytes
    async with aclosing(read_records(path, query, has_ended)) as chunks:
        async for records, position in chunks:
            data = renderer.render(records)
            if 0 <= bytes_left < len(data):
                data = data[:bytes_left]
            if bytes_left >= 0:
                bytes_left -= len(data)
            is_starting_position = not records
            if data or is_starting_position:
                yield data, position
            if bytes_left == 0:
                return


async def read_records(
    path: Path, query: LogQuery, has_ended: Callable[[], bool]
) -> AsyncGenerator[tuple[bytes, LogPosition], None]:
    """Like `read_log_with_positions`, but yields whole records as they are in the file, instead of text."""
    reader = _Reader(path, query)
    watch = _LogWatch(path.parent) if query.follow else None
    try:
        yield b"", reader.position()
        while True:
            # Ask before reading. Asking afterwards could miss output written between the read and the exit.
            had_ended = has_ended()
            records = reader.read()
            if records is None:
                if watch is None or had_ended:
                    return
                await watch.wait()
                continue
            if records:
                yield records, reader.position()
            # Yield to the event loop, so that other tasks run while a large log is read.
            await asyncio.sleep(0)
    finally:
        reader.close()
        if watch is not None:
            watch.close()


class _LogWatch:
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
