"""Reads the counters of the followed pods' containers on a real node, cheaply enough to do it twice a second.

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
from orchestra_agent.server.autoscaling.load_watch import SAMPLE_NS, Sample, Samples

_RUNS: Final = (Phase.RUNNING, Phase.PRE_STOP, Phase.SIGNAL_QUEUED, Phase.STOPPING)
# Memory does not grow without cpu time, so a container that has used less than this keeps its last value.
_BUSY_NS: Final = NS_PER_MS
# memory.stat is the expensive file. It is read when the usage has changed by this part since the last time.
_USAGE_CHANGE: Final = 0.02
# Whatever the two rules above say, the working set is never older than this.
_MEMORY_AGE_NS_MAX: Final = 15 * NS_PER_SECOND
# So many containers keep a file open. The agent may have only 1,024 descriptors.
_OPEN_MAX: Final = 200
# Without control groups, a sample looks at every process of the machine. That gets a fiftieth of the time.
_SCAN_PAUSES: Final = 50
_PAUSE_NS_MAX: Final = 2 * NS_PER_SECOND


class Layout(NamedTuple):
    """Where one version of control groups has the counters. Each path has {} in the place of a group."""

    cpu: str
    cpu_unit_ns: int
    usage: str
    stat: str
    # The field of `stat` with the page cache that does not count to the working set.
    inactive: str


def layout_of(folders: Mapping[str, str]) -> Layout | None:
    """The layout below the node's control groups. None if they do not count both cpu time and memory."""
    if top := folders.get(""):
        if os.path.exists(f"{top}/memory.current"):
            group = f"{top}/{{}}"
            files = f"{group}/memory.current", f"{group}/memory.stat"
            return Layout(f"{group}/cpu.stat", 1000, *files, "inactive_file")
    elif (cpu := folders.get("cpuacct")) and (memory := folders.get("memory")):
        files = f"{memory}/{{}}/memory.usage_in_bytes", f"{memory}/{{}}/memory.stat"
        return Layout(f"{cpu}/{{}}/cpuacct.usage", 1, *files, "total_inactive_file")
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


class Group:
    """The control group of one run of a container."""

    def __init__(self, layout: Layout, name: str, *, keeps_open: bool) -> None:
        self._layout = layout
        self._name = name
        self._cpu = _NumberFile(layout.cpu.replace("{}", name), keeps_open=keeps_open)
        self._usage = _NumberFile(layout.usage.replace("{}", name), keeps_open=False)
        # The cpu's counter when the usage was last read, and the working set then.
        self._cpu_ns = self._memory = 0
        # When memory.stat was last read, the usage then, and its field.
        self._stat_ns: int | None = None
        self._stat_usage = self._inactive = 0

    def read(self, now_ns: int) -> tuple[int, int]:
        """Returns the cpu time and the working set. Raises: OSError when the container has ended."""
        layout = self._layout
        cpu_ns = self._cpu.read() * layout.cpu_unit_ns
        is_old = self._stat_ns is None or now_ns - self._stat_ns >= _MEMORY_AGE_NS_MAX
        if is_old or cpu_ns - self._cpu_ns >= _BUSY_NS:
            usage = self._usage.read()
            if is_old or abs(usage - self._stat_usage) > self._memory * _USAGE_CHANGE:
                self._inactive = read_field(layout.stat.replace("{}", self._name), layout.inactive)
                self._stat_ns = now_ns
                self._stat_usage = usage
            self._cpu_ns = cpu_ns
            self._memory = max(0, usage - self._inactive)
        return cpu_ns, self._memory

    def close(self) -> None:
        """Closes the file that it has kept open."""
        self._cpu.close()


# A running container: its pod's uid, its name, its run and its age.
Running = tuple[str, str, int, int]


def running_in(pods: PodRegistry, clock: Clock, uids: Sequence[str]) -> Iterator[Running]:
    """Yields the running containers of some pods. Debug containers are no load, and are left out."""
    wall_ns = clock.wall_ns()
    for uid in uids:
        if not pods.is_packed(uid) and (worker := pods.get(uid)) is not None:
            for each in (*worker.state.init_containers, *worker.state.app_containers):
                if each.phase in _RUNS:
                    yield uid, each.plan.name, each.run, wall_ns - each.started_ns


class NodeSampler:
    """A Sampler that reads control groups. Without them, it asks the runtime to add up processes."""

    def __init__(
        self, runtime: Runtime, running: Callable[[Sequence[str]], Iterable[Running]], clock: Clock
    ) -> None:
        self.pause_ns = SAMPLE_NS
        self._runtime = runtime
        self._running = running
        self._clock = clock
        self._has_looked = False
        self._layout: Layout | None = None
        # By pod, container and run. Bound: those of the last sample.
        self._groups: dict[tuple[str, str, int], Group] = {}

    async def sample(self, uids: Sequence[str]) -> Samples:
        """Reads the counters. Raises: RuntimeFailure."""
        if not self._has_looked:
            self._layout = layout_of(await self._runtime.cgroup_folders())
            self._has_looked = True
        return self._from_groups(uids, self._layout) if self._layout else await self._from_processes(uids)

    def _from_groups(self, uids: Sequence[str], layout: Layout) -> Samples:
        now_ns = self._clock.monotonic_ns()
        ended = set(self._groups)
        found: dict[str, dict[str, Sample]] = {}
        for uid, name, run, age_ns in self._running(uids):
            key = uid, name, run
            ended.discard(key)
            if (group := self._groups.get(key)) is None:
                keeps_open = len(self._groups) < _OPEN_MAX
                group = self._groups[key] = Group(layout, f"{uid}/{name}.{run}", keeps_open=keeps_open)
            try:
                cpu_ns, memory = group.read(now_ns)
            except OSError as error:
                # The group goes a moment before the pod's worker hears of the exit.
                if error.errno not in (errno.ENOENT, errno.ENODEV):
                    raise
            else:
                found.setdefault(uid, {})[name] = Sample(run, age_ns, cpu_ns, memory)
        for key in ended:
            self._groups.pop(key).close()
        return found

    async def _from_processes(self, uids: Sequence[str]) -> Samples:
        began_ns = self._clock.monotonic_ns()
        usage = await self._runtime.stats()
        pause_ns = (self._clock.monotonic_ns() - began_ns) * _SCAN_PAUSES
        self.pause_ns = min(max(SAMPLE_NS, pause_ns), _PAUSE_NS_MAX)
        found: dict[str, dict[str, Sample]] = {}
        for uid, name, run, age_ns in self._running(uids):
            used = usage.get(f"{uid}/{name}/{run}")
            if used is not None and used.processes:
                cpu_ns = used.cpu_millis_total * NS_PER_MS
                found.setdefault(uid, {})[name] = Sample(run, age_ns, cpu_ns, used.memory_bytes)
        return found
