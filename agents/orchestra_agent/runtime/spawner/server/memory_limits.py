"""Enforces containers' memory limits where the kernel has no memory controller, as on a Raspberry Pi.

The spawner measures what a container's processes use, and kills a container that is over its limit as the OOM
killer would. It counts what the kernel cannot drop: anonymous memory, shared memory and swap. It does not
count cached files, or addresses that are only reserved.

Reading every process is too slow to do often. So the machine's total of anonymous and shared memory is
polled, and the processes are only measured when that total has grown by enough to take a container over its
limit.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterable, Mapping, Sequence

from orchestra_agent.runtime.spawner.containers.process import SpawnedProcess
from orchestra_agent.runtime.spawner.control_groups import cgroupfs

# The time between two readings of the machine's total.
_POLL_S = 0.2
# The longest time between two measurements. The total stays the same if one process takes what another frees.
_MEASURE_S = 5.0
# The smallest growth of the total, in bytes, that causes a measurement. Otherwise a container that stays just
# below its limit would cause one at every change.
_GROWTH_BYTES_MIN = 4 << 20


def _sum_fields(text: str, *names: str) -> int:
    """Returns the sum, in bytes, of the named fields of a /proc file with lines such as `Name: 12 kB`."""
    kibibytes = 0
    for name in names:
        # The newline prevents a match inside a longer name. No field that we need is on the first line.
        rest = text.partition(f"\n{name}:")[2]
        if rest:
            kibibytes += int(rest.split(None, 1)[0])
    return kibibytes << 10


def _usage_by_rss(pid: int) -> tuple[int, int]:
    """Returns a process's (private, shared) bytes by RSS. This is fast, but counts shared pages in full."""
    text = cgroupfs.read(f"/proc/{pid}/status")
    return _sum_fields(text, "RssAnon", "VmSwap"), _sum_fields(text, "RssShmem")


def _usage_by_pss(pid: int) -> tuple[int, int]:
    """Returns a process's (private, shared) bytes by PSS. This is exact, but the kernel walks every page."""
    text = cgroupfs.read(f"/proc/{pid}/smaps_rollup")
    if "Pss_Anon" not in text:
        # Without root, that file is unreadable if the process has disabled ptrace (PR_SET_DUMPABLE).
        return _usage_by_rss(pid)
    return _sum_fields(text, "Pss_Anon", "SwapPss"), _sum_fields(text, "Pss_Shmem")


def _volume_bytes(volume: str) -> int:
    """Returns the bytes that are in use in the file system at this mount point, or 0 if it is gone."""
    if not os.path.ismount(volume):
        return 0
    try:
        status = os.statvfs(volume)
    except OSError:
        return 0
    return (status.f_blocks - status.f_bfree) * status.f_frsize


def used_by(members: Iterable[list[int]], limit: int, volumes: Sequence[str] = ()) -> int:
    """Returns the memory in bytes that containers and tmpfs volumes use. `members` has each container's pids.

    The result is a cheap overestimate (RSS) if that is within `limit`. Otherwise it is exact (PSS).
    """
    pids = [pid for each in members for pid in each]
    files = sum(map(_volume_bytes, volumes))
    for measure in (_usage_by_rss, _usage_by_pss):
        sizes = [measure(pid) for pid in pids]
        # A tmpfs file that a process has mapped also counts as that process's shared memory. Taking the
        # larger of the two sums avoids counting it twice.
        used = sum(private for private, _ in sizes) + max(files, sum(shared for _, shared in sizes))
        if used <= limit:
            break
    return used


def processes_in(group: str, members: Mapping[SpawnedProcess, list[int]]) -> dict[SpawnedProcess, list[int]]:
    """Selects the containers in this pod's or container's cgroup. `members` has each container's pids."""
    return {process: pids for process, pids in members.items() if group in (process.pod, process.group)}


class MemoryWatch:
    """Decides when to measure, and which containers to kill."""

    def __init__(self) -> None:
        # When to read the machine's total next, and when to measure at the latest, by the monotonic clock.
        self._poll_at = 0.0
        self._measure_at = 0.0
        # The machine's lowest total since the last measurement, in bytes.
        self._lowest_total = 0
        # By how many bytes the total may exceed that value before a container could be over its limit.
        self._headroom = 0

    def timeouts(self, limits: Mapping[str, int]) -> list[float]:
        """Returns [seconds until `over_limit` has to be called], or [] if there are no limits to enforce."""
        return [self._poll_at - time.monotonic()] if limits else []

    def measure_soon(self) -> None:
        """Makes the next poll measure the processes, because there is a new container or a new limit."""
        self._measure_at = 0.0

    def over_limit(
        self,
        limits: Mapping[str, int],
        volumes: Mapping[str, list[str]],
        members: Callable[[], Mapping[SpawnedProcess, list[int]]],
    ) -> Iterable[SpawnedProcess]:
        """Returns the containers to kill.

        `limits` maps the cgroup name of a pod or container to its limit in bytes. `volumes` maps a pod's
        cgroup name to the mount points of its tmpfs volumes. `members` returns the pids of each container.
        """
        now = time.monotonic()
        if not limits or now < self._poll_at:
            return ()
        self._poll_at = now + _POLL_S
        total = _sum_fields(cgroupfs.read("/proc/meminfo"), "AnonPages", "Shmem")
        self._lowest_total = min(self._lowest_total, total)
        if now < self._measure_at and total - self._lowest_total <= self._headroom:
            return ()
        candidates = dict(members())
        victims = []
        headroom = max(limits.values())
        # A container's cgroup name begins with its pod's, so in reverse order containers come before their
        # pod. The pod may be within its limit once one of them is killed.
        for cgroup, limit in sorted(limits.items(), reverse=True):
            in_group = processes_in(cgroup, candidates)
            used = used_by(in_group.values(), limit, volumes.get(cgroup, ()))
            headroom = min(headroom, limit - used)
            if used > limit and in_group:
                victims.append(_oom_victim(in_group, limit))
                del candidates[victims[-1]]
        self._lowest_total = total
        self._headroom = max(headroom, _GROWTH_BYTES_MIN)
        self._measure_at = now + _MEASURE_S
        return victims


def _oom_victim(members: Mapping[SpawnedProcess, list[int]], limit: int) -> SpawnedProcess:
    """Returns the container that the OOM killer would choose. Source: the kernel's oom_badness."""
    # `oom_score` is the container's oom_score_adj, which counts in thousandths of the limit.
    return max(members, key=lambda each: used_by([members[each]], limit) + each.oom_score * limit // 1000)
