"""Pauses containers with the cgroup freezer, which their programs cannot notice.

`copier/pause.py` pauses the pods of a PersistentVolume briefly, to get a consistent copy of the volume.

A container's *freezer file* is `freezer.state` in its cgroup with cgroup v1, and `cgroup.freeze` with v2. The
node has one lock file, which serializes pauses. It also lists the freezer files of the running pause, so that
the containers can be thawed if the process that froze them is killed.

Source: the kernel's Documentation/admin-guide/{cgroup-v1/freezer-subsystem,cgroup-v2}.
"""

import contextlib
import fcntl
import os
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from orchestra.base.lazy_patterns import lazy_pattern
from orchestra_agent.runtime.spawner.control_groups import cgroupfs

LOCK_FILE: Final = "pause.lock"
_V1: Final = "freezer.state"
# Matches the path of a container's own cgroup, without any child cgroups that its programs have created.
_CONTAINER: Final = lazy_pattern(r".*/orchestra-[0-9a-f]+/[^/]+/[^/]+")


def switch_of(pid: int) -> str:
    """Returns the freezer file of a process's container, or "" if it has none that we may write."""
    groups = cgroupfs.groups_of(f"/proc/{pid}")
    for controller, mount_point, mount_root in cgroupfs.mounts("/proc/self"):
        # The controller "" is the unified hierarchy of cgroup v2.
        if controller not in ("freezer", ""):
            continue
        container = _CONTAINER.match(groups.get(controller, ""))
        if container:
            folder = mount_point + container[0].removeprefix(mount_root.rstrip("/"))
            switch = f"{folder}/{_V1 if controller else 'cgroup.freeze'}"
            if os.access(switch, os.W_OK):
                return switch
    return ""


def freeze(switch: str) -> None:
    """Starts freezing a container, without waiting. It is no error if the container has ended meanwhile."""
    cgroupfs.write_if_exists(switch, "FROZEN" if switch.endswith(_V1) else "1")


def is_frozen(switch: str) -> bool:
    """Returns whether all processes of a container are frozen or gone."""
    if switch.endswith(_V1):
        return cgroupfs.read(switch).strip() in ("FROZEN", "")
    return "frozen 0" not in cgroupfs.read(f"{os.path.dirname(switch)}/cgroup.events")


def thaw(switches: Iterable[str]) -> None:
    """Resumes frozen containers."""
    for switch in switches:
        # The cgroup may be in the middle of its removal.
        with contextlib.suppress(OSError):
            cgroupfs.write(switch, "THAWED" if switch.endswith(_V1) else "0")


def thaw_abandoned(lock: Path) -> None:
    """Thaws the containers that a killed process has left frozen. Does nothing while a pause is running."""
    # The file may be missing, locked, or owned by another user.
    with contextlib.suppress(OSError), lock.open("r+") as file:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        if switches := file.read().splitlines():
            thaw(switches)
            file.truncate(0)
