"""A hostPath volume is a file or directory of the node itself.

Source: Kubernetes, "Volumes", hostPath.
"""

import os
import stat
from collections.abc import Callable
from pathlib import Path
from typing import Final

from orchestra.pb import core
from orchestra_agent.volumes.failures import VolumeFailure

# For each type of hostPath, the check of its file mode and the words for an error.
_CHECKS: Final[dict[str, tuple[Callable[[int], bool], str]]] = {
    "Directory": (stat.S_ISDIR, "a directory"),
    "DirectoryOrCreate": (stat.S_ISDIR, "a directory"),
    "File": (stat.S_ISREG, "a file"),
    "FileOrCreate": (stat.S_ISREG, "a file"),
    "Socket": (stat.S_ISSOCK, "a socket file"),
    "CharDevice": (stat.S_ISCHR, "a character device"),
    "BlockDevice": (stat.S_ISBLK, "a block device"),
}
# Types for which a missing directory is made. Container engines do so without a type, too.
_MAKES_DIRECTORY: Final = ("DirectoryOrCreate", "")


def provide_host_path(source: core.HostPathVolumeSource) -> Path:
    """Returns the path of a hostPath volume, and creates it first if its type allows that.

    Raises: VolumeFailure if it is not of its type.
    """
    path, kind = Path(source.path), source.type
    try:
        if kind in _MAKES_DIRECTORY and not path.exists():
            path.mkdir(mode=0o755, parents=True, exist_ok=True)
        elif kind == "FileOrCreate" and not path.exists():
            os.close(os.open(path, os.O_CREAT | os.O_WRONLY | os.O_CLOEXEC, 0o644))
        mode = path.stat().st_mode
    except OSError as error:
        raise VolumeFailure(f"hostPath {path}: {error.strerror}") from None
    if kind in _CHECKS and not _CHECKS[kind][0](mode):
        raise VolumeFailure(f"hostPath type check failed: {path} is not {_CHECKS[kind][1]}")
    return path
