"""Implements a pod's fsGroup, which opens a volume's files to a group.

Source: Kubernetes, "Configure a Security Context".
"""

import os
import stat
from pathlib import Path

from orchestra_agent.volumes.files.walk import walk

_FILE_BITS = 0o660
_DIRECTORY_BITS = 0o770 | stat.S_ISGID


def give_to_group(top: Path, group: int, *, trusts_top: bool) -> None:
    """Gives the files below `top` to a group, and lets the group read and write them.

    With `trusts_top` nothing is changed if the top folder is right already. That is safe after an
    interruption, because the top folder is changed last. Raises: OSError, VolumeFailure.
    """
    if trusts_top and _is_right(top.stat(), group):
        return
    for path, found in walk(top):
        if not _is_right(found, group):
            os.chown(path, -1, group)
            # The mode is read again, because chown takes set-ID bits from programs, and these must not come
            # back.
            os.chmod(path, stat.S_IMODE(os.stat(path).st_mode) | _bits(found))


def _bits(found: os.stat_result) -> int:
    return _DIRECTORY_BITS if stat.S_ISDIR(found.st_mode) else _FILE_BITS


def _is_right(found: os.stat_result, group: int) -> bool:
    return found.st_gid == group and found.st_mode & _bits(found) == _bits(found)
