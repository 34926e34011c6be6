"""Reads the cumulative counters of the node, its pods and their containers, when somebody requests them.

Each `Counters` message describes the node, a pod, a container, a network interface, a block device or a
volume. A value that the kernel does not provide is left out.

Source: the kernel's Documentation/admin-guide/{cgroup-v1,cgroup-v2}, and proc(5).
"""

import asyncio
import contextlib
import os
from collections.abc import Callable, Hashable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.pb.metrics_v1_pb2 import SUMMARY, TOTALS, Counters, Detail
from orchestra_agent.node import facts
from orchestra_agent.pod_model.lifecycle.plans import container_of
from orchestra_agent.pod_model.spec.resources import container_limits, limits_of_pod
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.pods.registry import PodRegistry
from orchestra_agent.runtime.contract import ResourceLimits, ResourceUsage, RuntimeFailure
from orchestra_agent.runtime.spawner.control_groups.cgroupfs import read, read_number
from orchestra_agent.server.monitoring.interfaces import NET_DEV_PATH, interface_counters
from orchestra_agent.server.monitoring.slow_readings import SlowReadings
from orchestra_agent.server.monitoring.volume_usage import VolumeMeter
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.files.disk_use import DiskUse, disk_use

if TYPE_CHECKING:
    from orchestra_agent.pods.worker import PodWorker

_TICK_NS: Final = NS_PER_SECOND // os.sysconf("SC_CLK_TCK")
# The fields of cpu.stat that are the same in cgroup v1 and v2.
_PERIODS: Final = {"nr_periods": ("periods", 1), "nr_throttled": ("throttled_periods", 1)}
# For each file of a cgroup: {field in the file: (key in `Counters.values`, multiplier)}. The multiplier
# converts the unit, such as microseconds to nanoseconds. The field "" is for a file that has only a number.
_CGROUP_V2_FIELDS: Final = {
    "cpu.stat": {
        "user_usec": ("user_ns", 1000),
        "system_usec": ("system_ns", 1000),
        "throttled_usec": ("throttled_ns", 1000),
        **_PERIODS,
    },
    "memory.current": {"": ("usage_bytes", 1)},
    "memory.stat": {
        "anon": ("rss_bytes", 1),
        "file": ("cache_bytes", 1),
        "file_mapped": ("mapped_bytes", 1),
        "pgfault": ("page_faults", 1),
        "pgmajfault": ("major_page_faults", 1),
    },
    "memory.events": {"oom_kill": ("oom_kills", 1), "max": ("limit_hits", 1)},
    "memory.peak": {"": ("peak_bytes", 1)},
    "memory.swap.current": {"": ("swap_bytes", 1)},
}
_CGROUP_V1_FIELDS: Final = {
    "cpuacct.stat": {"user": ("user_ns", _TICK_NS), "system": ("system_ns", _TICK_NS)},
    "cpu.stat": {"throttled_time": ("throttled_ns", 1), **_PERIODS},
    "memory.usage_in_bytes": {"": ("usage_bytes", 1)},
    "memory.stat": {
        "total_rss": ("rss_bytes", 1),
        "total_cache": ("cache_bytes", 1),
        "total_mapped_file": ("mapped_bytes", 1),
        "total_swap": ("swap_bytes", 1),
        "total_pgfault": ("page_faults", 1),
        "total_pgmajfault": ("major_page_faults", 1),
    },
    "memory.oom_control": {"oom_kill": ("oom_kills", 1)},
    "memory.failcnt": {"": ("limit_hits", 1)},
    "memory.max_usage_in_bytes": {"": ("peak_bytes", 1)},
}
# The keys in `Counters.values` for the fields of io.stat, which only cgroup v2 has.
_IO_FIELDS: Final = {"rbytes": "read_bytes", "wbytes": "written_bytes", "rios": "reads", "wios": "writes"}
# The resources with pressure stall information (PSI). A pod has it only with cgroup v2.
_PRESSURE_RESOURCES: Final = ("cpu", "memory", "io")
# The period of a CPU limit, in microseconds.
_CPU_PERIOD_US: Final = 100_000
# Like _CGROUP_V2_FIELDS, for the files about the whole machine.
_NODE_FIELDS: Final = {
    "/proc/meminfo": {"MemFree:": ("free_bytes", 1024), "AnonPages:": ("rss_bytes", 1024)},
    "/proc/vmstat": {"pgfault": ("page_faults", 1), "pgmajfault": ("major_page_faults", 1)},
}


class CounterReader:
    """Reads the counters of one node, and caches the disk usage of its pods."""

    def __init__(self, context: WorkerContext, pods: PodRegistry, volumes: VolumeMeter) -> None:
        self._context = context
        self._pods = pods
        self._volumes = volumes
        self._disk_use = SlowReadings[DiskUse]()

    async def read(self, detail: Detail.ValueType, *, with_disks: bool) -> list[Counters]:
        """Returns the counters, with those of the node first. Raises: RuntimeFailure.

        `detail` is one of three levels. TOTALS gives the node's counters, and the CPU time, memory and number
        of processes of each pod and container. COUNTERS adds the cgroups' statistics, disk usage and network
        interfaces. SUMMARY also adds the pods' ephemeral storage and volumes, and the `systemContainers` of
        /stats/summary: kubelet, runtime and pods. Without `with_disks`, no folder or volume is measured.
        """
        context = self._context
        usage = await context.runtime.stats()
        node = Counters(values=_node_counters(context.settings.data_dir))
        workers = self._pods.active_workers()
        cgroups: list[_Cgroup] = []
        for worker in workers:
            await yield_if_due()
            cgroups += _pod_cgroups(worker, usage)
        found = [node, *(each.counters for each in cgroups)]
        if detail == TOTALS:
            return found
        pods = [each for each in cgroups if not each.counters.container]
        for pod in pods:
            await yield_if_due()
            network = pod.worker.network
            if network.has_own_namespace:
                # The pod may have ended meanwhile.
                with contextlib.suppress(RuntimeFailure, OSError):
                    table = await network.call_in_namespace(partial(read, NET_DEV_PATH))
                    found += interface_counters(pod.worker.uid, table)
        found += interface_counters(uid="", text=read(NET_DEV_PATH))
        found += await asyncio.to_thread(_add_details, cgroups, await context.runtime.cgroup_folders())
        is_summary = detail == SUMMARY
        if is_summary:
            found += await _system_containers(context, node)
            found.append(_all_pods([each.counters for each in pods], node))
        if with_disks:
            volumes, _ = await asyncio.gather(
                self._volumes.of_pods(workers if is_summary else (), only_claims=False),
                self._add_disk_use([each for each in cgroups if is_summary or each.counters.container]),
            )
            for each in volumes:
                values = {f"volume_{key}": n for key, n in each.stats._asdict().items() if n is not None}
                found.append(
                    Counters(uid=each.pod.metadata.uid, volume=each.name, claim=each.claim, values=values)
                )
        return found

    async def _add_disk_use(self, cgroups: "list[_Cgroup]") -> None:
        jobs: dict[Hashable, Callable[[], DiskUse]] = {
            (each.name, folder): job for each in cgroups for folder, job in each.folders.items()
        }
        measured = await self._disk_use.read(jobs)
        for each in cgroups:
            for folder in each.folders:
                used = measured.get((each.name, folder))
                if used is not None:
                    each.counters.values[f"{folder}_bytes"] = used.size
                    each.counters.values[f"{folder}_inodes"] = used.files


class _Cgroup(NamedTuple):
    """A running container or pod that is being measured."""

    worker: "PodWorker"
    counters: Counters
    # The path of its cgroup, below the cgroup of all pods.
    name: str
    # The functions that measure its folders. The result of the one under "logs", for example, becomes the
    # values "logs_bytes" and "logs_inodes".
    folders: Mapping[str, Callable[[], DiskUse]]


def _pod_cgroups(worker: "PodWorker", usage: Mapping[str, ResourceUsage]) -> Iterator[_Cgroup]:
    """Yields the totals of a pod's running containers and, if it has any, those of the pod."""
    uid = worker.uid
    container_usages = []
    # The granted requests and limits differ from those in the API while an in-place resize is pending.
    allocated = worker.resizer.allocated()
    for state in worker.state.containers:
        name = state.plan.name
        run = state.run
        used = usage.get(worker.runner.name(name, run))
        if used is None:
            continue
        container_usages.append(used)
        counters = Counters(uid=uid, container=name, values=_totals(used))
        counters.values["started_ns"] = state.started_ns
        _add_limits(counters, container_limits(allocated, container_of(allocated, name)))
        folders = {
            "rootfs": partial(_written_files_use, worker.directory, name, run),
            "logs": partial(_log_use, worker.directory, name),
        }
        yield _Cgroup(worker, counters, f"{uid}/{name}.{run}", folders)
    if container_usages:
        # The runtime reports a whole pod's usage only if the node has cgroups. Otherwise sum its containers.
        totals = _totals(usage[uid]) if uid in usage else _totals(*container_usages)
        metadata = allocated.metadata
        counters = Counters(uid=uid, namespace=metadata.namespace, name=metadata.name, values=totals)
        # The limit on processes is irrelevant here.
        _add_limits(counters, limits_of_pod(allocated, pids=0))
        yield _Cgroup(worker, counters, uid, {"ephemeral": worker.directory.disk_use})


def _written_files_use(directory: PodDirectory, container: str, run: int) -> DiskUse:
    return _folder_use(directory.written_files(container, run))


def _log_use(directory: PodDirectory, container: str) -> DiskUse:
    return _folder_use(directory.logs / container)


def _folder_use(folder: Path) -> DiskUse:
    """Measures a folder. Raises: OSError if it is missing, as a container without an image has no layer."""
    folder.stat()
    return disk_use(folder)


async def _system_containers(context: WorkerContext, node: Counters) -> list[Counters]:
    """Returns system containers: `kubelet` (this agent) and `runtime` (the spawner)."""
    found = []
    for name, pid in (("kubelet", os.getpid()), ("runtime", await context.runtime.process_id())):
        if text := read(f"/proc/{pid}/stat"):
            values = _process_counters(text, node.values["started_ns"])
            found.append(Counters(container=name, values=values))
    return found


def _process_counters(stat: str, boot_ns: int) -> dict[str, int]:
    """Parses the text of /proc/PID/stat. `boot_ns` is the machine's boot time in Unix nanoseconds."""
    # proc(5) numbers the fields from 1. The second is the program's name, which may contain spaces. The
    # others here are minflt (10), majflt (12), utime (14), stime (15), starttime (22) and rss (24).
    fields = dict(enumerate(stat.rpartition(")")[2].split(), start=3))
    resident = int(fields[24]) * os.sysconf("SC_PAGE_SIZE")
    return {
        "page_faults": int(fields[10]) + int(fields[12]),
        "major_page_faults": int(fields[12]),
        "cpu_ns": (int(fields[14]) + int(fields[15])) * _TICK_NS,
        "started_ns": boot_ns + int(fields[22]) * _TICK_NS,
        **dict.fromkeys(("usage_bytes", "working_set_bytes", "rss_bytes"), resident),
    }


def _all_pods(pods: list[Counters], node: Counters) -> Counters:
    """Returns the counters of the system container `pods`, which is the sum of all running pods."""
    keys = ("cpu_ns", "usage_bytes", "working_set_bytes", "rss_bytes", "page_faults", "major_page_faults")
    values = {key: sum(pod.values.get(key, 0) for pod in pods) for key in keys}
    return Counters(container="pods", values={**values, "started_ns": node.values["started_ns"]})


def _add_limits(counters: Counters, limits: ResourceLimits) -> None:
    values = counters.values
    values["limit_bytes"] = limits.memory
    if limits.memory:
        values["available_bytes"] = max(0, limits.memory - values["working_set_bytes"])
    # cAdvisor reports a CPU request as cgroup v1's shares, of which a core has 1024 and the minimum is 2.
    values["cpu_shares"] = max(2, limits.cpu_request * 1024 // 1000)
    values["cpu_period_us"] = _CPU_PERIOD_US
    if limits.cpu_limit:
        values["cpu_quota_us"] = limits.cpu_limit * _CPU_PERIOD_US // 1000


def _totals(*usages: ResourceUsage) -> dict[str, int]:
    return {
        "cpu_ns": sum(each.cpu_millis_total for each in usages) * NS_PER_MS,
        "working_set_bytes": sum(each.memory_bytes for each in usages),
        "processes": sum(each.processes for each in usages),
    }


def _node_counters(data_dir: Path) -> dict[str, int]:
    total, available = facts.total_and_available_memory()
    disk = os.statvfs(data_dir)
    values = {
        "cores": facts.cpu_count(),
        "memory_bytes": total,
        "available_bytes": available,
        "working_set_bytes": total - available,
        "fs_capacity_bytes": disk.f_blocks * disk.f_frsize,
        "fs_available_bytes": disk.f_bavail * disk.f_frsize,
        "fs_bytes": (disk.f_blocks - disk.f_bfree) * disk.f_frsize,
        "fs_inodes": disk.f_files,
        "fs_inodes_free": disk.f_ffree,
        "fs_inodes_used": disk.f_files - disk.f_ffree,
    }
    for file, fields in _NODE_FIELDS.items():
        for line in read(file).splitlines():
            word, number = line.split()[:2]
            if word in fields:
                key, factor = fields[word]
                values[key] = int(number) * factor
    values["usage_bytes"] = total - values.pop("free_bytes", available)
    for resource in _PRESSURE_RESOURCES:
        values.update(pressure_counters(resource, read(f"/proc/pressure/{resource}")))
    if pids_max := read_number("/proc/sys/kernel/pid_max"):
        values["pids_max"] = pids_max
    if load := read("/proc/loadavg").split():
        values["threads"] = int(load[3].partition("/")[2])
    for line in read("/proc/stat").splitlines():
        word, *numbers = line.split()
        if word == "cpu":
            user, nice, system, _, _, irq, soft_irq = map(int, numbers[:7])
            values["cpu_ns"] = (user + nice + system + irq + soft_irq) * _TICK_NS
        elif word == "btime":
            values["started_ns"] = int(numbers[0]) * NS_PER_SECOND
    return values


def _add_details(cgroups: list[_Cgroup], cgroup_folders: Mapping[str, str]) -> list[Counters]:
    """Adds the cgroups' statistics to their counters, and returns the counters of block devices. It blocks.

    `cgroup_folders` has the directory of the cgroup that contains all pods' cgroups. With cgroup v1 there is
    one for each controller, such as "memory". With v2 there is only one, under the key "".
    """
    devices: list[Counters] = []
    for cgroup in cgroups:
        counters = cgroup.counters
        for file, fields in (_CGROUP_V2_FIELDS if "" in cgroup_folders else _CGROUP_V1_FIELDS).items():
            pods_cgroup = cgroup_folders.get("") or cgroup_folders.get(file.partition(".")[0])
            if not pods_cgroup:
                continue
            for line in read(f"{pods_cgroup}/{cgroup.name}/{file}").splitlines():
                field, _, number = line.rpartition(" ")
                if field in fields:
                    key, factor = fields[field]
                    counters.values[key] = int(number) * factor
        # Clients of /stats/summary expect these two values, but only a cgroup memory controller provides
        # them. Without one, use the working set, which the container runtime always reports.
        for key in ("usage_bytes", "rss_bytes"):
            counters.values.setdefault(key, counters.values["working_set_bytes"])
        if "" in cgroup_folders:
            folder = f"{cgroup_folders['']}/{cgroup.name}"
            devices += device_counters(counters, read(f"{folder}/io.stat"))
            for resource in _PRESSURE_RESOURCES:
                counters.values.update(pressure_counters(resource, read(f"{folder}/{resource}.pressure")))
    return devices


def pressure_counters(resource: str, text: str) -> dict[str, int]:
    """Parses pressure stall information, with lines like `some avg10=0.25 avg60=0.10 avg300=0.02 total=97`.

    The averages become hundredths of a percent, and the total becomes nanoseconds.
    """
    values = {}
    for line in text.splitlines():
        scope, *words = line.split()
        for word in words:
            field, _, number = word.partition("=")
            if field == "total":
                values[f"psi_{resource}_{scope}_ns"] = int(number) * 1000
            else:
                values[f"psi_{resource}_{scope}_{field}"] = round(float(number) * 100)
    return values


def device_counters(owner: Counters, io_stat: str) -> Iterator[Counters]:
    """Parses the io.stat of a pod or a container, whose lines are like `8:0 rbytes=4096 wbytes=0 rios=1`."""
    for line in io_stat.splitlines():
        words = line.split()
        fields = dict(word.partition("=")[::2] for word in words)
        values = {key: int(fields[field]) for field, key in _IO_FIELDS.items() if field in fields}
        if values:
            # Some kernels omit the line break after a device without fields, so the last device counts.
            number = [word for word in words if "=" not in word][-1]
            yield Counters(
                uid=owner.uid, container=owner.container, device=_device_path(number), values=values
            )


def _device_path(number: str) -> str:
    """Returns the path of the block device MAJOR:MINOR, or that number if the device is gone."""
    try:
        return f"/dev/{os.path.basename(os.readlink(f'/sys/dev/block/{number}'))}"
    except OSError:
        return number
