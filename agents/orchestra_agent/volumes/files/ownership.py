"""Applies a pod's fsGroup to a PersistentVolume: makes all its files readable and writable by that group.

Source: Kubernetes, "Configure a Security Context".
"""

import errno
import os
import stat
from pathlib import Path

from orchestra_agent.volumes.files.walk import walk

_FILE_BITS = 0o660
_DIRECTORY_BITS = 0o770 | stat.S_ISGID
# The errors with which a file system refuses to change a file's group or mode.
_REFUSALS = (errno.EPERM, errno.EACCES, errno.EROFS, errno.ENOTSUP, errno.EINVAL)


def apply_fs_group(
    top: Path, group: int, *, skip_if_top_matches: bool, ignores_refusals: bool = False
) -> OSError | None:
    """Changes the group of `top` and the files below it, and lets the group read and write them.

    `skip_if_top_matches` is the fsGroupChangePolicy OnRootMismatch: nothing is changed if `top` has the group
    and the permissions already. That is safe after an interruption, because `top` is changed last.
    With `ignores_refusals`, a file that may not be changed is skipped, and the first such error is returned.
    Raises: OSError; VolumeFailure from `walk`, if the directories are nested too deeply.
    """
    if skip_if_top_matches and _has_group_access(top.stat(), group):
        return None
    refusal = None
    # With the paths from `walk`, a pod cannot redirect the chown by swapping in a symlink.
    for path, status in walk(top):
        if _has_group_access(status, group):
            continue
        try:
            os.chown(path, -1, group)
            # Read the mode again: chown clears an executable's setuid and setgid bits, which must stay off.
            os.chmod(path, stat.S_IMODE(os.stat(path).st_mode) | _required_bits(status))
        except OSError as error:
            if not ignores_refusals or error.errno not in _REFUSALS:
                raise
            refusal = refusal or error
    return refusal


def _required_bits(status: os.stat_result) -> int:
    return _DIRECTORY_BITS if stat.S_ISDIR(status.st_mode) else _FILE_BITS


def _has_group_access(status: os.stat_result, group: int) -> bool:
    return status.st_gid == group and status.st_mode & _required_bits(status) == _required_bits(status)
