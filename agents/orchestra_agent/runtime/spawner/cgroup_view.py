"""What the container of an image has at /sys/fs/cgroup: in each hierarchy, the group that it is in.

In version 1 that is a directory for each hierarchy. In version 2 it is the one group, which a cgroup
namespace also makes the root of /proc/self/cgroup.

Every container has a group in the hierarchies that limit and count. In the others, such as cpuset and
name=systemd, it stays in the agent's group, which saves time at each start. Only a container that could write
there, or that must not see the node's groups, gets a group of its own in all of them.

Source: runc's mount of the type `cgroup`; cgroup_namespaces(7).
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping

from orchestra_agent.runtime.spawner import cgroupfs, syscalls
from orchestra_agent.runtime.spawner.state import StatePart
from orchestra_agent.runtime.spawner.syscalls import MS_BIND, MS_HARMLESS, MS_RDONLY, MS_REMOUNT, mount

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

_PLACE = "/sys/fs/cgroup"
_CAP_SYS_ADMIN = 1 << 21
# (name below /sys/fs/cgroup or "" for that itself, a group's directory, whether it is writable) of each
# mount, and whether the container gets a cgroup namespace.
View = tuple[list[tuple[str, str, bool]], bool]


class _Hierarchy:
    """A mounted hierarchy of control groups."""

    def __init__(self, point: str, of_agent: str, of_node: str, is_unified: bool) -> None:
        self.point = point
        # The directories of the agent's group, and of the group that has the pods' groups.
        self.of_agent = of_agent
        self.of_node = of_node
        self.is_unified = is_unified
        # Whether every container has a group here.
        self.is_used = False
        # Whether it has the devices controller of version 1.
        self.has_devices = False


class Hierarchies(StatePart):
    """All hierarchies of the machine, and the containers that have groups in more than the usual ones."""

    TRANSIENT = ("_all", "_shown")

    def __init__(self) -> None:
        self._all: list[_Hierarchy] = []
        self._shown: list[_Hierarchy] = []
        # The groups of these containers, and of their pods.
        self.in_all_hierarchies: set[str] = set()

    def find(self, own: Mapping[str, tuple[str, str]], used: Mapping[str, str], name: str) -> None:
        """Finds the hierarchies of control groups.

        own: see cgroupfs.own_groups. used: the node's groups by controller. name: the node's group's.
        """
        found: dict[str, _Hierarchy] = {}
        for key, (point, of_agent) in own.items():
            each = found.setdefault(point, _Hierarchy(point, of_agent, f"{of_agent}/{name}", not key))
            each.has_devices |= key == cgroupfs.DEVICES
            if key in used:
                each.of_node = used[key]
                each.is_used = True
        self._all = list(found.values())
        unified = [each for each in self._all if each.is_unified and (each.is_used or each.point == _PLACE)]
        self._shown = unified or [each for each in self._all if not each.is_unified]

    def prepare(self, group: str, request: Mapping[str, Any], host_pids: bool, devices: str) -> View:
        """Makes the further groups that a container needs, and returns what `show` is to mount for it.

        devices: the directory of its group in the devices controller, "" without one.
        """
        security = request.get("security") or {}
        is_privileged = bool(security.get("privileged"))
        is_confined = bool(security.get("confined"))
        if _may_manage(security):
            # systemd also mounts hierarchies that it is not shown, and takes over the group that it is in.
            self._make(group, self._all)
        elif is_confined:
            self._make(group, self._shown)
        is_unified = any(each.is_unified for each in self._shown)
        if is_unified and is_privileged and (host_pids or _mounts_nodes_groups(request)):
            # It is there to look after the node, as an agent for monitoring or for the network is.
            return [("", self._shown[0].point, True)], False
        mounts = []
        is_in_all = group in self.in_all_hierarchies
        for each in self._shown:
            name = "" if is_unified else os.path.basename(each.point)
            own = f"{each.of_node}/{group}"
            if each.has_devices and devices:
                mounts.append((name, devices, False))
            elif each.is_used or (is_in_all and os.path.isdir(own)):
                mounts.append((name, own, is_privileged))
            elif not is_confined:
                mounts.append((name, each.of_agent, False))
        return mounts, is_unified

    def _make(self, group: str, hierarchies: list[_Hierarchy]) -> None:
        pod = group.partition("/")[0]
        self.in_all_hierarchies |= {pod, group}
        for each in hierarchies:
            if not each.is_used:
                try:
                    for path in (each.of_node, f"{each.of_node}/{pod}", f"{each.of_node}/{group}"):
                        cgroupfs.make(path)
                        _inherit_processors(path)
                except OSError:
                    # The agent may not write there, and so the container may not either.
                    cgroupfs.remove(f"{each.of_node}/{group}", 0)

    def join_files(self, group: str) -> Iterator[str]:
        """The files through which a process joins the container's further groups."""
        # The group of a command may be below its container's.
        group = "/".join(group.split("/")[:2])
        for each in self._all if group in self.in_all_hierarchies else ():
            if not each.is_used and os.path.isdir(path := f"{each.of_node}/{group}"):
                yield f"{path}/{'cgroup.procs' if each.is_unified else 'tasks'}"

    def remove(self, group: str, seconds: float) -> None:
        """Removes the further groups of a container, a pod, or with "" of the node."""
        if not group or group in self.in_all_hierarchies:
            self.in_all_hierarchies.discard(group)
            for each in self._all:
                if not each.is_used:
                    cgroupfs.remove(f"{each.of_node}/{group}", seconds)


def _may_manage(security: Mapping[str, Any]) -> bool:
    """Whether a container can write to its groups, or can mount them so that it can."""
    return bool(security.get("privileged") or security.get("capabilities", 0) & _CAP_SYS_ADMIN)


def may_share_groups(security: Mapping[str, Any]) -> bool:
    """Whether an image's container needs groups of its own only for limits and usage."""
    return not _may_manage(security) and not security.get("confined")


def _mounts_nodes_groups(request: Mapping[str, Any]) -> bool:
    """Whether a volume has the node's control groups, or some of them."""
    sources = (f"{os.path.realpath(item[0]).rstrip('/')}/" for item in request.get("mounts", ()))
    return any(f"{_PLACE}/".startswith(source) or source.startswith(f"{_PLACE}/") for source in sources)


def _inherit_processors(group: str) -> None:
    """Gives a new cpuset of version 1 what its parent has: without that no process can join it."""
    for name in ("cpuset.cpus", "cpuset.mems"):
        if cgroupfs.read(f"{group}/{name}") == "\n":
            cgroupfs.write(f"{group}/{name}", cgroupfs.read(f"{os.path.dirname(group)}/{name}"))


def show(root: str, view: View) -> None:
    """Mounts the groups below a new root, once this process is in them. Raises: OSError."""
    (mounts, has_namespace), at = view, root + _PLACE
    if mounts and mounts[0][0]:
        mount("tmpfs", at, "tmpfs", MS_HARMLESS, "mode=755")
    for name, group, is_writable in mounts:
        place = f"{at}/{name}"
        if name:
            os.mkdir(place)
        # Not a new mount of cgroup2, which would reset options of the node's, such as nsdelegate.
        mount(group, place, "", MS_BIND)
        is_read_only = not is_writable or os.statvfs(place).f_flag & os.ST_RDONLY
        mount("", place, "", MS_BIND | MS_REMOUNT | MS_HARMLESS | (MS_RDONLY if is_read_only else 0))
        for controller in name.split(",") if "," in name else ():
            os.symlink(name, f"{at}/{controller}")
    if has_namespace:
        syscalls.unshare(syscalls.CLONE_NEWCGROUP)


def namespace_of(pid: int) -> int:
    """A descriptor of a container's cgroup namespace, -1 if it is in the spawner's. Raises: OSError."""
    path = f"/proc/{pid}/ns/cgroup"
    if os.path.samefile(path, "/proc/self/ns/cgroup"):
        return -1
    return os.open(path, os.O_RDONLY | os.O_CLOEXEC)
