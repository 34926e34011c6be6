"""The log files of one container: n.log for run n, and n.log.1, n.log.2 … for its older parts.

The spawner writes and rotates them (see `runtime.spawner.capture`).
"""

import os
from collections.abc import Iterator
from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra_agent.pods.logs.records import TAG_AT

# A chunk fits into one HTTP/2 frame. Larger ones are slower.
CHUNK_BYTES = 240 << 10
_ROTATED_MAX = 100


class LogFailure(OrchestraError):
    """The log cannot be read; str() says why."""


def runs_of(directory: Path) -> list[int]:
    """The runs of a container that have a log, the oldest first."""
    try:
        names = [entry.name for entry in directory.iterdir()]
    except FileNotFoundError:
        return []
    return sorted(int(n.removesuffix(".log")) for n in names if n.endswith(".log") and n[:-4].isdigit())


def open_files(path: Path, newer_than: os.stat_result | None = None) -> list[int]:
    """Opens a run's files, the oldest first. newer_than: leaves out this file and older ones.

    Raises: LogFailure. It opens the newest first, because rotation makes files older: so none is missed. A
    file that is opened twice is recognized by its inode.
    """
    found: list[int] = []
    inodes = set()
    missing = 0
    for number in range(_ROTATED_MAX):
        try:
            fd = os.open(f"{path}.{number}" if number else path, os.O_RDONLY | os.O_CLOEXEC)
        except FileNotFoundError:
            # During a rotation one name is missing for a moment. Two are the end.
            missing += 1
            if missing > 1:
                break
            continue
        except OSError as error:
            for opened in found:
                os.close(opened)
            raise LogFailure(f"the log cannot be read: {error.strerror}") from error
        missing = 0
        now = os.fstat(fd)
        if newer_than is not None and (now.st_dev, now.st_ino) == (newer_than.st_dev, newer_than.st_ino):
            os.close(fd)
            break
        if now.st_ino in inodes:
            os.close(fd)
            continue
        inodes.add(now.st_ino)
        found.insert(0, fd)
    return found


def end_of_records(fd: int) -> int:
    """The offset after the last complete record: one may just be being written."""
    size = os.fstat(fd).st_size
    begin = max(0, size - CHUNK_BYTES)
    return begin + os.pread(fd, size - begin, begin).rfind(b"\n") + 1


def start_of_tail(files: list[int], lines: int, size: int) -> tuple[int, int]:
    """(index of the file, offset) where the last `lines` lines begin. Reads backwards from the end.

    size: up to where the newest file counts.
    """
    if lines == 0:
        return len(files) - 1, size
    missing = lines
    for index in range(len(files) - 1, -1, -1):
        after = -1
        for start in _record_starts(files[index], size if index == len(files) - 1 else None):
            # A record begins a line unless the record before it is partial.
            if after >= 0 and os.pread(files[index], 1, start + TAG_AT) != b"P":
                missing -= 1
                if not missing:
                    return index, after
            after = start
        # The record before a file's first one is in an older file: takes it for a complete one.
        missing -= after == 0
        if not missing:
            return index, 0
    return 0, 0


def _record_starts(fd: int, size: int | None) -> Iterator[int]:
    """The offset of each record in a file, the last record first."""
    end = position = os.fstat(fd).st_size if size is None else size
    while position > 0:
        size = min(CHUNK_BYTES, position)
        position -= size
        block = os.pread(fd, size, position)
        # The newline at the very end begins no record.
        search_to = len(block) - 1 if position + size == end else len(block)
        while (search_to := block.rfind(b"\n", 0, search_to)) >= 0:
            yield position + search_to + 1
    if end:
        yield 0
