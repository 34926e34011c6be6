"""Lists and closes file descriptors of this process."""

import os
from collections.abc import Iterable


def close_all(fds: Iterable[int]) -> None:
    for fd in fds:
        os.close(fd)


def open_descriptors() -> list[int]:
    """Returns every open file descriptor except stdin, stdout and stderr."""
    fds = []
    for name in os.listdir("/proc/self/fd"):
        fd = int(name)
        try:
            # This fails if the descriptor is no longer open.
            os.get_inheritable(fd)
        except OSError:
            # This was the descriptor that listdir itself had open.
            continue
        if fd > 2:
            fds.append(fd)
    return fds


def close_others(*kept: int) -> None:
    """Closes all file descriptors except these and the standard streams."""
    start = 3
    for fd in sorted(kept):
        os.closerange(start, fd)
        start = max(start, fd + 1)
    # `closerange` may try every number in turn, so cap a huge limit at Linux's default maximum (fs.nr_open).
    os.closerange(start, min(os.sysconf("SC_OPEN_MAX"), 1 << 20))
