"""Measures the disk usage of a directory, like `du`, for ephemeral storage limits and usage statistics.

`disk_use` does blocking I/O, which takes long if there are many files.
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
    """Adds up everything in a directory that is on the same file system.

    A file with several hard links counts once. Unreadable entries are skipped.
    """
    try:
        device = os.lstat(path).st_dev
    except OSError:
        return DiskUse()
    size = 0
    files = 0
    counted_hard_links: set[int] = set()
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
                    is_folder = entry.is_dir(follow_symlinks=False)
                    if status.st_nlink > 1 and not is_folder:
                        if status.st_ino in counted_hard_links:
                            continue
                        counted_hard_links.add(status.st_ino)
                    size += status.st_blocks * _BLOCK_BYTES
                    files += 1
                    if is_folder:
                        folders.append(entry.path)
        except OSError:
            continue
    return DiskUse(size, files)
