"""Visits the files of a volume while its containers may change them."""

import os
import stat
from collections.abc import Iterator
from pathlib import Path

from orchestra_agent.volumes.failures import VolumeFailure

# Each level keeps a descriptor open.
_DEPTH_MAX = 256


def walk(top: Path) -> Iterator[tuple[str, os.stat_result]]:
    """Yields a path and the status of each directory and regular file, a directory after its entries.

    The path is that of a descriptor, so no symlink can lead out of the volume. It is valid until the next
    item. Raises: OSError, VolumeFailure.
    """
    fd = os.open(top, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    return _visit(fd, 0)


def _visit(fd: int, depth: int) -> Iterator[tuple[str, os.stat_result]]:
    try:
        path, found = f"/proc/self/fd/{fd}", os.fstat(fd)
        if depth > _DEPTH_MAX:
            raise VolumeFailure(f"its folders are more than {_DEPTH_MAX} deep")
        for name in os.listdir(path) if stat.S_ISDIR(found.st_mode) else ():
            try:
                inner = os.open(name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=fd)
            except FileNotFoundError:
                continue
            yield from _visit(inner, depth + 1)
        if stat.S_ISDIR(found.st_mode) or stat.S_ISREG(found.st_mode):
            yield path, found
    finally:
        os.close(fd)
