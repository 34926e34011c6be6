"""A hostPath volume is a file or directory of the node itself.

Source: Kubernetes, "Volumes", hostPath.
"""

import os
import shlex
import stat
from collections.abc import Callable
from pathlib import Path
from typing import Final

from orchestra.pb import core
from orchestra_agent.runtime.spawner.linux import mountinfo
from orchestra_agent.runtime.spawner.linux.syscalls import is_host_root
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
    path = Path(source.path)
    kind = source.type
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


def check_visible(path: Path, spawner_root: str) -> None:
    """Checks that containers will find the same folder at a path of the node as the agent does.

    Otherwise they would write to the folder that is hidden under a disk's mount point. Only root's containers
    get the agent's own mounts. Raises: VolumeFailure, OSError.
    """
    if not spawner_root or is_host_root():
        return
    path = path.resolve()
    inside = f"{spawner_root}{path}"
    # An ordinary user's spawner has a /proc of its own.
    if not path.is_relative_to("/proc") and not (os.path.exists(inside) and path.samefile(inside)):
        raise VolumeFailure(
            f"the disk of {path} was mounted or unmounted after the agent's first start, and this machine "
            "does not share its mounts: mount it at boot, before the agent, and restart the machine"
        )


def check_shared(path: Path) -> None:
    """Checks that a container's mounts can reach the node at a path. Raises: VolumeFailure, OSError."""
    if not is_host_root():
        raise VolumeFailure("only an agent that runs as root passes a container's mounts on to the node")
    fd = os.open(path, os.O_PATH | os.O_CLOEXEC)
    try:
        number = int(Path(f"/proc/self/fdinfo/{fd}").read_text().partition("mnt_id:")[2].split()[0])
        mounts = mountinfo.read()
    finally:
        os.close(fd)
    for mount in mounts:
        if mount.id == number and not any(tag.startswith("shared:") for tag in mount.tags):
            point = mountinfo.printable(mount.point)
            raise VolumeFailure(
                f'path "{path}" is mounted on "{point}" but it is not a shared mount: '
                f"run `mount --make-rshared {shlex.quote(point)}` on the node"
            )
