"""Writes and detects overlayfs whiteouts and opaque directories in unpacked image layers.

A layer uses them to delete files of the layers below it. The module also tells whether this process can give
unpacked files the owners that the layer specifies.

Source: Linux, Documentation/filesystems/overlayfs.rst.
"""

import errno
import os
import stat
from functools import cache
from pathlib import Path
from typing import Final

from orchestra_agent.images.contract import ImageFailure
from orchestra_agent.runtime.spawner.linux.syscalls import is_host_root

_TRUSTED_OPAQUE_XATTR: Final = "trusted.overlay.opaque"
_USER_OPAQUE_XATTR: Final = "user.overlay.opaque"


@cache
def can_change_owners() -> bool:
    """Returns whether this process can chown files: it is root, and its user namespace maps several uids."""
    uid_map = Path("/proc/self/uid_map")
    # Each line is "FIRST_UID_INSIDE FIRST_UID_OUTSIDE COUNT". A single line with the count 1 maps only root.
    return os.geteuid() == 0 and (not uid_map.exists() or uid_map.read_text().split()[2:] != ["1"])


def make_whiteout(path: bytes) -> None:
    """Makes a whiteout, which hides the lower layers' file at this path. Raises: OSError, ImageFailure."""
    try:
        os.mknod(path, stat.S_IFCHR, 0)
    except OSError as error:
        raise _with_advice(error) from None


def make_opaque(path: bytes) -> None:
    """Makes a directory opaque, which hides its contents in lower layers. Raises: OSError, ImageFailure."""
    try:
        try:
            # Incus can let a container set trusted.*, but an overlay that is mounted there would ignore it.
            os.setxattr(path, _TRUSTED_OPAQUE_XATTR if is_host_root() else _USER_OPAQUE_XATTR, b"y")
        except PermissionError:
            # Setting trusted.* needs CAP_SYS_ADMIN. An overlay mounted with `userxattr` reads user.* instead.
            os.setxattr(path, _USER_OPAQUE_XATTR, b"y")
    except OSError as error:
        raise _with_advice(error) from None


def _with_advice(error: OSError) -> Exception:
    """Returns an error with advice if the file system does not support whiteouts, or else `error` itself."""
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
    """Returns whether a directory hides its contents in lower layers. Raises: OSError."""
    return not {_TRUSTED_OPAQUE_XATTR, _USER_OPAQUE_XATTR}.isdisjoint(os.listxattr(path))
