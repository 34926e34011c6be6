"""Holds containers to their memory limits where the kernel has no memory controller, as on a Raspberry Pi.

The spawner measures what a container's processes use, and kills one that is over its limit as the OOM killer
would. It counts what the kernel cannot drop: anonymous and shared memory and swap, not files that are cached
and not addresses that are only reserved.

Reading every process takes too long to do it often. So it reads the machine's total often, and the processes
when that has grown by enough to take one of them over its limit.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterable, Mapping, Sequence

from orchestra_agent.runtime.spawner import cgroupfs
from orchestra_agent.runtime.spawner.process import Process

# Between two looks at the machine's total.
_GLANCE_S = 0.2
# The longest time between two measurements: one process may take what another one has just freed.
_MEASURE_S = 5.0
# A container that stays just below its limit must not have every change of the total measured.
_GROWTH_MIN = 4 << 20


def _bytes(text: str, *names: str) -> int:
    """The sum of these fields in `Name: 12 kB` lines, of which none is the first."""
    return (
        sum(int(rest.split(None, 1)[0]) for name in names if (rest := text.partition(f"\n{name}:")[2])) << 10
    )


def _at_most(pid: int) -> tuple[int, int]:
    """(private, shared) memory of a process, with all that others have too. The kernel has the sums ready."""
    text = cgroupfs.read(f"/proc/{pid}/status")
    return _bytes(text, "RssAnon", "VmSwap"), _bytes(text, "RssShmem")


def _share(pid: int) -> tuple[int, int]:
    """The same with only its part of what others have too, such as its forks. The kernel walks its pages."""
    text = cgroupfs.read(f"/proc/{pid}/smaps_rollup")
    # An ordinary user cannot read that file of a process that forbids tracing.
    return (
        (_bytes(text, "Pss_Anon", "SwapPss"), _bytes(text, "Pss_Shmem"))
        if "Pss_Anon" in text
        else _at_most(pid)
    )


def _filled(volume: str) -> int:
    """The bytes of the files in a file system, 0 if it is gone."""
    if not os.path.ismount(volume):
        return 0
    try:
        found = os.statvfs(volume)
    except OSError:
        return 0
    return (found.f_blocks - found.f_bfree) * found.f_frsize


def used_by(members: Iterable[list[int]], limit: int, volumes: Sequence[str] = ()) -> int:
    """The bytes that containers use, with files in these memory volumes. Below the limit, an upper bound."""
    pids = [pid for each in members for pid in each]
    files = sum(map(_filled, volumes))
    for measure in (_at_most, _share):
        sizes = [measure(pid) for pid in pids]
        # The shared memory of processes may be those files, which must not count twice.
        used = sum(private for private, _ in sizes) + max(files, sum(shared for _, shared in sizes))
        if used <= limit:
            break
    return used


def processes_in(group: str, members: Mapping[Process, list[int]]) -> dict[Process, list[int]]:
    """Those of the containers that are in a pod's or a container's group."""
    return {process: pids for process, pids in members.items() if group in (process.pod, process.group)}


class MemoryWatch:
    """Decides when to measure, and which containers to kill."""

    def __init__(self) -> None:
        # By the monotonic clock.
        self._glance_at = self._measure_at = 0.0
        # The machine's lowest total since the last measurement, and how much more is safe.
        self._lowest = self._room = 0

    def timeouts(self, limits: Mapping[str, int]) -> list[float]:
        """Seconds until `over_limit` has something to do."""
        return [self._glance_at - time.monotonic()] if limits else []

    def measure_soon(self) -> None:
        """Forgets the last measurement, because there is a new container or a new limit."""
        self._measure_at = 0.0

    def over_limit(
        self,
        limits: Mapping[str, int],
        volumes: Mapping[str, list[str]],
        members: Callable[[], Mapping[Process, list[int]]],
    ) -> Iterable[Process]:
        """The containers to kill.

        limits: bytes by group. volumes: each pod's file systems in memory. members: containers' processes.
        """
        now = time.monotonic()
        if not limits or now < self._glance_at:
            return ()
        self._glance_at = now + _GLANCE_S
        total = _bytes(cgroupfs.read("/proc/meminfo"), "AnonPages", "Shmem")
        self._lowest = min(self._lowest, total)
        if now < self._measure_at and total - self._lowest <= self._room:
            return ()
        living = dict(members())
        victims = []
        room = max(limits.values())
        # Containers come before their pods, which may be within their limits without them.
        for group, limit in sorted(limits.items(), reverse=True):
            inside = processes_in(group, living)
            used = used_by(inside.values(), limit, volumes.get(group, ()))
            room = min(room, limit - used)
            if used > limit and inside:
                victims.append(_worst(inside, limit))
                del living[victims[-1]]
        self._lowest = total
        self._room = max(room, _GROWTH_MIN)
        self._measure_at = now + _MEASURE_S
        return victims


def _worst(members: Mapping[Process, list[int]], limit: int) -> Process:
    """The container that the OOM killer would choose. Source: the kernel's oom_badness."""
    return max(members, key=lambda each: used_by([members[each]], limit) + each.oom_score * limit // 1000)
