"""How much of a disk copies and images may take: they stay clear of the node's eviction thresholds."""

import errno
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

# The default eviction thresholds for bytes and inodes, each as a percentage of the capacity and a maximum.
# Kubernetes' 10 % are too much of large disks.
BYTES_THRESHOLD: Final = (10, 1 << 30)
INODES_THRESHOLD: Final = (5, 100_000)
# What stays free above a threshold, for pods that go on writing and for other copies under way.
_BYTES_MARGIN: Final = (3, 256 << 20)
_INODES_MARGIN: Final = (3, 10_000)


def share_of(capacity: int, share: tuple[int, int]) -> int:
    """Returns a percentage of a capacity, but no more than the share's maximum."""
    return min(capacity * share[0] // 100, share[1])


def mebibytes(count: int) -> str:
    """Formats a number of bytes for the messages about room."""
    return f"{count / (1 << 20):.1f}".removesuffix(".0") + " MiB"


class Room:
    """The room on the disk of `path`. It asks the disk each time, so several writers can share it.

    `thresholds` are the bytes and inodes below which the node evicts pods, if those are not the defaults.
    Its methods raise OSError.
    """

    def __init__(self, path: Path, thresholds: Sequence[int] = ()) -> None:
        self._path = path
        self.thresholds = thresholds

    def _measure(self) -> list[tuple[int, int]]:
        """Returns what is available and what has to stay free, of bytes and of inodes."""
        disk = os.statvfs(self._path)
        size = disk.f_blocks * disk.f_frsize
        inodes = disk.f_files
        least = self.thresholds or (share_of(size, BYTES_THRESHOLD), share_of(inodes, INODES_THRESHOLD))
        # A file system without a limit reports a capacity of 0.
        unlimited = 1 << 62, 0
        return [
            (disk.f_bavail * disk.f_frsize, least[0] + share_of(size, _BYTES_MARGIN)) if size else unlimited,
            (disk.f_favail, least[1] + share_of(inodes, _INODES_MARGIN)) if inodes else unlimited,
        ]

    def left(self) -> list[int]:
        """The bytes and the inodes that may still be taken."""
        return [max(0, available - kept) for available, kept in self._measure()]

    def check(self, size: int = 0) -> None:
        """Fails with ENOSPC unless `size` more bytes and another file fit."""
        (free, kept), (free_inodes, kept_inodes) = self._measure()
        if free - size < kept or free_inodes <= kept_inodes:
            what = mebibytes(kept) if free - size < kept else f"{kept_inodes} inodes"
            why = f"not enough room: the last {what} of the disk stay free, so that no pod is evicted"
            raise OSError(errno.ENOSPC, why)
