"""Writes and reads the marks by which an overlayfs layer deletes files of the layers below it.

Source: Linux, Documentation/filesystems/overlayfs.rst.
"""

import errno
import os
import stat
from functools import cache
from pathlib import Path
from typing import Final

from orchestra_agent.images.contract import ImageFailure

_TRUSTED: Final = "trusted.overlay.opaque"
_USER: Final = "user.overlay.opaque"


@cache
def keeps_owners() -> bool:
    """Returns whether this process can chown files: root can, unless it is its namespace's only user."""
    ids = Path("/proc/self/uid_map")
    return os.geteuid() == 0 and (not ids.exists() or ids.read_text().split()[2:] != ["1"])


def make_whiteout(path: bytes) -> None:
    """Makes a whiteout, which hides the lower layers' file at this path. Raises: OSError, ImageFailure."""
    try:
        os.mknod(path, stat.S_IFCHR, 0)
    except OSError as error:
        raise _explained(error) from None


def make_opaque(path: bytes) -> None:
    """Hides what the lower layers have in a directory. Raises: OSError, ImageFailure."""
    try:
        try:
            os.setxattr(path, _TRUSTED, b"y")
        except PermissionError:
            # An agent that may not set trusted attributes mounts its overlays with the option userxattr.
            os.setxattr(path, _USER, b"y")
    except OSError as error:
        raise _explained(error) from None


def _explained(error: OSError) -> Exception:
    if error.errno not in (errno.EPERM, errno.EOPNOTSUPP):
        return error
    return ImageFailure(
        f"the image deletes files of its lower layers, and the file system of the agent's data directory "
        f"cannot hold whiteouts ({error.strerror}): put --data-dir on ext4, XFS or Btrfs, and not on "
        "overlayfs or NFS; in a container, on a volume"
    )


def is_whiteout(status: os.stat_result) -> bool:
    """Returns whether a file is a whiteout: the character device with the number 0."""
    return stat.S_ISCHR(status.st_mode) and not status.st_rdev


def is_opaque(path: str) -> bool:
    """Returns whether a directory hides what the lower layers have in it. Raises: OSError."""
    return not {_TRUSTED, _USER}.isdisjoint(os.listxattr(path))
