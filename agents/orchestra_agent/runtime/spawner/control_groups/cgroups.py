"""The cgroups of the node, its pods and their containers: limits, usage, and which processes are in them.

    <the cgroup in which the agent was started>/orchestra-NODE/POD/CONTAINER.RUN

NODE is the node's tag, POD the pod's uid, and RUN the number of the run. cgroup v2 has one hierarchy; v1 has
one for each controller, with the same names in all. In this layout, the limits of the agent's cgroup apply to
pods too.

In v2, a cgroup that has processes cannot have children with limits. So all processes in the agent's cgroup
first move into a new child cgroup, `orchestra`, and `orchestra-NODE` is created next to it. If that fails, or
if the agent runs as root in a cgroup that systemd has not delegated, the node's cgroup is created at the top
of the hierarchy instead, outside the agent's limits.

Source: the kernel's Documentation/admin-guide/{cgroup-v1,cgroup-v2}.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable, Mapping, Sequence

from orchestra_agent.runtime.spawner.control_groups import (
    cgroup_fork,
    cgroupfs,
    device_rules,
    huge_pages,
    limit_files,
)
from orchestra_agent.runtime.spawner.control_groups.cgroup_view import Hierarchies
from orchestra_agent.runtime.spawner.state import Serializable

# This replaces `typing.TYPE_CHECKING`, because importing `typing` would cost the spawner memory.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import ClassVar, Self

    from orchestra_agent.runtime.spawner.protocol.request_parts import LimitValues

# The cgroup in the devices controller that containers may share if they are allowed exactly the devices in
# `device_rules.DEFAULT`. No pod has this name.
_DEFAULT_DEVICES = "default.rules"


def node_group(node_tag: int) -> str:
    """Returns the name of a node's cgroup."""
    return f"orchestra-{node_tag:x}"


def _is_node_group(name: str) -> bool:
    prefix, _, tag = name.partition("-")
    return prefix == "orchestra" and bool(tag) and not tag.strip("0123456789abcdef")


def group_of(container: str) -> str:
    """Returns the name of a container's cgroup: `POD/CONTAINER.RUN` for `POD/CONTAINER/RUN`."""
    return ".".join(container.rsplit("/", 1))


class Cgroups(Serializable):
    """The cgroups of one node. A `group` is a path below the node's cgroup: `POD` or `POD/CONTAINER.RUN`."""

    # The serialized name, which must not change.
    STATE_NAME = "Groups"
    STATE_FIELDS: ClassVar = {"missing": "why_not", "can_fork_into": "bears", "_node_groups": "_places"}
    PARTS = ("hierarchies",)

    def __init__(self) -> None:
        # 2 or 1. It is 0 without cgroups, and pods then run without the kernel's limits.
        self.version = 0
        # Why cgroups, or some of the controllers, are missing; "" if nothing is.
        self.missing = "no control groups are mounted"
        # The controllers that work.
        self._controllers: list[str] = []
        # Whether clone3 can start a process in a cgroup.
        self.can_fork_into = False
        # The directory of the node's cgroup by controller. cgroup v2 has one, under "".
        self._node_groups: dict[str, str] = {}
        # The directory of the node's cgroup in the devices controller of v1, or "" without that controller.
        self._devices = ""
        # The groups of the containers that share the cgroup _DEFAULT_DEVICES in that controller.
        self._share_devices: set[str] = set()
        self.hierarchies = Hierarchies()

    @classmethod
    def empty(cls) -> Self:
        return cls()

    @classmethod
    def create(cls, node_tag: int, proc: str = "/proc/self", version: int = 0) -> Self:
        """Creates the node's cgroup. Tests may pass another `proc` directory, and force a cgroup version."""
        cgroups = cls()
        agent_groups = cgroupfs.own_groups(proc)
        v1 = {
            controller: group
            for controller, (_, group) in agent_groups.items()
            if controller in cgroupfs.CONTROLLERS
        }
        v2 = cgroupfs.read(f"{agent_groups[''][0]}/cgroup.controllers").split() if "" in agent_groups else []
        reasons = []
        for candidate in [version] if version else cgroupfs.preferred_versions(v2, v1):
            if candidate == 2:
                cgroups._open_v2(*agent_groups[""], node_group(node_tag))
            else:
                cgroups._open_v1(v1, node_group(node_tag))
            if cgroups.version:
                return cgroups
            reasons.append(cgroups.missing)
        if agent_groups:
            cgroups.missing = "; ".join(reasons) or "none has a controller for memory, cpu or pids"
        return cgroups

    def _open_v1(self, own: Mapping[str, str], name: str) -> None:
        """Creates the node's cgroup for each controller of v1, below the agent's cgroup in `own`."""
        missing = [controller for controller in cgroupfs.CONTROLLERS if controller not in own]
        self.missing = ""
        why = "not mounted"
        for controller, group in own.items():
            try:
                cgroupfs.make(f"{group}/{name}")
            except OSError as error:
                missing.append(controller)
                why = f"{group}: {error.strerror}"
            else:
                self._node_groups[controller] = f"{group}/{name}"
                self._controllers.append(controller)
        self.version = 1 if self._node_groups else 0
        # A missing freezer is not reported. No limit depends on it, and SIGSTOP can pause a container too.
        if missing := [controller for controller in missing if controller != "freezer"]:
            self.missing = f"no {', '.join(missing)} controller: {why}"

    def _open_v2(self, top: str, own: str, name: str) -> None:
        """Creates the node's cgroup in v2: below the agent's cgroup if that is allowed, or else at the top.

        `top` is the mount point of the hierarchy, and `own` is the agent's cgroup.
        """
        # Every cgroup except the machine's root cgroup has cgroup.type. So if `top` has it, this process sees
        # only a subtree, as in a container.
        is_in_container = os.path.exists(f"{top}/cgroup.type")
        may_use_own = cgroupfs.may_use_own_group(
            own,
            may_use_top=os.geteuid() == 0 and os.access(top, os.W_OK),
            is_delegated=cgroupfs.is_delegated(own),
            is_in_container=is_in_container,
        )
        parents = (own, top) if may_use_own and own != top else (top,)
        for parent in parents:
            try:
                if parent == own and may_use_own:
                    cgroupfs.move_to_leaf(own)
                group = f"{parent}/{name}"
                cgroupfs.make(group)
                cgroupfs.enable_controllers(parent)
                cgroupfs.enable_controllers(group)
            except OSError as error:
                self.missing = f"{parent}: {error.strerror}"
                continue
            self._node_groups[""] = group
            self.version = 2
            self.can_fork_into = cgroup_fork.can_fork_into(group)
            self._controllers = cgroupfs.read(f"{group}/cgroup.subtree_control").split()
            missing = ", ".join(self.missing_controllers)
            self.missing = f"no {missing} controller" if missing else ""
            return

    def find_other_hierarchies(self, node_tag: int) -> None:
        """Finds the hierarchies that Orchestra does not use for CPU, memory and process limits.

        One of them, the devices controller of v1, is needed by `deny_devices`. The others are needed to mount
        /sys/fs/cgroup in containers.
        """
        own = cgroupfs.own_groups("/proc/self", every=True)
        self.hierarchies.find(agent_groups=own, node_groups=self._node_groups, name=node_group(node_tag))
        if self.version != 2 and not self._devices and cgroupfs.DEVICES in own:
            self._devices = f"{own[cgroupfs.DEVICES][1]}/{node_group(node_tag)}"

    def deny_devices(
        self, group: str, rules: Sequence[device_rules.Rule], *, may_share: bool = False
    ) -> bool:
        """Denies a container all devices except those in `rules`, and returns whether that has worked.

        Its cgroup need not exist yet. With `may_share`, it may share one cgroup with other containers in the
        devices controller of v1, which saves creating one.
        """
        try:
            if self.version == 2:
                self.make(group, {})
                device_rules.attach_program(self._path("", group), rules)
            elif self._devices and may_share and tuple(rules) == device_rules.DEFAULT:
                # Only the first such container creates the shared cgroup and writes its rules.
                device_rules.ensure_v1_cgroup(f"{self._devices}/{_DEFAULT_DEVICES}", rules)
                self._share_devices.add(group)
            elif self._devices:
                cgroupfs.make(f"{self._devices}/{group}")
                device_rules.write_v1_rules(f"{self._devices}/{group}", rules)
        except OSError:
            # The agent is not root, or the kernel lacks BPF programs for cgroups.
            return False
        return self.version == 2 or bool(self._devices)

    def devices_group(self, group: str) -> str:
        """Returns the directory of a container's cgroup in the devices controller of v1, or ""."""
        if group in self._share_devices:
            return f"{self._devices}/{_DEFAULT_DEVICES}"
        path = f"{self._devices}/{group}"
        return path if self._devices and os.path.isdir(path) else ""

    @property
    def missing_controllers(self) -> list[str]:
        """Which of the controllers memory, cpu and pids are missing, and so enforce no limits."""
        return [controller for controller in ("memory", "cpu", "pids") if controller not in self._controllers]

    @property
    def measures_usage(self) -> bool:
        """Whether cgroups count CPU time, memory and processes."""
        # cgroup v2 counts CPU time without a controller.
        counts_cpu = self.version == 2 or "cpuacct" in self._controllers
        return counts_cpu and not {"memory", "pids"} & set(self.missing_controllers)

    @property
    def folders(self) -> Mapping[str, str]:
        """The directory of the node's cgroup by controller. cgroup v2 has one, under ""."""
        return self._node_groups

    def _path(self, controller: str, group: str) -> str:
        """Returns a cgroup's directory for a controller, or "" if the controller is missing."""
        node = self._node_groups.get("" if self.version == 2 else controller, "")
        return f"{node}/{group}" if node and group else node

    def make_pod(self, group: str, limits: LimitValues, huge_page_limits: Iterable[tuple[int, int]]) -> None:
        """Creates a pod's cgroup. Limits of huge pages are (page size, bytes). Raises: OSError."""
        self.make(group, limits)
        self._limit_huge_pages(group, dict(huge_page_limits))

    def make_container(
        self, group: str, limits: LimitValues, huge_page_limits: Iterable[tuple[int, int]], *, as_docker: bool
    ) -> None:
        """Creates a container's cgroup as the kubelet would, or else as Docker would. Raises: OSError."""
        self.make(group, limits)
        if self.version != 2:
            return
        unrequested: dict[int, int] = {}
        if not as_docker:
            # The OOM killer kills all of the container's processes, even if it is the pod or the node that
            # has run out of memory. Under Docker it kills one, which a database with a process per client
            # survives.
            cgroupfs.write_if_exists(f"{self._path('memory', group)}/memory.oom.group", "1")
            # The pages of a pool are for the containers that have requested them.
            unrequested = dict.fromkeys(huge_pages.pools(), 0)
        self._limit_huge_pages(group, unrequested | dict(huge_page_limits))

    def _limit_huge_pages(self, group: str, limits: Mapping[int, int]) -> None:
        if self.version == 2 and limits:
            node = self._path("", "")
            pod = [f"{node}/{group.partition('/')[0]}"] if "/" in group else []
            huge_pages.limit([os.path.dirname(node), node, *pod], f"{node}/{group}", limits)

    def make(self, group: str, limits: LimitValues) -> None:
        """Creates a cgroup with its limits. Raises: OSError."""
        for node in self._node_groups.values():
            if self.version == 2 and not os.path.exists(node):
                # systemd removes the empty cgroups of a service that has stopped.
                cgroupfs.make(node)
                cgroupfs.enable_controllers(node)
            cgroupfs.make(f"{node}/{group}")
            if self.version == 2 and "/" not in group:
                cgroupfs.enable_controllers(f"{node}/{group}")
        # A new cgroup has no limits, so a 0 need not be written, except where the kernel's default is higher.
        written = ("cpu_request", "swappiness")
        self.limit(group, {name: value for name, value in limits.items() if value or name in written})

    def limit(self, group: str, limits: LimitValues) -> None:
        """Sets the limits that are in the mapping, and leaves the others. 0 means no limit.

        The CPU values are in thousandths of a core, and the memory is in bytes.
        Raises: OSError, with EBUSY when more memory is in use than the new limit.
        """
        if not self.version:
            return
        cpu, memory, pids = (self._path(controller, group) for controller in ("cpu", "memory", "pids"))
        # Memory comes first, so that nothing has changed when it is refused.
        if memory and "memory" in limits:
            swap = limits.get("swap", 0)
            limit_files.set_memory(memory, self.version, limits["memory"], is_node=not group, swap=swap)
        if memory and "swappiness" in limits:
            cgroupfs.write_if_exists(f"{memory}/memory.swappiness", str(limits["swappiness"]))
        if cpu and "cpu_shares" in limits:
            limit_files.set_cpu_shares(cpu, self.version, limits["cpu_shares"])
        elif cpu and "cpu_request" in limits:
            limit_files.set_cpu_request(cpu, self.version, limits["cpu_request"], is_node=not group)
        if cpu and "cpu_limit" in limits:
            limit_files.set_cpu_limit(cpu, self.version, limits["cpu_limit"])
        if pids and "pids" in limits:
            cgroupfs.write_if_exists(f"{pids}/pids.max", str(limits["pids"] or "max"))

    def join_files(self, group: str) -> list[str]:
        """Returns the files through which a process joins the cgroup (see `join`)."""
        # In v1, moving a whole process makes the kernel synchronize with all CPUs, which takes milliseconds.
        # Moving one thread, through `tasks`, does not.
        name = "cgroup.procs" if self.version == 2 else "tasks"
        groups = [f"{node}/{group}" for node in self._node_groups.values()]
        files = (f"{path}/{name}" for path in (*groups, self.devices_group(group)) if path)
        return list(dict.fromkeys((*files, *self.hierarchies.join_files(group))))

    def group_of_commands(self, group: str, pid: int) -> str:
        """Returns the cgroup for a command that is executed in a container whose main process is `pid`.

        In v2 that is the main process's current cgroup. If that process is systemd, for example, it moves
        into a child cgroup and enables controllers. The container's own cgroup then accepts no process.
        """
        if self.version == 2:
            path = cgroupfs.cgroup_paths(f"/proc/{pid}").get("", "")
            if below := path.partition(f"/{group}/")[2]:
                return f"{group}/{below}"
        return group

    def fork(self, group: str) -> tuple[int, list[str]]:
        """Forks. Returns the pid (0 in the child), and the files that the child still has to pass to `join`.

        With clone3 the child starts in its cgroup v2. To move it there later, the kernel would have to
        synchronize with all CPUs, which takes 10 ms or more. Raises: OSError.
        """
        if self.can_fork_into:
            with contextlib.suppress(OSError):
                return cgroup_fork.fork_into(self._path("", group)), [*self.hierarchies.join_files(group)]
        files = self.join_files(group)
        return os.fork(), files

    def processes(self, group: str) -> list[int]:
        """Returns the pids of the processes in a cgroup and its children."""
        paths = (self._path(controller, group) for controller in ("pids", "memory", "cpu"))
        pids: list[int] = []
        for folder, _, _ in os.walk(next(filter(None, paths), "")):
            pids += [int(word) for word in cgroupfs.read(f"{folder}/cgroup.procs").split()]
        return pids

    def kill(self, group: str) -> bool:
        """Kills all processes of a cgroup at once, which only v2 can do. Returns whether that has worked.

        In v1 it forbids new processes, so that the caller can kill the existing ones one by one.
        """
        try:
            if self.version != 2:
                cgroupfs.write_if_exists(f"{self._path('pids', group)}/pids.max", "0")
                return False
            cgroupfs.write(f"{self._path('', group)}/cgroup.kill", "1")
        except OSError:
            return False
        return True

    def thaw(self, group: str) -> None:
        """Thaws a container so that it can stop. In cgroup v1, not even SIGKILL ends a frozen process.

        Orchestra freezes a container while it copies one of its volumes. The container may also have frozen
        child cgroups itself, if it runs Docker, for example.
        """
        if self.version == 2:
            with contextlib.suppress(OSError):
                cgroupfs.write(f"{self._path('', group)}/cgroup.freeze", "0")
        elif freezer := self._node_groups.get("freezer"):
            for folder, _, _ in os.walk(f"{freezer}/{group}"):
                with contextlib.suppress(OSError):
                    cgroupfs.write(f"{folder}/freezer.state", "THAWED")

    def oom_kills(self, group: str) -> int:
        """Returns how many of a cgroup's processes the OOM killer has killed."""
        memory = self._path("memory", group)
        if not memory:
            return 0
        name = "memory.events" if self.version == 2 else "memory.oom_control"
        return cgroupfs.read_field(f"{memory}/{name}", "oom_kill")

    def finish(self, group: str) -> bool:
        """Removes the cgroup of a container that has ended. Returns whether it had an OOM kill."""
        oom_killed = self.oom_kills(group) > 0
        if self.version == 1:
            # v1 refuses to lower a pod's CPU quota below that of a child cgroup, and a removed child still
            # counts for a while. So clear the container's quota first.
            with contextlib.suppress(OSError):
                self.limit(group, {"cpu_limit": 0})
        self.remove(group)
        return oom_killed

    def usage(self, group: str) -> tuple[int, int, int]:
        """Returns (CPU milliseconds, working set in bytes, processes), as the kubelet counts them."""
        memory = self._path("memory", group)
        if self.version == 2:
            cpu = cgroupfs.read_field(f"{memory}/cpu.stat", "usage_usec") // 1000
            used = cgroupfs.read_number(f"{memory}/memory.current")
            cache = cgroupfs.read_field(f"{memory}/memory.stat", "inactive_file")
        else:
            cpu = cgroupfs.read_number(f"{self._path('cpuacct', group)}/cpuacct.usage") // 1_000_000
            used = cgroupfs.read_number(f"{memory}/memory.usage_in_bytes")
            cache = cgroupfs.read_field(f"{memory}/memory.stat", "total_inactive_file")
        return cpu, max(0, used - cache), cgroupfs.read_number(f"{self._path('pids', group)}/pids.current")

    def remove(self, group: str, *, wait: bool = False) -> None:
        """Removes a cgroup and its children, whose processes have ended. "" stands for the node's cgroup.

        With `wait`, it waits up to 0.5 s for processes that are still exiting. Otherwise a cgroup that has
        any is removed later, with its pod's.
        """
        seconds = cgroupfs.REMOVE_TIMEOUT_S if wait else 0
        for node in filter(None, {*self._node_groups.values(), self._devices}):
            cgroupfs.remove(f"{node}/{group}" if group else node, seconds)
        self._share_devices.discard(group)
        self.hierarchies.remove(group, seconds)


def join(files: Iterable[str], oom_score: int) -> None:
    """Moves this single-threaded process into its cgroup, and sets its OOM score. Raises: OSError."""
    for file in files:
        # The pid 0 stands for the process that writes it.
        cgroupfs.write(file, "0")
    # Only a privileged process may lower its score. The container can run without that.
    with contextlib.suppress(PermissionError):
        cgroupfs.write("/proc/self/oom_score_adj", str(oom_score))


def clear(node_tag: int, proc: str = "/proc/self") -> None:
    """Removes a node's cgroups from all hierarchies, after its spawner and its containers have ended."""
    name = node_group(node_tag)
    # Another node's cgroup has this one only if the agent runs in a pod of that node.
    enclosing = {part for path in cgroupfs.cgroup_paths(proc).values() for part in path.split("/")} - {name}
    for point in {point for _, point, _ in cgroupfs.mounts(proc, every=True)}:
        for folder, children, _ in os.walk(point):
            if name in children:
                cgroupfs.remove(f"{folder}/{name}", cgroupfs.REMOVE_TIMEOUT_S)
            children[:] = [each for each in children if each in enclosing or not _is_node_group(each)]
