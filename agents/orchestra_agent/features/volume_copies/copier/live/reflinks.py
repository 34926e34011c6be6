"""Takes copy-on-write snapshots of single files, on btrfs, XFS and other file systems with reflinks.

A snapshot is a file without a name, so nothing is left behind if the process is killed.
"""

import contextlib
import fcntl
import os
import struct
from pathlib import Path
from typing import Final

from orchestra_agent.features.volume_copies.copier.tree import TreeItem, handle_of, opened

# Source: ioctl_ficlone(2) and ioctl_iflags(2). The numbers of the latter contain the size of a long.
_FICLONE: Final = 0x40049409
_FS_IOC_GETFLAGS: Final = 0x80006601 | struct.calcsize("l") << 16
_FS_IOC_SETFLAGS: Final = 0x40006602 | struct.calcsize("l") << 16
_FS_NOCOW_FL: Final = 0x800000
_UNNAMED: Final = os.O_TMPFILE | os.O_RDWR


def has_reflinks(folder: Path) -> bool:
    try:
        with opened(folder, _UNNAMED) as source, opened(folder, _UNNAMED) as target:
            fcntl.ioctl(target, _FICLONE, source)
    except OSError:
        return False
    return True


def snapshot_of(item: TreeItem, folder: Path, stack: contextlib.ExitStack) -> TreeItem | None:
    """Returns an item with the file's present content, valid until `stack` closes, or None on a failure."""
    try:
        target = stack.enter_context(opened(folder, _UNNAMED))
        with opened(item.handle, os.O_RDONLY) as source:
            # btrfs clones only between files that agree in `chattr +C`, which is common for databases.
            if (_flags(source) ^ _flags(target)) & _FS_NOCOW_FL:
                fcntl.ioctl(target, _FS_IOC_SETFLAGS, struct.pack("I", _flags(target) ^ _FS_NOCOW_FL))
            fcntl.ioctl(target, _FICLONE, source)
    except OSError:
        return None
    return item._replace(handle=handle_of(target))


def _flags(fd: int) -> int:
    return int(struct.unpack("I", fcntl.ioctl(fd, _FS_IOC_GETFLAGS, bytes(4)))[0])
