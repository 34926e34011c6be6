"""Accesses the cgroup file system: finds mounted hierarchies, creates and removes cgroups, reads and writes.

A `group` is the directory of a cgroup. A `proc` is a process's directory in /proc, such as "/proc/self".

Source: the kernel's Documentation/admin-guide/{cgroup-v1,cgroup-v2}; systemd's page about delegation.
"""

import contextlib
import errno
import os
import time
from collections.abc import Collection, Iterator

from orchestra_agent.runtime.spawner.linux import mountinfo

# Under cgroup v1, every container gets a cgroup in the hierarchy of each of these controllers.
CONTROLLERS = ("memory", "cpu", "cpuacct", "pids", "freezer")
# The controller of cgroup v1 that restricts access to devices. It is not in CONTROLLERS, because privileged
# containers are not restricted, and so get no cgroup in it.
DEVICES = "devices"
# The controllers that enforce resource limits.
LIMITING = frozenset(("memory", "cpu", "pids"))
# systemd sets one of these extended attributes to "1" on a cgroup that it delegates.
_DELEGATION_ATTRIBUTES = ("user.delegate", "trusted.delegate")
# Controllers of cgroup v2 with which Orchestra sets no limits. They are enabled if possible, because programs
# in containers read their files, and a container engine that runs in a container needs them.
_OPTIONAL_CONTROLLERS = ("cpuset", "io")
# How long to wait for a cgroup to empty: a killed process leaves it a moment after it has been reaped.
REMOVE_TIMEOUT_S = 0.5
_REMOVE_PAUSE_S = 0.001
_READ_BYTES = 1 << 16


def _read_bytes(path: str) -> bytes:
    # The built-in `open` would make three more system calls, and each measurement reads hundreds of files.
    content = b""
    try:
        fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            while chunk := os.read(fd, _READ_BYTES):
                content += chunk
        finally:
            os.close(fd)
    except OSError:
        return b""
    return content


def read(path: str) -> str:
    """Returns the whole text of a file, or "" if it cannot be read."""
    return _read_bytes(path).decode(errors="replace")


def read_number(path: str) -> int:
    """Returns the one number in a file; 0 if there is no such file, or if it contains `max`."""
    text = read(path).strip()
    return int(text) if text.isdigit() else 0


def read_field(path: str, name: str) -> int:
    """Returns the number after a name in a file of `name number` lines, or 0 if the name is not there."""
    _, found, rest = f"\n{read(path)}".partition(f"\n{name} ")
    return int(rest.partition("\n")[0]) if found else 0


def write(path: str, text: str) -> None:
    """Writes to an existing file. Raises: OSError."""
    fd = os.open(path, os.O_WRONLY | os.O_CLOEXEC)
    try:
        os.write(fd, text.encode())
    finally:
        os.close(fd)


def write_if_exists(path: str, text: str) -> None:
    """Like `write`, but ignores a missing file, such as one of a disabled controller. Raises: OSError."""
    with contextlib.suppress(FileNotFoundError):
        write(path, text)


def make(path: str) -> None:
    """Creates a cgroup and its parents, where they are missing. Raises: OSError."""
    try:
        os.mkdir(path)
    except (FileExistsError, FileNotFoundError):
        os.makedirs(path, exist_ok=True)


def remove(path: str, seconds: float) -> None:
    """Removes a cgroup and its children. Gives up on a cgroup that still has processes after `seconds`."""
    # Nearly all cgroups have no children, and listing a cgroup's files takes longer than removing it.
    try:
        os.rmdir(path)
    except FileNotFoundError:
        return
    except OSError:
        _remove_tree(path, time.monotonic() + seconds)


def _remove_tree(path: str, deadline: float) -> None:
    for folder, _, _ in os.walk(path, topdown=False):
        while True:
            try:
                os.rmdir(folder)
            except OSError as error:
                if error.errno == errno.EBUSY and time.monotonic() < deadline:
                    time.sleep(_REMOVE_PAUSE_S)
                    continue
            break


def mounts(proc: str, *, every: bool = False) -> Iterator[tuple[str, str, str]]:
    """Yields (controller, mount point, path of the mounted cgroup within its hierarchy) for cgroup mounts.

    For cgroup v2, the controller is "". For v1, only the controllers in CONTROLLERS and DEVICES are yielded,
    unless `every` is set. The kernel lists v1 controllers among the mount options, so `every` also yields
    ordinary options such as "rw" as if they were controllers.
    """
    try:
        table = mountinfo.read(f"{proc}/mountinfo")
    except OSError:
        return
    for mount in table:
        if mount.type == "cgroup2":
            yield "", mount.point, mount.root
        elif mount.type == "cgroup":
            for name in mount.super_options:
                if every or name in CONTROLLERS or name == DEVICES:
                    yield name, mount.point, mount.root


def cgroup_paths(proc: str) -> dict[str, str]:
    """Returns a process's cgroups by controller ("" for cgroup v2), or nothing if it has ended.

    Each is given as the path within its hierarchy, not as a directory.
    """
    groups: dict[str, str] = {}
    # A cgroup's name may have any character but a line feed, including those at which splitlines() splits.
    for line in os.fsdecode(_read_bytes(f"{proc}/cgroup")).split("\n"):
        if line:
            _, names, path = line.split(":", 2)
            groups.update(dict.fromkeys(names.split(","), path))
    return groups


def own_groups(proc: str, *, every: bool = False) -> dict[str, tuple[str, str]]:
    """Returns where the cgroups of `proc` are: (mount point, directory) by controller ("" for cgroup v2).

    With `every`, the result has all v1 controllers, and not only those in CONTROLLERS and DEVICES.
    """
    paths = cgroup_paths(proc)
    groups: dict[str, tuple[str, str]] = {}
    for name, point, root in mounts(proc, every=every):
        if name in paths and name not in groups:
            path = paths[name]
            mounted_root = root.rstrip("/")
            relative = path.removeprefix(mounted_root) if f"{path}/".startswith(f"{mounted_root}/") else path
            groups[name] = (point, point + relative.rstrip("/"))
    return groups


def preferred_versions(v2: Collection[str], v1: Collection[str]) -> list[int]:
    """Returns the cgroup versions to try, the better one first, given the controllers that each has.

    The better one has the memory controller, or else more of the controllers in LIMITING. In a tie, v2 wins.
    A version that has none of LIMITING is left out.
    """
    scores = {
        version: ("memory" in controllers, len(LIMITING & set(controllers)))
        for version, controllers in ((2, v2), (1, v1))
    }
    return sorted((version for version in scores if scores[version][1]), key=scores.__getitem__, reverse=True)


def enable_controllers(group: str) -> None:
    """Enables the controllers in LIMITING and _OPTIONAL_CONTROLLERS for the children of a v2 cgroup.

    It skips those that the cgroup does not have. Raises: OSError while the cgroup has processes itself.
    """
    control = f"{group}/cgroup.subtree_control"
    disabled = set(read(f"{group}/cgroup.controllers").split()) - set(read(control).split())
    for controller in sorted(LIMITING & disabled):
        write(control, f"+{controller}")
    for controller in disabled.intersection(_OPTIONAL_CONTROLLERS):
        with contextlib.suppress(OSError):
            write(control, f"+{controller}")


def is_delegated(group: str) -> bool:
    """Whether systemd has delegated a cgroup, so that its processes may manage its children."""
    for name in _DELEGATION_ATTRIBUTES:
        with contextlib.suppress(OSError):
            if os.getxattr(group, name) == b"1":
                return True
    return False


def may_use_own_group(own: str, *, may_use_top: bool, is_delegated: bool, is_in_container: bool) -> bool:
    """Whether the node's cgroup of v2 belongs below the agent's cgroup `own`, instead of at the top."""
    # A system container has its own systemd, which manages the cgroups of its units as on any machine.
    is_systemd_unit = own.endswith((".service", ".scope"))
    return not may_use_top or is_delegated or (is_in_container and not is_systemd_unit)


def move_to_leaf(group: str) -> None:
    """Moves a cgroup's processes into a child of it. Only then may its children have controllers.

    Source: cgroup-v2, "No Internal Process Constraint".
    """
    leaf = f"{group}/orchestra"
    pids = read(f"{group}/cgroup.procs").split()
    if pids:
        make(leaf)
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            write(f"{leaf}/cgroup.procs", pid)
