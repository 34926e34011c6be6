"""The machine's record of where Orchestra keeps state and credentials, so that agents can hide those paths.

A record is a symbolic link to the path, in a folder in which every user may create files. It does not depend
on HOME, and outlives the program that has made it, as the data does.
"""

import contextlib
import os
import re
import sys
import time
from collections.abc import Iterator
from typing import Final

from orchestra.base.log import get_logger

log = get_logger("files")

# The second is for a machine on which the first is full or read-only.
FOLDERS: Final = ("/var/tmp", "/dev/shm")
# These are private without a record.
STANDARD_PATHS: Final = (
    "/etc/orchestra", "/var/lib/orchestra", "/var/lib/orchestra-agent", "/var/lib/orchestra-restore",
    "/var/log/pods",
)  # fmt: skip
# So are these, in the usual homes.
STANDARD_IN_HOME: Final = (".orchestra", ".kube", ".local/share/orchestra")
_USUAL_HOME: Final = re.compile(r"/root/|/home/[^/]+/")
_PREFIX: Final = ".orchestra-private-"
# Containers have these directories for themselves.
_UNSHARED: Final = ("/tmp", "/run", "/dev", "/proc")
# No program runs without these, even if one is named as a home or a data directory.
_ESSENTIAL: Final = frozenset((
    "/", "/bin", "/sbin", "/lib", "/lib64", "/etc", "/usr", "/usr/bin", "/usr/sbin", "/usr/lib", "/usr/local",
    "/var", "/var/lib", "/sys", *_UNSHARED, "/dev/null",
))  # fmt: skip
# A record may precede its path by this long.
_CREATION_SECONDS: Final = 600
# A record is dated this far ahead, because systemd-tmpfiles and tmpwatch remove old files from /var/tmp.
_LIFETIME_SECONDS: Final = 10 * 365 * 86400


def is_within(path: str, directory: str) -> bool:
    return f"{path}/".startswith(f"{directory}/")


def can_be_hidden(path: str) -> bool:
    return path not in _ESSENTIAL


def record(*paths: "str | os.PathLike[str]") -> None:
    """Makes this machine's agents hide files or folders from containers, also from those that run."""
    if sys.platform != "linux":
        return
    for path in map(os.path.realpath, paths):
        home = _USUAL_HOME.match(path)
        known = (*STANDARD_PATHS, *_UNSHARED, *(home[0] + name for name in STANDARD_IN_HOME if home))
        if can_be_hidden(path) and not any(is_within(path, each) for each in known):
            _record(path)


def _record(path: str) -> None:
    replaced = []
    for link, status, target in _records():
        if status.st_uid != os.geteuid():
            continue
        if is_within(path, target):
            # The record is still renewed, because that wakes the agents.
            path = target
            replaced.append(link)
        elif time.time() - status.st_ctime > _CREATION_SECONDS and _is_removed(target):
            replaced.append(link)
    # Another user could occupy a predictable name.
    name = _PREFIX + os.urandom(8).hex()
    ahead = time.time() + _LIFETIME_SECONDS
    for folder in FOLDERS:
        try:
            os.symlink(path, f"{folder}/{name}")
            # Reading the link would reset an access time that is not the later one.
            os.utime(f"{folder}/{name}", (ahead + 1, ahead), follow_symlinks=False)
        except OSError as error:
            log.warning("cannot record a path that containers must not see", path=path, why=error)
            continue
        for link in replaced:
            # In a user namespace, a link of an unmapped user can look like our own.
            with contextlib.suppress(FileNotFoundError, PermissionError):
                os.unlink(link)
        return


def _is_removed(path: str) -> bool:
    try:
        os.lstat(path)
    except OSError as error:
        return isinstance(error, FileNotFoundError)
    return False


def recorded(*, of_all_users: bool) -> Iterator[str]:
    """Yields the recorded paths that exist. Another user can hide only what belongs to that user."""
    for _, status, target in _records():
        path = os.path.realpath(target)
        try:
            owner = os.stat(path).st_uid
        except OSError:
            continue
        if status.st_uid == os.geteuid() or (of_all_users and status.st_uid == owner):
            yield path


def _records() -> Iterator[tuple[str, os.stat_result, str]]:
    """Yields each link, its status and its target."""
    seen: set[str] = set()
    # A link that is replaced during the first pass has its successor in the second.
    for folder in FOLDERS * 2:
        names = os.listdir(folder) if os.access(folder, os.R_OK) else []
        for link in {f"{folder}/{name}" for name in names if name.startswith(_PREFIX)} - seen:
            seen.add(link)
            try:
                yield link, os.lstat(link), os.readlink(link)
            except OSError:
                # It has just been replaced, or is no link.
                continue
