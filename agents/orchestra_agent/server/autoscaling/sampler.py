"""Reads the CPU and memory counters of autoscaled pods' containers, cheaply enough to do it twice a second.

Each run of a container has its own cgroup.

Source: the kernel's Documentation/admin-guide/{cgroup-v1,cgroup-v2}.
"""

import errno
import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from orchestra.base.clock import Clock
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra_agent.pod_model.lifecycle.states import Phase
from orchestra_agent.pods.registry import PodRegistry
from orchestra_agent.runtime.contract import Runtime
from orchestra_agent.runtime.spawner.control_groups.cgroupfs import read_field
from orchestra_agent.server.autoscaling.load_watch import SAMPLE_NS, ContainerSample, Samples

# The phases in which a container's process runs.
_RUNNING_PHASES: Final = (Phase.RUNNING, Phase.PRE_STOP, Phase.SIGNAL_QUEUED, Phase.STOPPING)
# An idle process hardly allocates. So memory is not read again until the container has used this much CPU.
_BUSY_NS: Final = NS_PER_MS
# memory.stat is expensive to read. It is read again only when the usage has changed by more than this
# fraction of the working set.
_USAGE_CHANGE: Final = 0.02
# Regardless of _BUSY_NS and _USAGE_CHANGE, a sample reads both memory files if memory.stat was last read at
# least this long ago.
_MEMORY_AGE_NS_MAX: Final = 15 * NS_PER_SECOND
# The most containers whose CPU file stays open. The agent may be limited to 1,024 file descriptors.
_OPEN_MAX: Final = 200
# Without cgroups, a sample scans every process of the machine. The sampler then pauses for the scan's
# duration times this factor, up to the maximum below.
_SCAN_PAUSE_FACTOR: Final = 50
_PAUSE_NS_MAX: Final = 2 * NS_PER_SECOND


class CounterFiles(NamedTuple):
    """The files with the counters in one version of cgroups. Each path has {} in place of a cgroup's name."""

    # The file with the CPU time, and the unit of that time.
    cpu: str
    cpu_unit_ns: int
    # The file with the memory usage in bytes, and memory.stat.
    usage: str
    stat: str
    # The field of `stat` with the inactive page cache, which is not part of the working set.
    inactive: str


def find_counter_files(folders: Mapping[str, str]) -> CounterFiles | None:
    """Returns the counter files of containers' cgroups, or None if CPU or memory accounting is missing.

    `folders` maps each cgroup v1 controller, such as "memory", to its directory that contains the pods'
    cgroups. For cgroup v2, it has a single such directory, under the key "".
    """
    if top := folders.get(""):
        if os.path.exists(f"{top}/memory.current"):
            group = f"{top}/{{}}"
            return CounterFiles(
                cpu=f"{group}/cpu.stat",
                cpu_unit_ns=1000,
                usage=f"{group}/memory.current",
                stat=f"{group}/memory.stat",
                inactive="inactive_file",
            )
    elif folders.get("cpuacct") and folders.get("memory"):
        return CounterFiles(
            cpu=folders["cpuacct"] + "/{}/cpuacct.usage",
            cpu_unit_ns=1,
            usage=folders["memory"] + "/{}/memory.usage_in_bytes",
            stat=folders["memory"] + "/{}/memory.stat",
            inactive="total_inactive_file",
        )
    return None


class _NumberFile:
    """A file whose first line ends with a number. Opening it costs several times as much as reading it."""

    __slots__ = ("_fd", "_keeps_open", "_path")

    def __init__(self, path: str, *, keeps_open: bool) -> None:
        self._path = path
        self._keeps_open = keeps_open
        self._fd = -1

    def read(self) -> int:
        if self._fd < 0:
            self._fd = os.open(self._path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            return int(os.pread(self._fd, 64, 0).partition(b"\n")[0].rpartition(b" ")[2])
        finally:
            if not self._keeps_open:
                self.close()

    def close(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1


class ContainerCgroup:
    """Reads the counters of the cgroup of one container run."""

    def __init__(self, counter_files: CounterFiles, name: str, *, keeps_open: bool) -> None:
        self._counter_files = counter_files
        self._name = name
        self._cpu = _NumberFile(counter_files.cpu.replace("{}", name), keeps_open=keeps_open)
        self._usage = _NumberFile(counter_files.usage.replace("{}", name), keeps_open=False)
        # The CPU time when the memory usage was last read, and the working set in bytes at that moment.
        self._cpu_ns = 0
        self._memory = 0
        # When memory.stat was last read, and the memory usage and inactive page cache at that moment.
        self._stat_ns: int | None = None
        self._stat_usage = 0
        self._inactive = 0

    def read(self, now_ns: int) -> tuple[int, int]:
        """Returns the CPU time in ns and the working set in bytes. Raises: OSError if the cgroup is gone."""
        counter_files = self._counter_files
        cpu_ns = self._cpu.read() * counter_files.cpu_unit_ns
        is_old = self._stat_ns is None or now_ns - self._stat_ns >= _MEMORY_AGE_NS_MAX
        if is_old or cpu_ns - self._cpu_ns >= _BUSY_NS:
            usage = self._usage.read()
            if is_old or abs(usage - self._stat_usage) > self._memory * _USAGE_CHANGE:
                self._inactive = read_field(
                    counter_files.stat.replace("{}", self._name), counter_files.inactive
                )
                self._stat_ns = now_ns
                self._stat_usage = usage
            self._cpu_ns = cpu_ns
            self._memory = max(0, usage - self._inactive)
        return cpu_ns, self._memory

    def close(self) -> None:
        """Closes the CPU file, if it was kept open."""
        self._cpu.close()


# A running container: its pod's uid, its name, its run, and its age in nanoseconds.
RunningContainer = tuple[str, str, int, int]


def running_containers(pods: PodRegistry, clock: Clock, uids: Sequence[str]) -> Iterator[RunningContainer]:
    """Yields the running containers of these pods, except ephemeral (debugging) containers."""
    wall_ns = clock.wall_ns()
    for uid in uids:
        # A packed pod has ended, and `get` would unpack it.
        if pods.is_packed(uid):
            continue
        worker = pods.get(uid)
        if worker is not None:
            for each in (*worker.state.init_containers, *worker.state.app_containers):
                if each.phase in _RUNNING_PHASES:
                    yield uid, each.plan.name, each.run, wall_ns - each.started_ns


class NodeSampler:
    """Samples the containers' cgroups, or on a node without cgroups asks the container runtime for the
    usage.
    """

    def __init__(
        self, runtime: Runtime, running: Callable[[Sequence[str]], Iterable[RunningContainer]], clock: Clock
    ) -> None:
        # The time to wait between two samples. It is half a second, unless sampling is slow.
        self.pause_ns = SAMPLE_NS
        self._runtime = runtime
        self._running = running
        self._clock = clock
        self._has_checked_cgroups = False
        self._counter_files: CounterFiles | None = None
        # The cgroups of the last sample, by pod uid, container name and run.
        self._groups: dict[tuple[str, str, int], ContainerCgroup] = {}

    async def sample(self, uids: Sequence[str]) -> Samples:
        """Returns the counters of these pods, by pod uid and container name. Raises: RuntimeFailure."""
        if not self._has_checked_cgroups:
            self._counter_files = find_counter_files(await self._runtime.cgroup_folders())
            self._has_checked_cgroups = True
        return (
            self._from_groups(uids, self._counter_files)
            if self._counter_files
            else await self._from_processes(uids)
        )

    def _from_groups(self, uids: Sequence[str], counter_files: CounterFiles) -> Samples:
        now_ns = self._clock.monotonic_ns()
        ended = set(self._groups)
        found: dict[str, dict[str, ContainerSample]] = {}
        for uid, name, run, age_ns in self._running(uids):
            key = uid, name, run
            ended.discard(key)
            if (group := self._groups.get(key)) is None:
                keeps_open = len(self._groups) < _OPEN_MAX
                group = self._groups[key] = ContainerCgroup(
                    counter_files, f"{uid}/{name}.{run}", keeps_open=keeps_open
                )
            try:
                cpu_ns, memory = group.read(now_ns)
            except OSError as error:
                # The cgroup is removed a moment before the pod's worker learns of the container's exit.
                if error.errno not in (errno.ENOENT, errno.ENODEV):
                    raise
            else:
                found.setdefault(uid, {})[name] = ContainerSample(run, age_ns, cpu_ns, memory)
        for key in ended:
            self._groups.pop(key).close()
        return found

    async def _from_processes(self, uids: Sequence[str]) -> Samples:
        began_ns = self._clock.monotonic_ns()
        usage = await self._runtime.stats()
        pause_ns = (self._clock.monotonic_ns() - began_ns) * _SCAN_PAUSE_FACTOR
        self.pause_ns = min(max(SAMPLE_NS, pause_ns), _PAUSE_NS_MAX)
        found: dict[str, dict[str, ContainerSample]] = {}
        for uid, name, run, age_ns in self._running(uids):
            used = usage.get(f"{uid}/{name}/{run}")
            if used is not None and used.processes > 0:
                cpu_ns = used.cpu_millis_total * NS_PER_MS
                found.setdefault(uid, {})[name] = ContainerSample(run, age_ns, cpu_ns, used.memory_bytes)
        return found
