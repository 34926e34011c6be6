"""The freezer of control groups, which pauses containers without their programs noticing.

A container has a switch: the file `freezer.state` of its group in version 1, or `cgroup.freeze` in version 2.
Pauses take turns by the node's lock file. It lists the switches that may be on, so that they are found after
the process that has set them was killed.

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
# A container's own group, without those that its programs have made below it.
_CONTAINER: Final = lazy_pattern(r".*/orchestra-[0-9a-f]+/[^/]+/[^/]+")


def switch_of(pid: int) -> str:
    """Returns the switch of the container that a process is in, or "" if it has none that we may set."""
    groups = cgroupfs.groups_of(f"/proc/{pid}")
    for name, point, top in cgroupfs.mounts("/proc/self"):
        if name in ("freezer", "") and (found := _CONTAINER.match(groups.get(name, ""))):
            switch = f"{point}{found[0].removeprefix(top.rstrip('/'))}/{_V1 if name else 'cgroup.freeze'}"
            if os.access(switch, os.W_OK):
                return switch
    return ""


def freeze(switch: str) -> None:
    """Begins to freeze a container. One that has ended meanwhile is no error."""
    cgroupfs.write_if_exists(switch, "FROZEN" if switch.endswith(_V1) else "1")


def is_frozen(switch: str) -> bool:
    """Whether all processes of a container stand still, or are gone."""
    if switch.endswith(_V1):
        return cgroupfs.read(switch).strip() in ("FROZEN", "")
    return "frozen 0" not in cgroupfs.read(f"{os.path.dirname(switch)}/cgroup.events")


def thaw(switches: Iterable[str]) -> None:
    """Lets containers go on."""
    for switch in switches:
        # The group may be in the middle of its removal.
        with contextlib.suppress(OSError):
            cgroupfs.write(switch, "THAWED" if switch.endswith(_V1) else "0")


def thaw_abandoned(lock: Path) -> None:
    """Thaws what a killed pause has left frozen. It does nothing while a pause is under way."""
    # The file may be missing, locked, or another user's.
    with contextlib.suppress(OSError), lock.open("r+") as file:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        if switches := file.read().splitlines():
            thaw(switches)
            file.truncate(0)
