"""Finds and opens the log files of one container.

Each run has its own log: `N.log` for run N, and `N.log.1`, `N.log.2` and so on for its older, rotated parts.
`runtime/spawner/containers/log_capture.py` writes and rotates them.

A file consists of records in the CRI log format, one per line. A long line of output is split over several
records, all but the last of which are tagged P, for partial.
"""

import os
import re
from collections.abc import Iterator
from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra_agent.pods.logs.records import TAG_OFFSET

# How much of a log is read at a time, and sent to the client in one gRPC message. Such a message fits into
# one HTTP/2 frame, which Orchestra limits to 256 KiB.
CHUNK_BYTES = 240 << 10
# The most files of one run that are opened. The spawner keeps as many for a slow follower.
_ROTATED_MAX = 100


class LogFailure(OrchestraError):
    """The log cannot be read; str() gives the reason."""


def runs_of(directory: Path) -> list[int]:
    """Returns the numbers of the runs that have a log in a container's log directory, in ascending order."""
    try:
        names = [entry.name for entry in directory.iterdir()]
    except FileNotFoundError:
        return []
    # During a rotation, the newest file is N.log.1 for a moment.
    matches = (re.fullmatch(r"([0-9]+)\.log(\.1)?", name) for name in names)
    return sorted({int(each[1]) for each in matches if each})


def open_files(path: Path, newer_than: os.stat_result | None = None) -> list[int]:
    """Opens the log files of a run, and returns their file descriptors, the oldest file first.

    `path` is the newest file. `newer_than` is the stat result of one of the files; if it is given, only the
    files that are newer than that one are returned.

    The files are opened in the order `N.log`, `N.log.1`, `N.log.2`. A concurrent rotation only renames a file
    to a higher number, so none is missed. A file that is thus opened twice is recognized by its inode.

    Raises: LogFailure.
    """
    files: list[int] = []
    inodes = set()
    missing = 0
    for number in range(_ROTATED_MAX):
        try:
            fd = os.open(f"{path}.{number}" if number else path, os.O_RDONLY | os.O_CLOEXEC)
        except FileNotFoundError:
            # During a rotation one name is missing for a moment. Two missing names in a row mark the end.
            missing += 1
            if missing > 1:
                break
            continue
        except OSError as error:
            for opened in files:
                os.close(opened)
            raise LogFailure(f"the log cannot be read: {error.strerror}") from error
        missing = 0
        file_stat = os.fstat(fd)
        if newer_than is not None and (file_stat.st_dev, file_stat.st_ino) == (
            newer_than.st_dev,
            newer_than.st_ino,
        ):
            os.close(fd)
            break
        if file_stat.st_ino in inodes:
            os.close(fd)
            continue
        inodes.add(file_stat.st_ino)
        files.insert(0, fd)
    return files


def end_of_records(fd: int) -> int:
    """Returns the offset after a file's last complete record. A half-written record may follow it."""
    size = os.fstat(fd).st_size
    begin = max(0, size - CHUNK_BYTES)
    return begin + os.pread(fd, size - begin, begin).rfind(b"\n") + 1


def start_of_tail(files: list[int], lines: int, size: int) -> tuple[int, int]:
    """Returns where the last `lines` lines of output begin, as an index into `files` and an offset.

    `files` has file descriptors, the oldest file first. Only the first `size` bytes of the newest file count.
    """
    if lines == 0:
        return len(files) - 1, size
    lines_left = lines
    for index in range(len(files) - 1, -1, -1):
        # The records are visited backwards. This is the offset of the one after `start`, or -1 for none.
        next_start = -1
        for start in _record_starts(files[index], size if index == len(files) - 1 else None):
            # A record begins a line unless the record before it is partial. Each record has its tag at the
            # same position, TAG_OFFSET, after the timestamp and the name of the stream.
            if next_start >= 0 and os.pread(files[index], 1, start + TAG_OFFSET) != b"P":
                lines_left -= 1
                if not lines_left:
                    return index, next_start
            next_start = start
        if next_start == 0:
            # The record before a file's first record is in an older file. Assume that it is not partial.
            lines_left -= 1
        if not lines_left:
            return index, 0
    return 0, 0


def _record_starts(fd: int, size: int | None) -> Iterator[int]:
    """Yields the offset of each record, the last one first. Unless `size` is None, the file ends there."""
    end = position = os.fstat(fd).st_size if size is None else size
    while position > 0:
        size = min(CHUNK_BYTES, position)
        position -= size
        block = os.pread(fd, size, position)
        # No record begins after the newline at the very end.
        search_to = len(block) - 1 if position + size == end else len(block)
        while (search_to := block.rfind(b"\n", 0, search_to)) >= 0:
            yield position + search_to + 1
    if end:
        yield 0
