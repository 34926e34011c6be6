"""Collects the inodes of a file system that were written or linked, under whatever name.

inotify reports only the name that was used, and a hard link may be gone before anyone has seen its inode.

Source: fanotify(7), FAN_REPORT_FID; open_by_handle_at(2).
"""

import ctypes
import errno
import os
import struct
from typing import Final

from orchestra_agent.features.volume_copies.copier.live.inotify import LIBC, QUEUE_OVERFLOW, read_queued
from orchestra_agent.features.volume_copies.copier.tree import handle_of

# FAN_CLOEXEC, FAN_NONBLOCK and FAN_REPORT_FID.
_INIT_FLAGS: Final = 0x203
# FAN_MARK_ADD and FAN_MARK_FILESYSTEM.
_MARK_FLAGS: Final = 0x101
# FAN_ATTRIB, which includes a change of the number of links, and FAN_CLOSE_WRITE.
_MASK: Final = 0xC
# An event's length and mask. Its `struct file_handle` follows a header and the file system's id.
_EVENT: Final = struct.Struct("I4xQ")
_HANDLE_OFFSET: Final = 36
# The kernel counts only an event's fixed 24 bytes, of at most 256.
_SIZE_FACTOR: Final = 11


class InodeWatch:
    """Needs CAP_SYS_ADMIN and Linux 5.1, and does not work in a subvolume of Btrfs."""

    def __init__(self) -> None:
        self._fd = -1
        self._mount_fd = -1

    def start(self, root_fd: int) -> None:
        """Watches the file system of a directory, if that is possible."""
        self._mount_fd = os.open(handle_of(root_fd), os.O_RDONLY | os.O_DIRECTORY)
        self._fd = LIBC.fanotify_init(_INIT_FLAGS, os.O_RDONLY)
        if self._fd < 0 or LIBC.fanotify_mark(
            self._fd, _MARK_FLAGS, ctypes.c_uint64(_MASK), self._mount_fd, None
        ):
            self.close()

    def close(self) -> None:
        for fd in (self._fd, self._mount_fd):
            if fd >= 0:
                os.close(fd)
        self._fd = self._mount_fd = -1

    def take(self) -> set[int] | None:
        """Returns the inode numbers since the last call, or None if some may be missing."""
        if self._fd < 0:
            return None
        data = read_queued(self._fd, _SIZE_FACTOR)
        handles = set()
        offset = 0
        while offset < len(data):
            length, mask = _EVENT.unpack_from(data, offset)
            if mask & QUEUE_OVERFLOW:
                return None
            handles.add(data[offset + _HANDLE_OFFSET : offset + length])
            offset += length
        inodes = set()
        for handle in handles:
            fd = LIBC.open_by_handle_at(self._mount_fd, handle, os.O_PATH | os.O_CLOEXEC)
            if fd >= 0:
                inodes.add(os.fstat(fd).st_ino)
                os.close(fd)
            elif ctypes.get_errno() != errno.ESTALE:
                return None
        return inodes
