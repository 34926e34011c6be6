"""Finds out whether a container whose PID 1 has dropped its stop signal has any use for its grace period.

The kernel drops a signal for which PID 1 has no handler, so the program runs on, and may finish its task.
Only a container that certainly does nothing until it is killed may be ended earlier: each of its processes is
a `sleep`, a `tail -f /dev/null`, or a shell that waits for one of these. In doubt, it counts as working.

Source: pid_namespaces(7); proc(5).
"""

import contextlib
import os
import time
from collections.abc import Callable

from orchestra_agent.runtime.spawner.linux import syscalls

_PTRACE_DETACH = 17
_SHELLS = ("sh", "ash", "bash", "dash")
# These run the program that their first argument names.
_MULTI_CALL_PROGRAMS = ("busybox", "coreutils")
_SECONDS_PER_UNIT = {"s": 1, "m": 60, "h": 3600, "d": 86400}
# The index of the start time among the fields of /proc/PID/stat that follow the command's name.
_START_TIME_FIELD = 19


def is_idle(pid_1: int, stop_signal: int, members: Callable[[], list[int]], grace_s: float) -> bool:
    """Whether a container does nothing in the next `grace_s` seconds. `members` lists its processes."""
    try:
        if _command(pid_1)[0] not in (*_SHELLS, "sleep", "tail") or _takes_signal(pid_1, stop_signal):
            return False
        # If a shell was not scheduled between the two listings, they miss none of its children.
        first, second = ({pid: _waiting(pid) for pid in members()} for _ in range(2))
    except (OSError, ValueError, IndexError):
        # A process has just ended or is starting a program, or the duration of a sleep is unreadable.
        return False
    if pid_1 not in first or first != second:
        return False
    # Only a shell goes on after a sleep.
    has_shell = any(program in _SHELLS for program, _, _ in first.values())
    needed = time.clock_gettime(time.CLOCK_BOOTTIME) + grace_s if has_shell else 1
    return all(until >= needed for _, until, _ in first.values())


def _waiting(pid: int) -> tuple[str, float, bytes]:
    """Returns a process's program, until when it waits at least, and how often it has been scheduled.

    The time is on CLOCK_BOOTTIME, and 0 for a process that may be working.
    """
    program, *arguments = _command(pid)
    status = _status(pid)
    until = 0.0
    if program == "sleep":
        started = int(_read(pid, "stat").rpartition(b")")[2].split()[_START_TIME_FIELD])
        until = started / os.sysconf("SC_CLK_TCK") + sum(map(_seconds, arguments))
    elif program == "tail":
        if arguments in (["-f", "/dev/null"], ["-F", "/dev/null"]):
            until = float("inf")
    elif program in _SHELLS:
        function = _read(pid, "wchan")
        if status[b"State"].startswith(b"S") and (b"do_wait" in function or b"sigsuspend" in function):
            until = float("inf")
    return program, until, status[b"voluntary_ctxt_switches"]


def _seconds(duration: str) -> float:
    if duration[-1] in _SECONDS_PER_UNIT:
        return float(duration[:-1]) * _SECONDS_PER_UNIT[duration[-1]]
    return float(duration)


def _command(pid: int) -> list[str]:
    """Returns the name of a process's program, followed by its arguments."""
    words = os.fsdecode(_read(pid, "cmdline")).split("\0")[:-1]
    if os.path.basename(words[0]) in _MULTI_CALL_PROGRAMS:
        words = [word for word in words[1:] if not word.startswith("--coreutils-prog-shebang=")]
    return [os.path.basename(words[0]), *words[1:]]


def _takes_signal(pid: int, number: int) -> bool:
    """Whether a process catches, blocks or explicitly ignores a signal."""
    status = _status(pid)
    return any(int(status[mask], 16) >> (number - 1) & 1 for mask in (b"SigCgt", b"SigBlk", b"SigIgn"))


def _status(pid: int) -> dict[bytes, bytes]:
    fields = (line.partition(b":") for line in _read(pid, "status").splitlines())
    return {name: value.strip() for name, _, value in fields}


def _read(pid: int, name: str) -> bytes:
    with open(f"/proc/{pid}/{name}", "rb") as file:
        return file.read()


def stop_tracing(pid: int, status: int) -> None:
    """Detaches from a stopped thread that the spawner never asked to trace, and delivers its signal.

    Any thread can call ptrace(PTRACE_TRACEME), which makes its parent process its tracer. If a program in a
    container does that and its parent is the spawner, it stops at its next signal and waits for the spawner.
    """
    with contextlib.suppress(ProcessLookupError):
        syscalls.ptrace(_PTRACE_DETACH, pid, os.WSTOPSIG(status))
