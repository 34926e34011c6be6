"""Creates directories and reads files inside a volume, without ever leaving it.

A container may put symlinks in its volume, and replace a directory by a symlink at any time. So a path is
opened component by component, each relative to the file descriptor of its parent. Only relative symlinks that
stay in the volume are followed.

A VolumeFailure's message has no subject, as in "is not a file". The caller puts the path in front of it.
"""

import contextlib
import os
import stat
from collections import deque

from orchestra_agent.volumes.failures import VolumeFailure

_LINKS_MAX = 40
_DEPTH_MAX = 255
_FLAGS = os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC


def make_subpath(root: str, path: str) -> None:
    """Makes the directories of a relative path, each with the mode of the volume's root.

    Raises: VolumeFailure, OSError.
    """
    os.close(_open(root, path, make=True))


def check_subpath(root: str, path: str) -> None:
    """Raises VolumeFailure if a relative path leads out of the volume. The path need not exist."""
    with contextlib.suppress(FileNotFoundError):
        os.close(_open(root, path, make=False))


def read_subpath(root: str, path: str, bytes_max: int) -> bytes:
    """The content of a file in a volume. Raises: VolumeFailure, OSError."""
    fd = _open(root, path, make=False)
    try:
        # open() on a named pipe would block.
        if not stat.S_ISREG(os.fstat(fd).st_mode):
            raise VolumeFailure("is not a file")
        # An O_PATH descriptor cannot be read. This reopens the same file, without resolving its path again.
        with open(f"/proc/self/fd/{fd}", "rb") as file:
            data = file.read(bytes_max + 1)
    finally:
        os.close(fd)
    if len(data) > bytes_max:
        raise VolumeFailure(f"is larger than {bytes_max} bytes")
    return data


def _open(root: str, path: str, *, make: bool) -> int:
    """Opens a path below `root` with O_PATH. With `make` it creates the directories that are missing."""
    names = deque(path.split("/"))
    links = 0
    # A stack with the descriptors of the root and of each component opened so far. ".." pops one.
    opened = [os.open(root, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)]
    try:
        mode = stat.S_IMODE(os.fstat(opened[0]).st_mode) if make else None
        while names:
            name = names.popleft()
            if name in ("", "."):
                continue
            if name == "..":
                if len(opened) == 1:
                    raise VolumeFailure("leads out of the volume by a symlink")
                os.close(opened.pop())
                continue
            if len(opened) > _DEPTH_MAX:
                raise VolumeFailure(f"is deeper than {_DEPTH_MAX} directories")
            inner = _open_entry(opened[-1], name, mode)
            if not stat.S_ISLNK(os.fstat(inner).st_mode):
                opened.append(inner)
                continue
            target = os.readlink("", dir_fd=inner)
            os.close(inner)
            links += 1
            if target.startswith("/") or links > _LINKS_MAX:
                raise VolumeFailure("leads out of the volume by a symlink")
            names.extendleft(reversed(target.split("/")))
        return os.dup(opened[-1])
    finally:
        for fd in opened:
            os.close(fd)


def _open_entry(folder: int, name: str, mode: int | None) -> int:
    """Opens an entry of a directory. If `mode` is given, a missing entry is created as a directory."""
    made = False
    if mode is not None:
        with contextlib.suppress(FileExistsError):
            os.mkdir(name, dir_fd=folder)
            made = True
    inner = os.open(name, _FLAGS, dir_fd=folder)
    if made and mode is not None and stat.S_ISDIR(os.fstat(inner).st_mode):
        os.chmod(f"/proc/self/fd/{inner}", mode)
    return inner
