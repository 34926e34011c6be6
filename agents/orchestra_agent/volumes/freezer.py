"""Pauses containers with the cgroup freezer, which their programs cannot notice.

A container's *freezer file* is `freezer.state` in its cgroup with cgroup v1, and `cgroup.freeze` with v2. The
node has one lock file, which allows only one pause at a time. During a pause, that file lists the containers'
freezer files, so that the containers can be thawed if the process that froze them is killed.

Source: the kernel's Documentation/admin-guide/{cgroup-v1/freezer-subsystem,cgroup-v2}.
"""

import contextlib
import fcntl
import os
import re
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from orchestra_agent.runtime.spawner.control_groups import cgroupfs

# The name of the lock file, in the node's data directory.
LOCK_FILE: Final = "pause.lock"
_V1_FREEZER_FILE: Final = "freezer.state"
# Matches a container's cgroup, .../orchestra-NODE/POD/CONTAINER, at the start of a path. NODE is a hex number
# that identifies the node. The path is longer if the container's programs have created cgroups of their own.
_CONTAINER_CGROUP: Final = re.compile(r".*/orchestra-[0-9a-f]+/[^/]+/[^/]+")


def freezer_file_of(pid: int) -> str:
    """Returns the freezer file of a process's container, or "" if it has none that we may write."""
    return freezer_file_in(f"/proc/{pid}")


def freezer_file_in(proc: str) -> str:
    """Like `freezer_file_of`, for the process with this /proc directory."""
    groups = cgroupfs.cgroup_paths(proc)
    # A mount may show only a subtree of the cgroup hierarchy. `mount_root` is the path of that subtree.
    for controller, mount_point, mount_root in cgroupfs.mounts("/proc/self"):
        # The controller "" is the unified hierarchy of cgroup v2.
        if controller not in ("freezer", ""):
            continue
        container = _CONTAINER_CGROUP.match(groups.get(controller, ""))
        if container:
            folder = mount_point + container[0].removeprefix(mount_root.rstrip("/"))
            freezer_file = f"{folder}/{_V1_FREEZER_FILE if controller else 'cgroup.freeze'}"
            if os.access(freezer_file, os.W_OK):
                return freezer_file
    return ""


def freeze(freezer_file: str) -> None:
    """Starts freezing a container, without waiting. It is no error if the container has ended meanwhile."""
    cgroupfs.write_if_exists(freezer_file, "FROZEN" if freezer_file.endswith(_V1_FREEZER_FILE) else "1")


def is_frozen(freezer_file: str) -> bool:
    """Returns whether all processes of a container are frozen or gone."""
    # `read` returns "" if the cgroup is gone.
    if freezer_file.endswith(_V1_FREEZER_FILE):
        return cgroupfs.read(freezer_file).strip() in ("FROZEN", "")
    return "frozen 0" not in cgroupfs.read(f"{os.path.dirname(freezer_file)}/cgroup.events")


def thaw(freezer_files: Iterable[str]) -> None:
    """Resumes frozen containers."""
    for freezer_file in freezer_files:
        # The cgroup may be in the middle of its removal.
        with contextlib.suppress(OSError):
            cgroupfs.write(freezer_file, "THAWED" if freezer_file.endswith(_V1_FREEZER_FILE) else "0")


def thaw_abandoned(lock: Path) -> None:
    """Thaws the containers that a killed process has left frozen. Does nothing while a pause is running."""
    # The file may be missing, locked, or owned by another user.
    with contextlib.suppress(OSError), lock.open("r+") as file:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        if freezer_files := file.read().splitlines():
            thaw(freezer_files)
            file.truncate(0)
