"""Resource usage of a process, read from /proc."""

import os
import time
from pathlib import Path

_TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")


def _field_mb(pid: int, file: str, field: str) -> float:
    lines = Path(f"/proc/{pid}/{file}").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(f"{field}:")) / 1024


def proportional_mb(pid: int) -> float:
    """Resident memory, with each shared page divided among the processes that map it (PSS)."""
    return _field_mb(pid, "smaps_rollup", "Pss")


def anonymous_mb(pid: int) -> float:
    """Resident memory that no file backs, and that the kernel cannot reclaim without swap."""
    return _field_mb(pid, "smaps_rollup", "Anonymous")


def peak_mb(pid: int) -> float:
    """The largest resident set so far, with shared pages in full. Linux records no other peak."""
    return _field_mb(pid, "status", "VmHWM")


def disk_bytes(pid: int) -> int:
    """Bytes that the process has written to disks since its start.

    The count jumps when the process reaps a child, because Linux then adds all that the child has written.
    """
    lines = Path(f"/proc/{pid}/io").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("write_bytes"))


def exact_cpu_seconds(pid: int) -> float:
    """Processor time used since the start, finer than the ticks of `cpu_seconds`. Raises: OSError."""
    # The id of the clock, as clock_getcpuclockid(3) returns it. Python lacks that function.
    return time.clock_gettime(~pid << 3 | 2)


def cpu_seconds(pid: int, *, children: bool = False) -> float:
    """Processor time used since the start, by all its threads. children: also by those that have ended."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return sum(map(int, fields[11 : 15 if children else 13])) / _TICKS_PER_SECOND
