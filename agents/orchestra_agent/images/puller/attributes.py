"""Reads and writes the extended attributes (xattrs) of the files in an image layer.

These are ACLs, file capabilities, security labels and `user.*` attributes.
"""

import errno
import os
from collections.abc import Mapping
from typing import Final

from orchestra_agent.images.puller import overlay

# overlayfs' own attributes have these prefixes. A layer that set them could expose files outside the layer.
_FORBIDDEN_PREFIXES: Final = (b"trusted.", b"user.overlay.")
# These attributes grant permissions, so a failure to set them is an error, unless the file system does not
# support them. All others are best effort.
_PERMISSION_ATTRIBUTES: Final = (
    b"security.capability",
    b"system.posix_acl_access",
    b"system.posix_acl_default",
)
# The errors that are ignored for a best-effort attribute: it is not permitted, not valid, or too large.
_IGNORED_ERRNOS: Final = (errno.EPERM, errno.EACCES, errno.EINVAL, errno.ENOSPC, errno.E2BIG, errno.ERANGE)


def write_attributes(file: int | bytes, attributes: Mapping[bytes, bytes]) -> None:
    """Sets extended attributes on a file descriptor or a path, without following a symbolic link.

    It skips forbidden attributes, and attributes that the file system does not support. An unprivileged
    process (it is not root, or is root in a user namespace with only one uid) sets only `user.*` attributes.

    Raises: OSError.
    """
    for name, value in attributes.items():
        if name.startswith(_FORBIDDEN_PREFIXES) or b"\0" in name:
            continue
        is_privileged_attribute = not name.startswith(b"user.")
        if is_privileged_attribute and not overlay.can_change_owners():
            continue
        try:
            # Python rejects `follow_symlinks=False` for a file descriptor.
            os.setxattr(file, name, value, follow_symlinks=isinstance(file, int))
        except OSError as error:
            if error.errno != errno.EOPNOTSUPP and (
                name in _PERMISSION_ATTRIBUTES or error.errno not in _IGNORED_ERRNOS
            ):
                raise


def read_attributes(directory: bytes) -> dict[bytes, bytes]:
    """Returns the extended attributes of a directory, except the forbidden ones. Raises: OSError."""
    names = map(os.fsencode, os.listxattr(directory))
    return {name: os.getxattr(directory, name) for name in names if not name.startswith(_FORBIDDEN_PREFIXES)}
