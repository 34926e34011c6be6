"""Removes directory trees that containers have written, even while a container still changes them.

Unlike `shutil.rmtree`, it handles read-only directories, mount points and trees of any depth.
"""

import contextlib
import errno
import itertools
import os
from collections.abc import Iterator
from pathlib import Path

from orchestra_agent.runtime.spawner.linux import mountinfo

# The deepest level of directories that is removed by recursion, which keeps one of each level open.
_DEPTH_MAX = 12


def mounts_below(folder: Path) -> list[str]:
    """Returns the mount points at or below a folder, at any depth, innermost first."""
    found = [each.point for each in mountinfo.read() if Path(each.point).is_relative_to(folder)]
    return sorted(found, key=len, reverse=True)


def remove_tree(path: Path) -> None:
    """Removes a directory and its contents. Files that cannot be removed are left, without an error.

    It follows no symlinks, and does not enter file systems that are mounted at or in the directory.
    """
    with contextlib.suppress(OSError):
        if _remove_if_empty(str(path), None):
            return
        top = _open_writable(str(path))
        try:
            _empty(top)
        finally:
            os.close(top)
        os.rmdir(path)


def _open_writable(name: str, dir_fd: int | None = None) -> int:
    """Opens a directory and makes it writable: some are read-only, such as Go's module cache."""
    fd = os.open(name, os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=dir_fd)
    with contextlib.suppress(OSError):
        # fchmod(2) does not accept an O_PATH descriptor.
        os.chmod(f"/proc/self/fd/{fd}", 0o700)
    return fd


def _remove_if_empty(name: str, dir_fd: int | None) -> bool:
    """Removes a directory if it is empty, and returns whether it did.

    Raises: OSError if it is a mount point, so that the caller does not enter it.
    """
    try:
        os.rmdir(name, dir_fd=dir_fd)
    except OSError as error:
        if error.errno == errno.EBUSY:
            raise
        return False
    return True


def _empty(top: int) -> None:
    """Empties the directory with the file descriptor `top`, in passes, until a pass changes nothing.

    It works relative to file descriptors, so replacing a directory by a symlink cannot redirect it. A
    directory below _DEPTH_MAX is renamed to a name such as `top/.0`, which the next pass removes. So the tree
    may be of any depth.
    """
    numbers = itertools.count()
    while _remove_entries(top, 0, top, numbers):
        pass


def _remove_entries(folder: int, depth: int, top: int, numbers: Iterator[int]) -> bool:
    """Makes one pass over a directory `depth` levels below `top`. Returns whether anything changed."""
    changed = False
    for name in os.listdir(f"/proc/self/fd/{folder}"):
        with contextlib.suppress(OSError):
            os.unlink(name, dir_fd=folder)
            changed = True
            continue
        with contextlib.suppress(OSError):
            if _remove_if_empty(name, folder):
                changed = True
                continue
            # A directory must also be writable to move to another parent, because its entry ".." changes.
            inner = _open_writable(name, folder)
            try:
                if depth < _DEPTH_MAX:
                    changed |= _remove_entries(inner, depth + 1, top, numbers)
                    os.rmdir(name, dir_fd=folder)
                else:
                    os.rename(name, _unused_name(top, numbers), src_dir_fd=folder, dst_dir_fd=top)
                changed = True
            finally:
                os.close(inner)
    return changed


def _unused_name(top: int, numbers: Iterator[int]) -> str:
    """Returns a name that `top` does not have. An interrupted removal may have left names of this form."""
    names = (f".{number}" for number in numbers)
    return next(name for name in names if not os.path.lexists(f"/proc/self/fd/{top}/{name}"))
