"""Keeps large writes, such as image pulls and backups, from filling a disk.

Code that writes much data asks a `DiskBudget` first, which keeps the node's eviction thresholds plus a margin
free.
"""

import errno
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

# The default eviction thresholds, each as (percentage, maximum): that percentage of the disk's capacity, but
# no more than the maximum. Without a maximum, Kubernetes' 10 % would waste too much of a large disk.
BYTES_THRESHOLD: Final = (10, 1 << 30)
INODES_THRESHOLD: Final = (5, 100_000)
# The margins that stay free in addition to the thresholds, in the same form. They leave room for what pods
# and other processes write in the meantime.
_BYTES_MARGIN: Final = (3, 256 << 20)
_INODES_MARGIN: Final = (3, 10_000)


def capped_percentage(capacity: int, percentage_and_maximum: tuple[int, int]) -> int:
    """Returns a percentage of a capacity, but no more than the maximum."""
    percentage, maximum = percentage_and_maximum
    return min(capacity * percentage // 100, maximum)


def default_reserve(capacity: int) -> int:
    """Returns the bytes that a `DiskBudget` with the default thresholds keeps free on a disk of this size."""
    return capped_percentage(capacity, BYTES_THRESHOLD) + capped_percentage(capacity, _BYTES_MARGIN)


def format_mebibytes(count: int) -> str:
    """Formats a number of bytes for a message, as in "1.5 MiB"."""
    return f"{count / (1 << 20):.1f}".removesuffix(".0") + " MiB"


class DiskBudget:
    """The space that may still be used on the file system of `path`.

    It allocates nothing: every call measures the file system again, and so sees what others have written. The
    methods raise OSError.

    thresholds: the node's eviction thresholds as absolute numbers, [bytes, inodes]. Empty for the defaults.
    """

    def __init__(self, path: Path, thresholds: Sequence[int] = ()) -> None:
        self._path = path
        self.thresholds = thresholds

    def _measure(self) -> list[tuple[int, int]]:
        """Returns two pairs (available, reserved): the first for bytes, and the second for inodes."""
        disk = os.statvfs(self._path)
        size = disk.f_blocks * disk.f_frsize
        inodes = disk.f_files
        thresholds = self.thresholds or (
            capped_percentage(size, BYTES_THRESHOLD),
            capped_percentage(inodes, INODES_THRESHOLD),
        )
        reserved_bytes = thresholds[0] + capped_percentage(size, _BYTES_MARGIN)
        reserved_inodes = thresholds[1] + capped_percentage(inodes, _INODES_MARGIN)
        # A file system without a limit reports a capacity of 0.
        unlimited = 1 << 62, 0
        return [
            (disk.f_bavail * disk.f_frsize, reserved_bytes) if size else unlimited,
            (disk.f_favail, reserved_inodes) if inodes else unlimited,
        ]

    def remaining(self) -> list[int]:
        """Returns how much may still be used, as [bytes, inodes]."""
        return [max(0, available - reserved) for available, reserved in self._measure()]

    def check(self, size: int = 0) -> None:
        """Fails with ENOSPC unless `size` more bytes and another file fit."""
        (free_bytes, reserved_bytes), (free_inodes, reserved_inodes) = self._measure()
        lacks_bytes = free_bytes - size < reserved_bytes
        if lacks_bytes or free_inodes <= reserved_inodes:
            reserve = format_mebibytes(reserved_bytes) if lacks_bytes else f"{reserved_inodes} inodes"
            message = f"not enough room: the last {reserve} of the disk stay free, so that no pod is evicted"
            raise OSError(errno.ENOSPC, message)
