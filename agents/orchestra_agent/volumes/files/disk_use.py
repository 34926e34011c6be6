"""Measures the disk usage of a directory, like `du`, for ephemeral storage limits and usage statistics.

It blocks, for a long time if there are many files.
"""

import os
from typing import NamedTuple

# The unit of st_blocks on every file system: stat(2).
_BLOCK_BYTES = 512


class DiskUse(NamedTuple):
    """The disk space and the inodes that a directory's contents use."""

    # The bytes on the disk.
    size: int = 0
    # The number of inodes.
    files: int = 0


def disk_use(path: str | os.PathLike[str]) -> DiskUse:
    """Adds up everything in a directory that is on the same file system. It skips what cannot be read."""
    try:
        device = os.lstat(path).st_dev
    except OSError:
        return DiskUse()
    size = files = 0
    folders = [os.fspath(path)]
    while folders:
        try:
            with os.scandir(folders.pop()) as entries:
                for entry in entries:
                    try:
                        status = entry.stat(follow_symlinks=False)
                    except OSError:
                        continue
                    if status.st_dev != device:
                        continue
                    size += status.st_blocks * _BLOCK_BYTES
                    files += 1
                    if entry.is_dir(follow_symlinks=False):
                        folders.append(entry.path)
        except OSError:
            continue
    return DiskUse(size, files)
