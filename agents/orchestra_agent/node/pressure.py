"""Node-pressure eviction: measures the machine, checks the thresholds, and ranks the pods to evict.

A `settings` parameter has the user's thresholds from `parse_thresholds`. A signal for which the user has set
none gets a default threshold.

Source: Kubernetes, "Node-pressure Eviction"; pkg/kubelet/eviction (thresholds, ranking, messages).
"""

import os
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path

from orchestra.base.errors import UsageError
from orchestra.base.system.disk_space import BYTES_THRESHOLD, INODES_THRESHOLD, capped_percentage
from orchestra.objects.pods.resources import pod_amounts
from orchestra.objects.pods.static_pods import is_static
from orchestra.objects.quantity import parse_quantity, quantity_of_bytes
from orchestra.pb import core
from orchestra_agent.node.facts import total_and_available_memory

MIB = 1 << 20
# Pods with at least this priority are critical and never evicted.
CRITICAL_PRIORITY = 2_000_000_000


class EvictionSignal(Enum):
    """The kubelet's eviction signals."""

    MEMORY = "memory.available"
    DISK = "nodefs.available"
    INODES = "nodefs.inodesFree"
    PIDS = "pid.available"


# The default thresholds, as (percentage of the capacity, maximum amount). For example, memory's is 15%, but
# at most 100 MiB. Kubernetes always demands 100 MiB, which would be too much for small machines. Available
# memory includes the cached code of running programs, so a machine stalls long before it has none.
_DEFAULTS: Mapping[EvictionSignal, tuple[int, int]] = {
    EvictionSignal.MEMORY: (15, 100 * MIB),
    EvictionSignal.DISK: BYTES_THRESHOLD,
    EvictionSignal.INODES: INODES_THRESHOLD,
    EvictionSignal.PIDS: (5, 500),
}
_RESOURCES = {
    EvictionSignal.MEMORY: "memory",
    EvictionSignal.DISK: "ephemeral-storage",
    EvictionSignal.INODES: "inodes",
    EvictionSignal.PIDS: "pids",
}


@dataclass(frozen=True, slots=True)
class PressureReading:
    """The machine's capacity, and how much of it is available."""

    capacity: Mapping[EvictionSignal, int]
    available: Mapping[EvictionSignal, int]


def pids_max(proc: Path = Path("/proc/sys/kernel")) -> int:
    """Returns the limit on processes and threads. On small machines threads-max is lower than pid_max.

    Source: proc(5), pid_max and threads-max.
    """
    return min(int((proc / name).read_text()) for name in ("pid_max", "threads-max"))


def measure(data_dir: Path) -> PressureReading:
    """Reads the machine's capacity and what is available. `nodefs` is the file system of `data_dir`."""
    total, free = total_and_available_memory()
    disk = os.statvfs(data_dir)
    pids = pids_max()
    # The fourth word has the form RUNNING/TOTAL, and counts threads.
    threads = int(Path("/proc/loadavg").read_text().split()[3].partition("/")[2])
    return PressureReading(
        {
            EvictionSignal.MEMORY: total,
            EvictionSignal.DISK: disk.f_blocks * disk.f_frsize,
            EvictionSignal.INODES: disk.f_files,
            EvictionSignal.PIDS: pids,
        },
        {
            EvictionSignal.MEMORY: free,
            EvictionSignal.DISK: disk.f_bavail * disk.f_frsize,
            EvictionSignal.INODES: disk.f_favail,
            EvictionSignal.PIDS: pids - threads,
        },
    )


def parse_thresholds(words: Iterable[str]) -> dict[EvictionSignal, str]:
    """Parses thresholds such as `memory.available<100Mi` and `nodefs.available<10%`. Raises: UsageError."""
    found = {}
    for word in words:
        name, less, amount = word.partition("<")
        try:
            signal = EvictionSignal(name)
            parse_quantity(amount.removesuffix("%"))
        except ValueError:
            known = ", ".join(signal.value for signal in EvictionSignal)
            raise UsageError(
                f'"{word}" is not a threshold: use one of {known}, then < and a quantity or a percentage: '
                "memory.available<100Mi, nodefs.available<10%"
            ) from None
        if not less:
            raise UsageError(f'"{word}" has no quantity: use {name}<100Mi or {name}<10%')
        found[signal] = amount
    return found


def threshold(signal: EvictionSignal, settings: Mapping[EvictionSignal, str], capacity: int) -> int:
    """Returns the amount that must stay available.

    It is 0 if `capacity` is 0. A file system without a limit on inodes reports an inode capacity of 0.
    """
    text = settings.get(signal)
    if not capacity:
        return 0
    if text is None:
        return capped_percentage(capacity, _DEFAULTS[signal])
    if text.endswith("%"):
        # `milli` returns the percentage times 1000.
        return capacity * parse_quantity(text[:-1]).milli() // 100_000
    return parse_quantity(text).value()


def disk_thresholds(path: Path, settings: Mapping[EvictionSignal, str]) -> tuple[int, int]:
    """The bytes and inodes that have to be available on the disk of a path. Raises: OSError."""
    disk = os.statvfs(path)
    size = disk.f_blocks * disk.f_frsize
    free_bytes = threshold(EvictionSignal.DISK, settings, size)
    free_inodes = threshold(EvictionSignal.INODES, settings, disk.f_files)
    return free_bytes, free_inodes


@dataclass(frozen=True, slots=True)
class Shortage:
    """A threshold that is met: less is available than it demands."""

    signal: EvictionSignal
    threshold: int
    available: int

    @property
    def resource(self) -> str:
        """The resource's name in messages."""
        return _RESOURCES[self.signal]


def shortages(
    reading: PressureReading, settings: Mapping[EvictionSignal, str], percent: int = 100
) -> list[Shortage]:
    """Returns the thresholds that are met, with memory first because it is the most urgent.

    `percent` scales all thresholds. For example, 120 treats a threshold of 100 MiB as one of 120 MiB.
    """
    found = []
    for signal in EvictionSignal:
        needed = threshold(signal, settings, reading.capacity[signal]) * percent // 100
        if reading.available[signal] < needed:
            found.append(Shortage(signal, needed, reading.available[signal]))
    return found


@dataclass(frozen=True, slots=True)
class Candidate:
    """A pod that could be evicted, with its usage and request of the resource that is short."""

    uid: str
    priority: int
    used: int
    requested: int
    # The name, the usage and the request of each container.
    containers: tuple[tuple[str, int, int], ...] = field(default=())


def request_of(pod: core.Pod, resource: str) -> int:
    """Returns how much of a resource a pod requests, including `spec.overhead`.

    If the pod requests none of it apart from the overhead, the result is 0.
    Source: Kubernetes' GetResourceRequestQuantity.
    """
    without_overhead = core.PodSpec(
        initContainers=pod.spec.initContainers, containers=pod.spec.containers, resources=pod.spec.resources
    )
    return pod_amounts(pod.spec)[resource] if pod_amounts(without_overhead).get(resource) else 0


def is_never_evicted(pod: core.Pod) -> bool:
    """Whether the pod is critical, as Kubernetes defines it: it has a system priority, or is a static pod."""
    return pod.spec.priority >= CRITICAL_PRIORITY or is_static(pod)


def victim(candidates: Iterable[Candidate]) -> Candidate | None:
    """Returns the pod to evict, ranked as by the kubelet.

    Pods that exceed their request come first, then those with a lower priority, then those with a larger
    excess. A critical pod is never chosen, nor is one that uses none of the resource.
    """
    evictable = [each for each in candidates if each.priority < CRITICAL_PRIORITY and each.used]
    return min(
        evictable,
        key=lambda each: (each.used <= each.requested, each.priority, each.requested - each.used),
        default=None,
    )


def is_worth_stopping(pod: Candidate, shortage: Shortage) -> bool:
    """Returns whether evicting a pod would relieve a full disk enough.

    Call it only for a pod with PersistentVolumeClaims. Such a pod may be unable to run on another node, and
    its volumes stay on the disk. So it has to free at least a tenth of the amount by which the disk is below
    the threshold. What it frees is `pod.used`: its logs, writable layers and emptyDirs.
    """
    return pod.used * 10 >= shortage.threshold - shortage.available


def _format_amount(signal: EvictionSignal, amount: int) -> str:
    if signal in (EvictionSignal.INODES, EvictionSignal.PIDS):
        return str(amount)
    # Rounded up to KiB.
    return str(quantity_of_bytes(-(-amount // 1024) * 1024))


def message(shortage: Shortage, chosen: Candidate) -> str:
    """Returns the kubelet's eviction message: which resource ran out, and how much the containers used."""
    signal = shortage.signal
    parts = [
        f"The node was low on resource: {shortage.resource}. "
        f"Threshold quantity: {_format_amount(signal, shortage.threshold)}, "
        f"available: {_format_amount(signal, shortage.available)}. "
    ]
    parts += [
        f"Container {name} was using {_format_amount(signal, used)}, "
        f"request is {_format_amount(signal, requested)}, has larger consumption of {shortage.resource}. "
        for name, used, requested in chosen.containers
        if used > requested
    ]
    return "".join(parts)
