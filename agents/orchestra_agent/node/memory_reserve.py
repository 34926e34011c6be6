"""Keeps the pods of a small machine from taking the memory that caches the code of all other programs.

The kernel kills a process only after it has dropped all cached files. With a slow disk, the agent and a
master then spend minutes reading their own code again and again, and the agent cannot even evict the pod. So
the cgroup of all pods is limited to what the pods use plus what is available, less a *reserve*. A pod that
grows faster than the agent can evict it runs into that limit, which stalls only pods.

The limit follows the memory use of the machine's other programs.
"""

from collections.abc import Mapping
from typing import Final

from orchestra_agent.node.pressure import MIB, EvictionSignal, PressureReading, threshold
from orchestra_agent.runtime.spawner.control_groups import cgroupfs

# The limit is not changed by less than this.
_STEP_BYTES: Final = 4 * MIB
# The entries of memory.stat that count as available.
_RECLAIMABLE_V1: Final = ("total_active_file", "total_inactive_file")
_RECLAIMABLE_V2: Final = ("active_file", "inactive_file", "slab_reclaimable")


def unreclaimable_bytes(folders: Mapping[str, str]) -> int | None:
    """Returns a cgroup's memory without its caches, or None if the kernel does not count it.

    `folders` has the cgroup's directory by controller, or under "" for cgroup v2.
    """
    is_v2 = "" in folders
    folder = folders.get("" if is_v2 else "memory")
    lines = cgroupfs.read(f"{folder}/memory.stat").splitlines() if folder else []
    if not lines:
        return None
    names = _RECLAIMABLE_V2 if is_v2 else _RECLAIMABLE_V1
    cached = sum(int(amount) for name, amount in map(str.split, lines) if name in names)
    used = cgroupfs.read_number(f"{folder}/memory.current" if is_v2 else f"{folder}/memory.usage_in_bytes")
    return max(0, used - cached)


def next_limit(
    reading: PressureReading, settings: Mapping[EvictionSignal, str], pods_bytes: int, limit: int
) -> int:
    """Returns the memory limit for all pods, given their `unreclaimable_bytes` and their current `limit`.

    `settings` has the user's eviction thresholds. The reserve is below the threshold, so that a pod is
    evicted when the pods are at their limit.
    """
    signal = EvictionSignal.MEMORY
    total = reading.capacity[signal]
    reserve = min(threshold(signal, settings, total), threshold(signal, {}, total)) * 3 // 4
    spare = reading.available[signal] - reserve
    # If another program has taken the reserve, eviction chooses the pod that has to go, and not the kernel.
    if not reserve or spare < _STEP_BYTES or abs(pods_bytes + spare - limit) < _STEP_BYTES:
        return limit
    return pods_bytes + spare
