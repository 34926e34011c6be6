"""Writes and detects overlayfs whiteouts and opaque directories in unpacked image layers.

A layer uses them to delete files of the layers below it. The module also tells whether this process can give
unpacked files the owners that the layer specifies.

Some file systems, such as overlayfs itself and NFS, cannot hold these marks. A socket, which no tar archive
can contain, is then their *stand-in*. overlayfs does not understand it, so such layers have to be flattened.

Source: Linux, Documentation/filesystems/overlayfs.rst.
"""

import contextlib
import errno
import os
import stat
from functools import cache
from pathlib import Path
from typing import Final

from orchestra_agent.runtime.spawner.linux.syscalls import is_host_root

_TRUSTED_OPAQUE_XATTR: Final = "trusted.overlay.opaque"
_USER_OPAQUE_XATTR: Final = "user.overlay.opaque"
_OPAQUE_STAND_IN: Final = ".wh..wh..opq"
_UNSUPPORTED_ERRNOS: Final = (errno.EPERM, errno.EOPNOTSUPP)


@cache
def can_change_owners() -> bool:
    """Returns whether this process can chown files: it is root, and its user namespace maps several uids."""
    uid_map = Path("/proc/self/uid_map")
    # Each line is "FIRST_UID_INSIDE FIRST_UID_OUTSIDE COUNT". A single line with the count 1 maps only root.
    return os.geteuid() == 0 and (not uid_map.exists() or uid_map.read_text().split()[2:] != ["1"])


def make_whiteout(path: bytes) -> bool:
    """Hides the lower layers' file at this path. Returns False if it used a stand-in. Raises: OSError."""
    try:
        os.mknod(path, stat.S_IFCHR, 0)
    except OSError as error:
        if error.errno not in _UNSUPPORTED_ERRNOS:
            raise
        os.mknod(path, stat.S_IFSOCK)
        return False
    return True


def make_opaque(path: bytes) -> bool:
    """Hides a directory's contents in lower layers. Returns False if it used a stand-in. Raises: OSError."""
    try:
        try:
            # Incus can let a container set trusted.*, but an overlay that is mounted there would ignore it.
            os.setxattr(path, _TRUSTED_OPAQUE_XATTR if is_host_root() else _USER_OPAQUE_XATTR, b"y")
        except PermissionError:
            # Setting trusted.* needs CAP_SYS_ADMIN. An overlay mounted with `userxattr` reads user.* instead.
            os.setxattr(path, _USER_OPAQUE_XATTR, b"y")
    except OSError as error:
        if error.errno not in _UNSUPPORTED_ERRNOS:
            raise
        if not is_opaque(os.fsdecode(path)):
            os.mknod(os.path.join(path, os.fsencode(_OPAQUE_STAND_IN)), stat.S_IFSOCK)
        return False
    return True


def is_whiteout(status: os.stat_result) -> bool:
    """Returns whether a file is a whiteout, the character device with the number 0, or a stand-in."""
    return stat.S_ISSOCK(status.st_mode) or (stat.S_ISCHR(status.st_mode) and not status.st_rdev)


def is_opaque(path: str) -> bool:
    """Returns whether a directory hides its contents in lower layers. Raises: OSError."""
    with contextlib.suppress(FileNotFoundError):
        if stat.S_ISSOCK(os.lstat(f"{path}/{_OPAQUE_STAND_IN}").st_mode):
            return True
    return not {_TRUSTED_OPAQUE_XATTR, _USER_OPAQUE_XATTR}.isdisjoint(os.listxattr(path))
