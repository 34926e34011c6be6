"""Measures what each file of tests costs, for `--durations`.

pytest's own durations say little while several files share the processor. A file's CPU time includes its
fixtures and every process that they start. A fixture that a batch shares counts for the file that sets it up.
"""

import os
from collections import Counter
from contextlib import suppress

import pytest

# The attribute of a file's last report that has its CPU time.
CPU_SECONDS = "file_cpu_seconds"


def cpu_seconds_of_tree(root: int) -> float:
    """Returns the CPU time of a process and its descendants, living or reaped. Source: proc_pid_stat(5)."""
    ticks: dict[int, int] = {}
    children: dict[int, list[int]] = {}
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with suppress(FileNotFoundError, ProcessLookupError), open(f"/proc/{pid}/stat", "rb") as file:
            fields = file.read().rpartition(b")")[2].split()
            ticks[pid] = sum(map(int, fields[11:15]))
            children.setdefault(int(fields[1]), []).append(pid)
    tree = [root]
    for pid in tree:
        tree += children.get(pid, ())
    return sum(ticks.get(pid, 0) for pid in tree) / os.sysconf("SC_CLK_TCK")


def print_costs(terminal: pytest.TerminalReporter, count: int) -> None:
    """Prints the `count` files with the most CPU time, or all for 0."""
    cpu: Counter[str] = Counter()
    wall: Counter[str] = Counter()
    for reports in terminal.stats.values():
        for report in reports:
            if isinstance(report, pytest.TestReport):
                file = report.nodeid.partition("::")[0]
                cpu[file] += getattr(report, CPU_SECONDS, 0.0)
                wall[file] += report.duration
    terminal.write_sep("=", f"CPU and wall seconds by file; {cpu.total():.0f} CPU seconds in all")
    for file, seconds in cpu.most_common(count or None):
        terminal.write_line(f"{seconds:7.1f} {wall[file]:7.1f} {file}")
