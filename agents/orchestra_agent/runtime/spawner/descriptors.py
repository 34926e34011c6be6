"""Lists and closes file descriptors of this process."""

import os
from collections.abc import Iterable


def close_all(fds: Iterable[int]) -> None:
    """Closes each."""
    for fd in fds:
        os.close(fd)


def open_descriptors() -> list[int]:
    """Every open descriptor but stdin, stdout and stderr."""
    found = []
    for name in os.listdir("/proc/self/fd"):
        fd = int(name)
        try:
            os.get_inheritable(fd)
        except OSError:
            # listdir's own, closed by now.
            continue
        if fd > 2:
            found.append(fd)
    return found


def close_others(*kept: int) -> None:
    """Closes all descriptors but these and the standard streams."""
    start = 3
    for fd in sorted(kept):
        os.closerange(start, fd)
        start = max(start, fd + 1)
    os.closerange(start, min(os.sysconf("SC_OPEN_MAX"), 1 << 20))
