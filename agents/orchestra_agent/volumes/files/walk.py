"""Walks the files of a volume safely while its containers may change them."""

import os
import stat
from collections.abc import Iterator
from pathlib import Path

from orchestra_agent.volumes.failures import VolumeFailure

# The depth is limited because the walk keeps a file descriptor open for each level of directories.
_DEPTH_MAX = 256


def walk(top: Path) -> Iterator[tuple[str, os.stat_result]]:
    """Yields a path and the `stat` result of each directory and regular file, a directory after its entries.

    The path has the form /proc/self/fd/N, so no symlink can lead out of the volume. It is valid only until
    the next item is requested. Raises: OSError, VolumeFailure.
    """
    fd = os.open(top, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    return _visit(fd, 0)


def _visit(fd: int, depth: int) -> Iterator[tuple[str, os.stat_result]]:
    try:
        path = f"/proc/self/fd/{fd}"
        status = os.fstat(fd)
        if depth > _DEPTH_MAX:
            raise VolumeFailure(f"its folders are more than {_DEPTH_MAX} deep")
        if stat.S_ISDIR(status.st_mode):
            for name in os.listdir(path):
                try:
                    inner = os.open(name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=fd)
                except FileNotFoundError:
                    continue
                yield from _visit(inner, depth + 1)
        if stat.S_ISDIR(status.st_mode) or stat.S_ISREG(status.st_mode):
            yield path, status
    finally:
        os.close(fd)
