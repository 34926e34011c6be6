"""Resolves the paths in an image layer as if the layer's directory were the root, so that none escapes it.

A *clean* path is relative to that root, and has no `.` or `..` components.
"""

import errno
import os
from collections.abc import Callable, Container
from typing import Final

from orchestra_agent.images.puller.limits import DEPTH_MAX, PATH_BYTES_MAX, LayerRejected

_LINKS_MAX: Final = 255


def clean_path(path: bytes) -> bytes:
    """Returns the clean form of a path. As in a chroot, `..` at the root stays at the root.

    Raises: LayerRejected.
    """
    if len(path) > PATH_BYTES_MAX or path.count(b"/") > DEPTH_MAX:
        raise LayerRejected(f"a path may have {PATH_BYTES_MAX} bytes and {DEPTH_MAX} levels")
    if b"\0" in path:
        raise LayerRejected("a path may not have NUL in it")
    return os.path.normpath(b"/" + path).lstrip(b"/")


def resolve_links(
    root: bytes, path: bytes, directories: Container[bytes], count_work: Callable[[], None]
) -> bytes:
    """Resolves all symbolic links in a clean path below `root`. The resulting clean path need not exist.

    `root` ends with a slash. `directories` has clean paths that are known to be directories and not links,
    which saves system calls. `count_work` is called for each link that is followed, and may raise to reject a
    layer that causes too much work. Raises: LayerRejected, OSError.
    """
    for _ in range(_LINKS_MAX):
        if path in directories:
            return path
        link = _first_link(root, path, directories)
        if not link:
            return path
        count_work()
        target = os.path.join(os.path.dirname(link), os.readlink(root + link))
        path = clean_path(target + path[len(link) :])
    raise LayerRejected("it leads through too many links")


def _first_link(root: bytes, path: bytes, directories: Container[bytes]) -> bytes:
    """Returns the shortest prefix of `path` that is a symbolic link, or b"" if there is none."""
    prefix = b""
    for name in path.split(b"/"):
        prefix = prefix + b"/" + name if prefix else name
        if prefix in directories:
            continue
        try:
            os.readlink(root + prefix)
        except OSError as error:
            if error.errno in (errno.ENOENT, errno.ENOTDIR):
                break
            # EINVAL means that the file exists and is not a link.
            if error.errno != errno.EINVAL:
                raise
        else:
            return prefix
    return b""
