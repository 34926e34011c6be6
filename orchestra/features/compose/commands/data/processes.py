"""Finds the running Docker containers of this machine, and their mounts, in /proc.

Every user may read a process's table of mounts. So this works without Docker's socket, for all engines of
the machine, and while an engine is stuck. It finds nothing if /proc is mounted with `hidepid`.
"""

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.features.compose.commands.data.model import DockerContainer, DockerMount
from orchestra.objects.volumes.host_paths import is_within
from orchestra_agent.runtime.spawner.linux.mountinfo import Mount

# Docker mounts such a file at /etc/resolv.conf, /etc/hosts or /etc/hostname. A container in the network of
# another one gets that one's files, and so passes for it.
_OWN_FILE: Final = re.compile(r".*/containers/([0-9a-f]{64})/(hostname|hosts|resolv\.conf)")


class Process(NamedTuple):
    pid: str
    parent: str
    name: bytes


def running_containers() -> list[DockerContainer]:
    """Returns the containers, with the sources of their mounts as this process would name them."""
    own = [mount for mount, _ in _mounts_of("self")]
    found = []
    for pid in _children_of_shims():
        mounts = _mounts_of(pid)
        matches = (_OWN_FILE.fullmatch(mount.root) for mount, _ in mounts if mount.point.startswith("/etc/"))
        container_id = next((match[1] for match in matches if match), "")
        if container_id:
            visible = [
                DockerMount(path, mount.point, is_writable)
                for mount, is_writable in mounts
                for path in _paths_of(mount, own)
            ]
            found.append(DockerContainer(container_id, container_id[:12], is_running=True, mounts=visible))
    return found


def processes() -> list[Process]:
    found = []
    for pid in filter(str.isdecimal, os.listdir("/proc")):
        # The process may have ended meanwhile.
        with suppress(OSError), open(f"/proc/{pid}/stat", "rb", buffering=0) as file:
            name, _, rest = file.read(512).partition(b"(")[2].rpartition(b")")
            found.append(Process(pid, b"".join(rest.split()[1:2]).decode(), name))
    return found


def _children_of_shims() -> list[str]:
    """Returns the first process of each container."""
    found = processes()
    shims = {each.pid for each in found if each.name.startswith(b"containerd-shim")}
    return [each.pid for each in found if each.parent in shims]


def _mounts_of(pid: str) -> list[tuple[Mount, bool]]:
    """Returns a process's mounts, and whether each is writable."""
    try:
        lines = Path(f"/proc/{pid}/mountinfo").read_bytes().split(b"\n")[:-1]
    except OSError:
        return []
    return [(Mount(line), line.split(b" ")[5].startswith(b"rw")) for line in lines]


def _paths_of(mount: Mount, own: list[Mount]) -> set[str]:
    return {
        os.path.normpath(f"{each.point.rstrip('/')}/{mount.root.removeprefix(each.root).lstrip('/')}")
        for each in own
        if each.device == mount.device and is_within(mount.root, each.root.rstrip("/"))
    }
