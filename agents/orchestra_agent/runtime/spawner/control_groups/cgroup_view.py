"""Decides what a container sees at /sys/fs/cgroup, and mounts it: its cgroup in each hierarchy.

In cgroup v1 that is one directory for each hierarchy. In v2 it is the container's one cgroup, which a cgroup
namespace also makes the root in /proc/self/cgroup. This applies only to containers that run an image.

Every container has its own cgroup in the hierarchies that enforce limits and count usage. In the remaining
hierarchies, such as cpuset and name=systemd, it normally stays in the agent's cgroup, which saves time at
each start. A container gets cgroups of its own there, which are called *extra* cgroups, in two cases:

- if it is privileged or has CAP_SYS_ADMIN, because it could otherwise change the agent's cgroup;
- if it is confined (Pod Security baseline or restricted). Such a container must not see the agent's cgroup at
  /sys/fs/cgroup.

Source: runc's mount of the type `cgroup`; cgroup_namespaces(7).
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping, Sequence

from orchestra_agent.runtime.spawner.control_groups import cgroupfs
from orchestra_agent.runtime.spawner.defaults import security_of
from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.runtime.spawner.linux.syscalls import (
    MS_BIND,
    MS_NOSUID_NODEV_NOEXEC,
    MS_RDONLY,
    MS_REMOUNT,
    mount,
)
from orchestra_agent.runtime.spawner.state import StatePart

TYPE_CHECKING = False
if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.config import CgroupView, ProcessConfig
    from orchestra_agent.runtime.spawner.protocol.request_parts import MountRow, SecuritySettings

_CGROUP_ROOT = "/sys/fs/cgroup"


class _Hierarchy:
    """A mounted cgroup hierarchy."""

    def __init__(self, mount_point: str, agent_group: str, node_group: str, is_unified: bool) -> None:
        self.mount_point = mount_point
        # The directories of the agent's cgroup, and of the parent of all pods' cgroups.
        self.agent_group = agent_group
        self.node_group = node_group
        # Whether this is the hierarchy of cgroup v2.
        self.is_unified = is_unified
        # Whether every container has a cgroup here.
        self.is_always_used = False
        # Whether it has the devices controller of cgroup v1.
        self.has_devices = False


class Hierarchies(StatePart):
    """All cgroup hierarchies of the machine, and the containers that have extra cgroups."""

    # `find` fills these again after an upgrade.
    TRANSIENT = ("_all", "_shown")

    def __init__(self) -> None:
        self._all: list[_Hierarchy] = []
        # The hierarchies that containers see: that of cgroup v2, or else all of v1.
        self._shown: list[_Hierarchy] = []
        # The names of the containers (POD/CONTAINER) and of the pods (POD) that have extra cgroups. Despite
        # the attribute's name, a confined container may have them only in the hierarchies of `_shown`.
        self.in_all_hierarchies: set[str] = set()

    def find(
        self, agent_groups: Mapping[str, tuple[str, str]], node_groups: Mapping[str, str], name: str
    ) -> None:
        """Finds the hierarchies.

        `agent_groups` has the mount point and the directory of the agent's cgroup, by controller ("" for
        cgroup v2). `node_groups` has the directory of the node's cgroup, for the controllers in which every
        container has a cgroup. In the other hierarchies, the node's cgroup is `name` below the agent's.
        """
        by_mount_point: dict[str, _Hierarchy] = {}
        for controller, (point, agent_group) in agent_groups.items():
            new = _Hierarchy(point, agent_group, f"{agent_group}/{name}", is_unified=not controller)
            hierarchy = by_mount_point.setdefault(point, new)
            hierarchy.has_devices |= controller == cgroupfs.DEVICES
            if controller in node_groups:
                hierarchy.node_group = node_groups[controller]
                hierarchy.is_always_used = True
        self._all = list(by_mount_point.values())
        unified = [
            each
            for each in self._all
            if each.is_unified and (each.is_always_used or each.mount_point == _CGROUP_ROOT)
        ]
        self._shown = unified or [each for each in self._all if not each.is_unified]

    def prepare(self, group: str, config: ProcessConfig, host_pids: bool, devices_group: str) -> CgroupView:
        """Creates the extra cgroups that a container needs, and returns what `mount_view` is to mount for it.

        `host_pids` is the pod's hostPID. `devices_group` is the directory of the container's cgroup in the
        devices controller of v1, or "" if it has none. Other containers may share that cgroup (see
        `may_share_groups`).
        """
        security = security_of(config)
        is_privileged = security["privileged"]
        is_confined = security["confined"]
        if _may_manage(security):
            # The container may run systemd, which mounts all hierarchies itself, and changes the cgroup that
            # it is in. So the container has to leave the agent's cgroup in every hierarchy.
            self._create_extra_groups(group, self._all)
        elif is_confined:
            self._create_extra_groups(group, self._shown)
        is_unified = any(each.is_unified for each in self._shown)
        if is_unified and is_privileged and (host_pids or _has_cgroupfs_volume(config["mounts"])):
            # Such a container manages the node, as a monitoring or CNI daemon does, and sees all cgroups.
            return [("", self._shown[0].mount_point, True)], False
        mounts = []
        has_extra_groups = group in self.in_all_hierarchies
        for each in self._shown:
            name = "" if is_unified else os.path.basename(each.mount_point)
            container_group = f"{each.node_group}/{group}"
            if each.has_devices and devices_group:
                mounts.append((name, devices_group, False))
            elif each.is_always_used or (has_extra_groups and os.path.isdir(container_group)):
                mounts.append((name, container_group, is_privileged))
            elif not is_confined:
                mounts.append((name, each.agent_group, False))
        return mounts, is_unified

    def _create_extra_groups(self, group: str, hierarchies: list[_Hierarchy]) -> None:
        pod = group.partition("/")[0]
        self.in_all_hierarchies |= {pod, group}
        for each in hierarchies:
            if not each.is_always_used:
                try:
                    for path in (each.node_group, f"{each.node_group}/{pod}", f"{each.node_group}/{group}"):
                        cgroupfs.make(path)
                        _inherit_cpuset(path)
                except OSError:
                    # Skip a hierarchy that is not writable: the container cannot change it either.
                    cgroupfs.remove(f"{each.node_group}/{group}", seconds=0)

    def join_files(self, group: str) -> Iterator[str]:
        """Yields the files through which a process joins the container's extra cgroups."""
        # A command that is executed in a container may have a cgroup below the container's.
        group = "/".join(group.split("/")[:2])
        if group not in self.in_all_hierarchies:
            return
        for each in self._all:
            path = f"{each.node_group}/{group}"
            if not each.is_always_used and os.path.isdir(path):
                yield f"{path}/{'cgroup.procs' if each.is_unified else 'tasks'}"

    def remove(self, group: str, seconds: float) -> None:
        """Removes the extra cgroups of a container or a pod, or with "" those of the node.

        It gives up on a cgroup that still has processes after `seconds`.
        """
        if not group or group in self.in_all_hierarchies:
            self.in_all_hierarchies.discard(group)
            for each in self._all:
                if not each.is_always_used:
                    cgroupfs.remove(f"{each.node_group}/{group}", seconds)


def _may_manage(security: SecuritySettings) -> bool:
    """Whether a container can write to its cgroups, or can mount them so that it can."""
    return bool(security["privileged"] or security["capabilities"] & syscalls.CAP_SYS_ADMIN)


def may_share_groups(security: SecuritySettings) -> bool:
    """Whether a container may share one cgroup with other containers in the `devices` hierarchy of cgroup v1.

    Sharing saves creating a cgroup at each start. A container is excluded if it could change the shared
    cgroup's device rules, or if it is confined.
    """
    return not _may_manage(security) and not security["confined"]


def _has_cgroupfs_volume(mounts: Sequence[MountRow]) -> bool:
    """Whether the source of a volume mount contains /sys/fs/cgroup, or lies in it."""
    sources = (f"{os.path.realpath(source).rstrip('/')}/" for source, *_ in mounts)
    return any(
        f"{_CGROUP_ROOT}/".startswith(source) or source.startswith(f"{_CGROUP_ROOT}/") for source in sources
    )


def _inherit_cpuset(path: str) -> None:
    """Copies the parent's CPUs and memory nodes to a new v1 cpuset. No process can join it without them."""
    for name in ("cpuset.cpus", "cpuset.mems"):
        if cgroupfs.read(f"{path}/{name}") == "\n":
            cgroupfs.write(f"{path}/{name}", cgroupfs.read(f"{os.path.dirname(path)}/{name}"))


def mount_view(root: str, view: CgroupView) -> None:
    """Mounts the cgroups below a new root, once this process has joined them. Raises: OSError."""
    mounts, has_namespace = view
    base = root + _CGROUP_ROOT
    # In cgroup v1 the mounts have names, and a tmpfs holds their directories.
    if mounts and mounts[0][0]:
        mount("tmpfs", base, "tmpfs", MS_NOSUID_NODEV_NOEXEC, "mode=755")
    for name, cgroup_path, is_writable in mounts:
        target = f"{base}/{name}"
        if name:
            os.mkdir(target)
        # A new mount of cgroup2, instead of a bind mount, would reset the node's options such as nsdelegate.
        mount(cgroup_path, target, "", MS_BIND)
        is_read_only = not is_writable or os.statvfs(target).f_flag & os.ST_RDONLY
        mount(
            "", target, "", MS_BIND | MS_REMOUNT | MS_NOSUID_NODEV_NOEXEC | (MS_RDONLY if is_read_only else 0)
        )
        if "," in name:
            # A hierarchy such as "cpu,cpuacct" also gets a link for each of its controllers.
            for controller in name.split(","):
                os.symlink(name, f"{base}/{controller}")
    if has_namespace:
        syscalls.unshare(syscalls.CLONE_NEWCGROUP)


def namespace_of(pid: int) -> int:
    """Opens a container's cgroup namespace. Returns -1 if that is the caller's own. Raises: OSError."""
    path = f"/proc/{pid}/ns/cgroup"
    if os.path.samefile(path, "/proc/self/ns/cgroup"):
        return -1
    return os.open(path, os.O_RDONLY | os.O_CLOEXEC)
