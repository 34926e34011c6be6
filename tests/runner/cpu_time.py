"""Measures the CPU time that a worker and the processes it started have used. Source: proc_pid_stat(5)."""

import os
import resource
from pathlib import Path

# The positions of utime, stime, cutime and cstime among the fields that follow the command's name.
_TIMES = slice(11, 15)


def of_own_children() -> float:
    """Returns the CPU seconds of this process and of the descendants that were waited for."""
    usages = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    return sum(usage.ru_utime + usage.ru_stime for usage in usages)


def of_namespace() -> float:
    """Returns the CPU seconds of all processes of this PID namespace, whether they still run or have ended.

    Unlike `of_own_children`, this includes daemons, and a cluster that outlives the test.
    """
    ticks = 0
    for name in filter(str.isdigit, os.listdir("/proc")):
        try:
            stat = Path("/proc", name, "stat").read_bytes()
        except (FileNotFoundError, ProcessLookupError):
            # It has just ended, and its time now counts for its parent.
            continue
        ticks += sum(map(int, stat.rpartition(b")")[2].split()[_TIMES]))
    return ticks / os.sysconf("SC_CLK_TCK")
