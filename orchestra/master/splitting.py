"""Decides whether and when a master becomes several processes. `processes/` is loaded only then."""

import contextlib
import os
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from orchestra.aio.loading import import_in_thread
from orchestra.aio.rpc.http2.server import Http2Server
from orchestra.aio.supervisor import Supervisor
from orchestra.base.log import get_logger
from orchestra.master.parts import MasterParts
from orchestra.objects.kinds import NODE
from orchestra.store.kv.contract import Compacted, Store
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import Range

if TYPE_CHECKING:
    from orchestra.master.control_plane import LeaderRunner

log = get_logger("master")

# Several processes need more processor time for the same work, so they gain only with cores of their own.
_CORES_MIN: Final = 4
_PROCESSES_MAX: Final = 6
# In a cluster of the largest size each process may cache all pods.
_BYTES_EACH: Final = 1 << 30
_CGROUPS: Final = Path("/sys/fs/cgroup")


class Machine(NamedTuple):
    """What the master may use."""

    cores: float
    memory_bytes: int


def processes_for(machine: Machine) -> int:
    """Returns how many processes the master of a large cluster should be."""
    count = min(int(machine.cores), machine.memory_bytes // _BYTES_EACH - 1, _PROCESSES_MAX)
    return count if machine.cores >= _CORES_MIN and count >= 3 else 1


def this_machine(cgroups: Path = _CGROUPS, own: Path = Path("/proc/self/cgroup")) -> Machine:
    """Returns the machine's cores and memory, within this process's affinity and its control groups."""
    cores: list[float] = [len(os.sched_getaffinity(0))]
    memory = [os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")]
    lines = []
    with contextlib.suppress(OSError):
        # A group's name may have spaces, and bytes that are not UTF-8.
        lines = os.fsdecode(own.read_bytes()).split("\n")
    for line in filter(None, lines):
        controllers, _, path = line.partition(":")[2].partition(":")
        group = Path(path.lstrip("/"))
        for folder in (cgroups / controllers / each for each in (group, *group.parents)):
            # Each version of control groups has its own files. "max" and -1 mean no limit.
            cpu = _words(folder / "cpu.max", folder / "cpu.cfs_quota_us", folder / "cpu.cfs_period_us")
            if len(cpu) == 2 and cpu[0].isdecimal():
                cores.append(int(cpu[0]) / int(cpu[1]))
            limits = _words(folder / "memory.max", folder / "memory.limit_in_bytes")
            memory += (int(each) for each in limits if each.isdecimal())
    return Machine(min(cores), min(memory))


def _words(*files: Path) -> list[str]:
    """Returns the words of those files that can be read."""
    words: list[str] = []
    for file in files:
        with contextlib.suppress(OSError):
            words += file.read_text().split()
    return words


async def load_runner(parts: MasterParts) -> "LeaderRunner":
    """Returns the runner of this process's control plane. The first call loads its code, in a thread."""
    if parts.runner is None:
        # Meanwhile a master that is ready to lead should win an election. The runner resets this.
        parts.backend.set_cold(True)
        leading = await import_in_thread("orchestra.master.leader.assembly")
        parts.runner = leading.leader_runner(parts)
    return parts.runner


async def run_control_plane(parts: MasterParts) -> None:
    """Runs the control plane in this process, or in another one as soon as the master is to split."""
    settings = parts.live.value
    store = parts.backend.store
    count = settings.processes or (1 if settings.etcd else processes_for(this_machine()))
    if count > 1 and not isinstance(parts.server.rpc.engine, Http2Server):
        log.warning("this master stays one process with the engine grpcio: unset ORCHESTRA_RPC_ENGINE")
        count = 1
    if count == 1:
        await (await load_runner(parts)).run()
        return
    async with Supervisor("own-plane") as own:
        is_small = (await _count_nodes(store))[0] < settings.split_nodes
        if is_small:
            own.start("control-plane", (await load_runner(parts)).run)
            await _until_nodes(store, settings.split_nodes)
        parent = await import_in_thread("orchestra.master.processes.parent")
        await parent.Parent(parts, count, own.stop if is_small else None).run()


async def _count_nodes(store: Store) -> tuple[int, int]:
    """Returns the number of nodes and its revision. It needs no majority."""
    prefix = NODE.prefix.encode()
    found = await store.range(Range(prefix, prefix_end(prefix), count_only=True, serializable=True))
    return found.count, found.revision


async def _until_nodes(store: Store, wanted: int) -> None:
    prefix = NODE.prefix.encode()
    while True:
        count, revision = await _count_nodes(store)
        if count >= wanted:
            return
        with (
            contextlib.suppress(Compacted),
            store.watch(prefix, prefix_end(prefix), start_revision=revision + 1) as watch,
        ):
            async for batch in watch:
                if any(event.kv.version == 1 for event in batch.events):
                    break
