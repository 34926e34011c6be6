"""Creates and checks the paths of hostPath volumes, and checks that containers can mount a path of the node.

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
from orchestra_agent.runtime.spawner.linux.syscalls import owns_mounts
from orchestra_agent.volumes.failures import VolumeFailure

# For each type of hostPath: the check of its file mode, and the description for an error message.
_CHECKS: Final[dict[str, tuple[Callable[[int], bool], str]]] = {
    "Directory": (stat.S_ISDIR, "a directory"),
    "DirectoryOrCreate": (stat.S_ISDIR, "a directory"),
    "File": (stat.S_ISREG, "a file"),
    "FileOrCreate": (stat.S_ISREG, "a file"),
    "Socket": (stat.S_ISSOCK, "a socket file"),
    "CharDevice": (stat.S_ISCHR, "a character device"),
    "BlockDevice": (stat.S_ISBLK, "a block device"),
}
# The types for which a missing directory is created. The empty type is included, as in container runtimes.
_MAKES_DIRECTORY: Final = ("DirectoryOrCreate", "")


def provide_host_path(source: core.HostPathVolumeSource) -> Path:
    """Returns the path of a hostPath volume, and creates it first if its type allows that.

    Raises: VolumeFailure if the path is missing or does not have the required type.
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
    if kind in _CHECKS:
        has_type, description = _CHECKS[kind]
        if not has_type(mode):
            raise VolumeFailure(f"hostPath type check failed: {path} is not {description}")
    return path


def check_visible(path: Path, spawner_root: str) -> None:
    """Checks that containers will see the same folder at a path of the node as the agent does.

    Under a rootless agent, containers inherit the mounts of the spawner's mount namespace. Unless the
    machine's mounts propagate into that namespace, it lacks a disk that was mounted after its creation. Data
    meant for that disk would then land on the parent file system. If the agent owns the machine's mounts,
    containers get the agent's own mounts, and there is nothing to check.

    `spawner_root` is "" if the spawner has no mount namespace of its own.

    Raises: VolumeFailure, OSError.
    """
    if not spawner_root or owns_mounts():
        return
    path = path.resolve()
    inside = f"{spawner_root}{path}"
    # A rootless spawner has its own /proc, so paths there always differ.
    if not path.is_relative_to("/proc") and not (os.path.exists(inside) and path.samefile(inside)):
        raise VolumeFailure(
            f"the disk of {path} was mounted or unmounted after the agent's first start, and this machine "
            "does not share its mounts: mount it at boot, before the agent, and restart the machine"
        )


def check_shared(path: Path) -> None:
    """Checks that a path is on a shared mount, as Bidirectional mount propagation requires.

    Raises: VolumeFailure, OSError.
    """
    if not owns_mounts():
        raise VolumeFailure("only an agent that runs as root passes a container's mounts on to the node")
    mount = mountinfo.mount_of(str(path))
    if mount is not None and not mount.is_shared:
        point = mountinfo.printable(mount.point)
        raise VolumeFailure(
            f'path "{path}" is mounted on "{point}" but it is not a shared mount: '
            f"run `mount --make-rshared {shlex.quote(point)}` on the node"
        )
