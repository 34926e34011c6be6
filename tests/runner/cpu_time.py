"""Measures the CPU time that a worker and the processes it started have used. Source: proc_pid_stat(5)."""

import os
import resource
from collections.abc import Iterable
from pathlib import Path

# The positions of utime, stime, cutime and cstime among the fields that follow the command's name.
_TIMES = slice(11, 15)
# The CPU seconds of processes that ended without anybody waiting for them. See `count_doomed`.
_unreaped_seconds: list[float] = []


def of_own_children() -> float:
    """Returns the CPU seconds of this process and of the descendants that were waited for."""
    usages = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    return sum(usage.ru_utime + usage.ru_stime for usage in usages)


def of_namespace() -> float:
    """Returns the CPU seconds of all processes of this PID namespace, whether they still run or have ended.

    Unlike `of_own_children`, this includes daemons, and a cluster that outlives the test.
    """
    return _seconds_of(Path("/proc").glob("[0-9]*")) + sum(_unreaped_seconds)


def count_doomed(proc: Path) -> None:
    """Keeps the CPU time of an inner PID namespace whose process 1 is about to be killed. `proc` is its /proc.

    The kernel then discards the other processes, and adds their time to no parent.
    """
    _unreaped_seconds.append(_seconds_of(each for each in proc.glob("[0-9]*") if each.name != "1"))


def _seconds_of(processes: Iterable[Path]) -> float:
    """Returns the CPU seconds of these folders of /proc, with the children that they have waited for."""
    ticks = 0
    for process in processes:
        try:
            stat = (process / "stat").read_bytes()
        except (FileNotFoundError, ProcessLookupError):
            # It has just ended, and its time now counts for its parent.
            continue
        ticks += sum(map(int, stat.rpartition(b")")[2].split()[_TIMES]))
    return ticks / os.sysconf("SC_CLK_TCK")
