"""Finds the files that processes can change without an inotify event: through mmap, or asynchronous I/O."""

import contextlib
import os
import re
import stat
from pathlib import Path
from typing import Final, NamedTuple

_SHARED_WRITABLE: Final = re.compile(rb" rw.s \w+ (\w+):(\w+) (\d+) ")
_INODE: Final = re.compile(rb"^ino:\s+(\d+)", re.MULTILINE)
# A process or its descriptor is gone, or belongs to a user whose processes cannot be our pods.
_UNREADABLE: Final = (FileNotFoundError, ProcessLookupError, PermissionError)


class OpenFiles(NamedTuple):
    """Inode numbers. Some may be those of other file systems."""

    writable: set[int]
    mapped: set[int]


def find_open_files(device: str) -> OpenFiles:
    """Reads /proc. `device` is the MAJOR:MINOR of the file system of interest, or "" if it is unknown."""
    found = OpenFiles(set(), set())
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(*_UNREADABLE):
            for major, minor, inode in _SHARED_WRITABLE.findall(Path(f"/proc/{pid}/maps").read_bytes()):
                if device in ("", f"{int(major, 16)}:{int(minor, 16)}"):
                    found.mapped.add(int(inode))
            for fd in os.listdir(f"/proc/{pid}/fd"):
                with contextlib.suppress(*_UNREADABLE):
                    if os.lstat(f"/proc/{pid}/fd/{fd}").st_mode & stat.S_IWUSR:
                        found.writable.add(_inode_of(pid, fd))
    return found


def _inode_of(pid: str, fd: str) -> int:
    with open(f"/proc/{pid}/fdinfo/{fd}", "rb", buffering=0) as info:
        match = _INODE.search(info.read(256))
    if match:
        return int(match[1])
    # Linux before 5.14. This is not the first choice, since it waits for an unreachable NFS server.
    try:
        return os.stat(f"/proc/{pid}/fd/{fd}").st_ino
    except OSError:
        return 0
