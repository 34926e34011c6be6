"""Resolves the paths of a layer as if its directory were the root, so that none leads out of it."""

import errno
import os
from collections.abc import Callable, Container
from typing import Final

from orchestra_agent.images.puller.limits import DEPTH_MAX, PATH_BYTES_MAX, Refused

_LINKS_MAX: Final = 255


def clean(path: bytes) -> bytes:
    """Returns a path relative to the root, without `.` and `..`. The root is its own parent.

    Raises: Refused.
    """
    if len(path) > PATH_BYTES_MAX or path.count(b"/") > DEPTH_MAX:
        raise Refused(f"a path may have {PATH_BYTES_MAX} bytes and {DEPTH_MAX} levels")
    if b"\0" in path:
        raise Refused("a path may not have NUL in it")
    return os.path.normpath(b"/" + path).lstrip(b"/")


def follow(root: bytes, path: bytes, directories: Container[bytes], count: Callable[[], None]) -> bytes:
    """Returns what a clean path names below `root`, as a clean path with no link in it. It need not exist.

    `root` ends with a slash. `directories` has paths that are known to be no links. `count` is called for
    each link. Raises: Refused, OSError.
    """
    for _ in range(_LINKS_MAX):
        if path in directories or not (link := _first_link(root, path, directories)):
            return path
        count()
        target = os.path.join(os.path.dirname(link), os.readlink(root + link))
        path = clean(target + path[len(link) :])
    raise Refused("it leads through too many links")


def _first_link(root: bytes, path: bytes, directories: Container[bytes]) -> bytes:
    start = b""
    for name in path.split(b"/"):
        start = start + b"/" + name if start else name
        if start in directories:
            continue
        try:
            os.readlink(root + start)
        except OSError as error:
            if error.errno in (errno.ENOENT, errno.ENOTDIR):
                break
            if error.errno != errno.EINVAL:
                raise
        else:
            return start
    return b""
