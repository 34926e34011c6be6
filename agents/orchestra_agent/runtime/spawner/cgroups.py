"""Control groups of the node, its pods and their containers: limits, usage, and which processes are in them.

    <the group that the agent was started in>/orchestra-NODE/POD/CONTAINER.RUN

Version 2 has one hierarchy; version 1 has one for each controller, with the same names in all. Because the
node's group is below the agent's own, limits of that hold for pods too. Version 2 forbids children with
limits below a group that has processes. So there the node's group is at the top of the hierarchy, unless
systemd has delegated the agent's group: then the agent's processes move to a leaf beside the pods.

Without control groups pods run without limits, and `missing` says why.
Source: the kernel's Documentation/admin-guide/{cgroup-v1,cgroup-v2}.
"""

from __future__ import annotations

import contextlib
import errno
import os
from collections.abc import Iterable, Mapping, Sequence

from orchestra_agent.runtime.spawner import cgroup_fork, cgroupfs, device_rules, syscalls
from orchestra_agent.runtime.spawner.cgroup_view import Hierarchies
from orchestra_agent.runtime.spawner.state import Serializable

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import ClassVar, Self

_PERIOD_US = 100_000
_QUOTA_US_MIN = 1000
# The group in the devices controller that containers with the default rules may share. No pod has this name.
_DEFAULT_DEVICES = "default.rules"
_SHARES_MIN = 2
_SHARES_MAX = 262_144


def node_group(node_tag: int) -> str:
    """The name of a node's group."""
    return f"orchestra-{node_tag:x}"


def group_of(container: str) -> str:
    """The group of a container's run: `POD/CONTAINER/RUN` has `POD/CONTAINER.RUN`."""
    return ".".join(container.rsplit("/", 1))


def shares_of(cpu_millis: int) -> int:
    """cpu.shares of a request. Source: Kubernetes' MilliCPUToShares."""
    return min(_SHARES_MAX, max(_SHARES_MIN, cpu_millis * 1024 // 1000))


def weight_of(shares: int) -> int:
    """cpu.weight (1 to 10,000) for cpu.shares. Source: Kubernetes' KEP 2254."""
    return 1 + (shares - _SHARES_MIN) * 9999 // (_SHARES_MAX - _SHARES_MIN)


class Cgroups(Serializable):
    """The groups of one node. Methods name a group by its path below the node's: `POD`, `POD/CONTAINER.RUN`.

    version: 2, 1, or 0 without control groups. missing: why they, or one of the controllers, are missing.
    """

    STATE_NAME = "Groups"
    STATE_FIELDS: ClassVar = {"missing": "why_not", "can_fork_into": "bears", "_node_groups": "_places"}
    PARTS = ("hierarchies",)

    def __init__(self) -> None:
        self.version = 0
        self.missing = "no control groups are mounted"
        self._controllers: list[str] = []
        # Whether clone3 can start a process in a group.
        self.can_fork_into = False
        # The directory of the node's group by controller; version 2 has one, under "".
        self._node_groups: dict[str, str] = {}
        # The same for the devices controller of version 1, "" without it.
        self._devices = ""
        # The containers that are in _DEFAULT_DEVICES there.
        self._share_devices: set[str] = set()
        self.hierarchies = Hierarchies()

    @classmethod
    def empty(cls) -> Self:
        return cls()

    @classmethod
    def of(cls, node_tag: int, proc: str = "/proc/self", version: int = 0) -> Self:
        """Makes the node's group.

        proc: where mountinfo and cgroup are read, in tests. version: 0 takes the better one.
        """
        made = cls()
        own = cgroupfs.own_groups(proc)
        v1 = {key: group for key, (_, group) in own.items() if key in cgroupfs.CONTROLLERS}
        v2 = cgroupfs.read(f"{own[''][0]}/cgroup.controllers").split() if "" in own else []
        reasons = []
        for each in [version] if version else cgroupfs.preferred_versions(v2, v1):
            if each == 2:
                made._open_v2(*own[""], node_group(node_tag))
            else:
                made._open_v1(v1, node_group(node_tag))
            if made.version:
                return made
            reasons.append(made.missing)
        if own:
            made.missing = "; ".join(reasons) or "none has a controller for memory, cpu or pids"
        return made

    def _open_v1(self, own: Mapping[str, str], name: str) -> None:
        """Makes the node's group for each controller of version 1, below the agent's group in `own`."""
        missing = [key for key in cgroupfs.CONTROLLERS if key not in own]
        self.missing = ""
        why = "not mounted"
        for key, group in own.items():
            try:
                cgroupfs.make(f"{group}/{name}")
            except OSError as error:
                missing.append(key)
                why = f"{group}: {error.strerror}"
            else:
                self._node_groups[key] = f"{group}/{name}"
                self._controllers.append(key)
        self.version = 1 if self._node_groups else 0
        # No limit depends on the freezer, and the pause of a copy has another way.
        if missing := [key for key in missing if key != "freezer"]:
            self.missing = f"no {', '.join(missing)} controller: {why}"

    def _open_v2(self, top: str, own: str, name: str) -> None:
        """Makes the node's group in version 2, below the agent's group if that is allowed, else at the top.

        `top` is the mount point of the hierarchy, and `own` is the agent's group.
        """
        # In a container the mount point is an ordinary group, which the real top is not: it has cgroup.type.
        may_use_own = (
            not syscalls.is_host_root() or cgroupfs.is_delegated(own) or os.path.exists(f"{top}/cgroup.type")
        )
        for parent in dict.fromkeys((own, top) if may_use_own or own == top else (top,)):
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
        """Finds the hierarchies without limits: for `deny_devices` in version 1, and for images to see."""
        own = cgroupfs.own_groups("/proc/self", every=True)
        self.hierarchies.find(own, self._node_groups, node_group(node_tag))
        if self.version != 2 and not self._devices and cgroupfs.DEVICES in own:
            self._devices = f"{own[cgroupfs.DEVICES][1]}/{node_group(node_tag)}"

    def deny_devices(
        self, group: str, rules: Sequence[device_rules.Rule], *, may_share: bool = False
    ) -> bool:
        """Lets a container's group, which need not exist yet, use no other devices. Whether that was done.

        may_share: whether it may be in one group with other containers in version 1, which saves making one.
        """
        try:
            if self.version == 2:
                self.make(group, {})
                device_rules.attach_program(self._path("", group), rules)
            elif self._devices and may_share and tuple(rules) == device_rules.DEFAULT:
                device_rules.make_once(f"{self._devices}/{_DEFAULT_DEVICES}", rules)
                self._share_devices.add(group)
            elif self._devices:
                cgroupfs.make(f"{self._devices}/{group}")
                device_rules.write_list(f"{self._devices}/{group}", rules)
        except OSError:
            # The agent is not root, or the kernel has no such programs.
            return False
        return self.version == 2 or bool(self._devices)

    def devices_group(self, group: str) -> str:
        """The directory of a container's group in the devices controller of version 1, "" without one."""
        if group in self._share_devices:
            return f"{self._devices}/{_DEFAULT_DEVICES}"
        return path if self._devices and os.path.isdir(path := f"{self._devices}/{group}") else ""

    @property
    def missing_controllers(self) -> list[str]:
        """Which of the controllers memory, cpu and pids are missing, so that no group limits them."""
        return [key for key in ("memory", "cpu", "pids") if key not in self._controllers]

    @property
    def measures_usage(self) -> bool:
        """Whether groups count cpu time, memory and processes."""
        # Version 2 counts cpu time without a controller.
        counts_cpu = self.version == 2 or "cpuacct" in self._controllers
        return counts_cpu and not {"memory", "pids"} & set(self.missing_controllers)

    @property
    def folders(self) -> Mapping[str, str]:
        """The directory of the node's group by controller. Version 2 has one, under ""."""
        return self._node_groups

    def _path(self, key: str, group: str) -> str:
        """A group's directory for a controller, "" if the controller is missing."""
        node = self._node_groups.get("" if self.version == 2 else key, "")
        return f"{node}/{group}" if node and group else node

    def make(self, group: str, limits: Mapping[str, int]) -> None:
        """Makes a group with its limits. Raises: OSError."""
        for node in self._node_groups.values():
            if self.version == 2 and not os.path.exists(node):
                # systemd removes the empty groups of a service that has ended.
                cgroupfs.make(node)
                cgroupfs.enable_controllers(node)
            cgroupfs.make(f"{node}/{group}")
            if self.version == 2 and "/" not in group:
                cgroupfs.enable_controllers(f"{node}/{group}")
        # A new group has no limits, but the cpu share of a pod that requests 1000m.
        self.limit(group, {name: value for name, value in limits.items() if value or name == "cpu_request"})

    def limit(self, group: str, limits: Mapping[str, int]) -> None:
        """Sets those given of cpu_request, cpu_limit (thousandths), memory (bytes) and pids. 0: no limit.

        Raises: OSError; EBUSY when more memory is in use than the new limit.
        """
        if not self.version:
            return
        cpu, memory, pids = (self._path(key, group) for key in ("cpu", "memory", "pids"))
        # Memory comes first, so that nothing has changed when it is refused.
        if memory and "memory" in limits:
            self._limit_memory(memory, limits["memory"], group)
        if cpu and "cpu_request" in limits:
            shares = shares_of(limits["cpu_request"])
            if self.version == 2:
                cgroupfs.write_if_exists(f"{cpu}/cpu.weight", str(weight_of(shares)))
            else:
                cgroupfs.write_if_exists(f"{cpu}/cpu.shares", str(shares))
        if cpu and "cpu_limit" in limits:
            quota = limits["cpu_limit"] * _PERIOD_US // 1000
            quota = max(_QUOTA_US_MIN, quota) if quota else 0
            if self.version == 2:
                cgroupfs.write_if_exists(f"{cpu}/cpu.max", f"{quota or 'max'} {_PERIOD_US}")
            else:
                cgroupfs.write_if_exists(f"{cpu}/cpu.cfs_quota_us", str(quota or -1))
        if pids and "pids" in limits:
            cgroupfs.write_if_exists(f"{pids}/pids.max", str(limits["pids"] or "max"))

    def _limit_memory(self, path: str, limit: int, group: str) -> None:
        if self.version == 2:
            # Usage can be above a limit that is in force, which must not block a change of the CPU limit.
            before = cgroupfs.read_number(f"{path}/memory.max")
            is_lowered = limit and (not before or limit < before)
            if is_lowered and cgroupfs.read_number(f"{path}/memory.current") > limit:
                # The kernel would accept the limit, and kill processes at once.
                raise OSError(errno.EBUSY, "more memory is in use")
            cgroupfs.write_if_exists(f"{path}/memory.max", str(limit or "max"))
            if group:
                # Pods with a limit do not swap instead. The node's group may.
                cgroupfs.write_if_exists(f"{path}/memory.swap.max", "0" if limit else "max")
            if "/" in group:
                # The OOM killer ends the whole container: half of one rarely works.
                cgroupfs.write_if_exists(f"{path}/memory.oom.group", "1")
            return
        with_swap = f"{path}/memory.memsw.limit_in_bytes"
        memory = f"{path}/memory.limit_in_bytes"
        # The kernel refuses a limit of memory and swap below that of memory: so raise the first one first.
        raised = not limit or limit > cgroupfs.read_number(memory)
        for file in (with_swap, memory) if raised else (memory, with_swap):
            if group or file == memory:
                cgroupfs.write_if_exists(file, str(limit or -1))

    def join_files(self, group: str) -> list[str]:
        """The files through which a process joins the group (see `join`)."""
        # In version 1 moving a whole process waits for every processor, which takes milliseconds; moving one
        # thread, through `tasks`, does not.
        name = "cgroup.procs" if self.version == 2 else "tasks"
        groups = [f"{node}/{group}" for node in self._node_groups.values()]
        usual = (f"{path}/{name}" for path in (*groups, self.devices_group(group)) if path)
        return list(dict.fromkeys((*usual, *self.hierarchies.join_files(group))))

    def group_of_commands(self, group: str, pid: int) -> str:
        """The group for a command in a container: in version 2 that of its main process, `pid`.

        An init system moves into a child of its group, and gives the children controllers. From then on the
        group itself takes no process.
        """
        if self.version == 2:
            path = cgroupfs.groups_of(f"/proc/{pid}").get("", "")
            if below := path.partition(f"/{group}/")[2]:
                return f"{group}/{below}"
        return group

    def fork(self, group: str) -> tuple[int, list[str]]:
        """Forks: (pid or 0 in the child, files through which the child has still to join the group).

        With clone3 the child starts in a group of version 2. Moving it there later would wait for every
        processor, 10 ms or more. Raises: OSError.
        """
        if self.can_fork_into:
            with contextlib.suppress(OSError):
                return cgroup_fork.fork_into(self._path("", group)), [*self.hierarchies.join_files(group)]
        files = self.join_files(group)
        return os.fork(), files

    def processes(self, group: str) -> list[int]:
        """The living processes in a group and its children."""
        paths = (self._path(key, group) for key in ("pids", "memory", "cpu"))
        found: list[int] = []
        for folder, _, _ in os.walk(next(filter(None, paths), "")):
            found += [int(word) for word in cgroupfs.read(f"{folder}/cgroup.procs").split()]
        return found

    def kill(self, group: str) -> bool:
        """Kills all processes of a group at once, which only version 2 can. Whether that was done.

        In version 1 it forbids new processes, so that killing them one by one comes to an end.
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
        """Thaws a container, because in version 1 a frozen process does not die.

        A volume's copy freezes its group, and a container engine in it freezes groups below that.
        """
        if freezer := self._node_groups.get("freezer"):
            for folder, _, _ in os.walk(f"{freezer}/{group}"):
                with contextlib.suppress(OSError):
                    cgroupfs.write(f"{folder}/freezer.state", "THAWED")

    def oom_kills(self, group: str) -> int:
        """How many of a group's processes the OOM killer has ended."""
        memory = self._path("memory", group)
        if not memory:
            return 0
        name = "memory.events" if self.version == 2 else "memory.oom_control"
        return cgroupfs.read_field(f"{memory}/{name}", "oom_kill")

    def finish(self, group: str) -> bool:
        """Removes the group of a container that has ended. Whether the OOM killer was at work in it."""
        oom_killed = self.oom_kills(group) > 0
        if self.version == 1:
            # A group outlives its removal for a while, and its quota would keep the pod's from being lowered.
            with contextlib.suppress(OSError):
                self.limit(group, {"cpu_limit": 0})
        self.remove(group)
        return oom_killed

    def usage(self, group: str) -> tuple[int, int, int]:
        """(cpu milliseconds, working set in bytes, processes), as the kubelet counts them."""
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
        """Removes a group and its children, whose processes have ended. "": the node's own.

        wait: for processes that are still exiting, at most 0.5 s. Otherwise such a group goes with its pod's.
        """
        seconds = cgroupfs.REMOVE_S if wait else 0
        for node in filter(None, {*self._node_groups.values(), self._devices}):
            cgroupfs.remove(f"{node}/{group}" if group else node, seconds)
        self._share_devices.discard(group)
        self.hierarchies.remove(group, seconds)


def join(files: Iterable[str], oom_score: int) -> None:
    """Moves this process, which has one thread, into its group, and sets its OOM score. Raises: OSError."""
    for file in files:
        cgroupfs.write(file, "0")
    # A score below the spawner's own needs privilege; the container runs without it too.
    with contextlib.suppress(PermissionError):
        cgroupfs.write("/proc/self/oom_score_adj", str(oom_score))


def clear(node_tag: int, proc: str = "/proc/self") -> None:
    """Removes the groups of a dead spawner, wherever it was started. Its processes have ended."""
    name = node_group(node_tag)
    for point in {point for _, point, _ in cgroupfs.mounts(proc, every=True)}:
        for folder, children, _ in os.walk(point):
            if name in children:
                cgroupfs.remove(f"{folder}/{name}", cgroupfs.REMOVE_S)
                children.remove(name)
