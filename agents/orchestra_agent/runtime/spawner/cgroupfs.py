"""The files of control groups: finds mounted hierarchies, makes and removes groups, reads and writes values.

Source: the kernel's Documentation/admin-guide/{cgroup-v1,cgroup-v2}; systemd's page about delegation.
"""

import contextlib
import errno
import os
import time
from collections.abc import Collection, Iterator

from orchestra_agent.runtime.spawner import mountinfo

CONTROLLERS = ("memory", "cpu", "cpuacct", "pids", "freezer")
# Of version 1. Only containers that are not privileged have a group there.
DEVICES = "devices"
# Those that enforce limits.
LIMITING = frozenset(("memory", "cpu", "pids"))
# systemd sets one of them to "1" on a group that it delegates.
_DELEGATED = ("user.delegate", "trusted.delegate")
# Of version 2. They limit nothing here, but programs read their files, and container engines need them.
_SHOWN = ("cpuset", "io")
# A killed process leaves its group a moment after it has been reaped.
REMOVE_S = 0.5
_REMOVE_PAUSE_S = 0.001


def _read_bytes(path: str) -> bytes:
    try:
        with open(path, "rb", buffering=0) as file:
            return file.read()
    except OSError:
        return b""


def read(path: str) -> str:
    """A whole file, "" if there is none. The kernel returns some files a page at a time."""
    return _read_bytes(path).decode(errors="replace")


def read_number(path: str) -> int:
    """A file's one number; 0 if there is no such file, or it says `max`."""
    text = read(path).strip()
    return int(text) if text.isdigit() else 0


def read_field(path: str, name: str) -> int:
    """The number after a name in a file of `name number` lines, 0 if the name is not there."""
    for line in read(path).splitlines():
        word, _, rest = line.partition(" ")
        if word == name:
            return int(rest)
    return 0


def write(path: str, text: str) -> None:
    """Writes to an existing file. Raises: OSError."""
    fd = os.open(path, os.O_WRONLY | os.O_CLOEXEC)
    try:
        os.write(fd, text.encode())
    finally:
        os.close(fd)


def write_if_exists(path: str, text: str) -> None:
    """Like write(), but does nothing without the file: its controller is missing. Raises: OSError."""
    with contextlib.suppress(FileNotFoundError):
        write(path, text)


def make(path: str) -> None:
    """Makes a group and its parents, where they are missing. Raises: OSError."""
    try:
        os.mkdir(path)
    except (FileExistsError, FileNotFoundError):
        os.makedirs(path, exist_ok=True)


def remove(path: str, seconds: float) -> None:
    """Removes a group and its children. A group that still has processes is left after `seconds`."""
    # Nearly all have no children, and listing a group's files takes longer than removing it.
    try:
        os.rmdir(path)
    except FileNotFoundError:
        return
    except OSError:
        _remove_tree(path, time.monotonic() + seconds)


def _remove_tree(path: str, until: float) -> None:
    for folder, _, _ in os.walk(path, topdown=False):
        while True:
            try:
                os.rmdir(folder)
            except OSError as error:
                if error.errno == errno.EBUSY and time.monotonic() < until:
                    time.sleep(_REMOVE_PAUSE_S)
                    continue
            break


def mounts(proc: str, *, every: bool = False) -> Iterator[tuple[str, str, str]]:
    """(controller, mount point, the group mounted there) of each hierarchy. controller: "" for version 2.

    every: also the hierarchies that Orchestra has no use for, by each of their options.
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


def groups_of(proc: str) -> dict[str, str]:
    """Returns the path of a process's group by controller ("" for version 2). Empty if it has ended."""
    groups: dict[str, str] = {}
    # A group's name may have any character but a line feed, also those at which splitlines() splits.
    for line in os.fsdecode(_read_bytes(f"{proc}/cgroup")).split("\n"):
        if line:
            _, names, path = line.split(":", 2)
            groups.update(dict.fromkeys(names.split(","), path))
    return groups


def own_groups(proc: str, *, every: bool = False) -> dict[str, tuple[str, str]]:
    """By controller (version 2: ""): the mount point, and the directory of the group this process is in."""
    own = groups_of(proc)
    found: dict[str, tuple[str, str]] = {}
    for name, point, top in mounts(proc, every=every):
        if name in own and name not in found:
            path = own[name]
            above = top.rstrip("/")
            inside = path.removeprefix(above) if f"{path}/".startswith(f"{above}/") else path
            found[name] = (point, point + inside.rstrip("/"))
    return found


def preferred_versions(v2: Collection[str], v1: Collection[str]) -> list[int]:
    """Which versions to try, the better one first. v2, v1: the controllers that each has.

    The better one has the memory controller, then more of the others; of equals it is version 2.
    """
    scores = {
        version: ("memory" in controllers, len(LIMITING & set(controllers)))
        for version, controllers in ((2, v2), (1, v1))
    }
    return sorted((version for version in scores if scores[version][1]), key=scores.__getitem__, reverse=True)


def enable_controllers(group: str) -> None:
    """Gives a group's children its controllers. Raises: OSError while the group itself has processes."""
    control = f"{group}/cgroup.subtree_control"
    disabled = set(read(f"{group}/cgroup.controllers").split()) - set(read(control).split())
    for key in sorted(LIMITING & disabled):
        write(control, f"+{key}")
    for key in disabled.intersection(_SHOWN):
        with contextlib.suppress(OSError):
            write(control, f"+{key}")


def is_delegated(group: str) -> bool:
    """Whether systemd leaves a group's children to us."""
    for name in _DELEGATED:
        with contextlib.suppress(OSError):
            if os.getxattr(group, name) == b"1":
                return True
    return False


def move_to_leaf(group: str) -> None:
    """Moves a group's processes into a child of it: only then may it have more children with limits.

    Source: cgroup-v2, "No Internal Process Constraint".
    """
    leaf = f"{group}/orchestra"
    pids = read(f"{group}/cgroup.procs").split()
    if pids:
        make(leaf)
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            write(f"{leaf}/cgroup.procs", pid)
