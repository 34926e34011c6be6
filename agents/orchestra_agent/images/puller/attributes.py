"""The extended attributes that files of a layer may have: ACLs, capabilities, labels and those of users."""

import errno
import os
from collections.abc import Mapping
from typing import Final

from orchestra_agent.images.puller import overlay

# With the marks of overlayfs a layer could show files that are not its own.
_FORBIDDEN: Final = (b"trusted.", b"user.overlay.")
# These decide what a program may do. Programs run without any other.
_RIGHTS: Final = (b"security.capability", b"system.posix_acl_access", b"system.posix_acl_default")
_NOT_HERE: Final = (errno.EPERM, errno.EACCES, errno.EINVAL, errno.ENOSPC, errno.E2BIG, errno.ERANGE)


def write_attributes(file: int | bytes, attributes: Mapping[bytes, bytes]) -> None:
    """Sets the attributes that are allowed and that the file system has a place for. It follows no link.

    Raises: OSError.
    """
    for name, value in attributes.items():
        if name.startswith(_FORBIDDEN) or b"\0" in name:
            continue
        if not name.startswith(b"user.") and not overlay.keeps_owners():
            continue
        try:
            os.setxattr(file, name, value, follow_symlinks=isinstance(file, int))
        except OSError as error:
            if error.errno != errno.EOPNOTSUPP and (name in _RIGHTS or error.errno not in _NOT_HERE):
                raise


def read_attributes(directory: bytes) -> dict[bytes, bytes]:
    """Returns the attributes of a directory, without the marks of overlayfs. Raises: OSError."""
    names = map(os.fsencode, os.listxattr(directory))
    return {name: os.getxattr(directory, name) for name in names if not name.startswith(_FORBIDDEN)}
