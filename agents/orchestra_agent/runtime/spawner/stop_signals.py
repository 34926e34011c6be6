"""Finds out whether a container's PID 1 has a handler for its stop signal.

The kernel drops a signal for which PID 1 has none, so under containerd such a program runs until its grace
period is over. /proc does not tell: tini and systemd wait for blocked signals, and Node.js has a handler that
only raises the signal again. A tracer sees each signal that the kernel is about to drop.

Source: pid_namespaces(7); ptrace(2), "Signal-delivery-stop".
"""

import contextlib
import os
import signal

from orchestra_agent.runtime.spawner import syscalls

_PTRACE_CONT = 7
_PTRACE_DETACH = 17
_PTRACE_SEIZE = 0x4206
# These do not kill PID 1 while it is traced: it would repeat the faulty instruction for ever.
_FAULTS = (signal.SIGSEGV, signal.SIGBUS, signal.SIGILL, signal.SIGFPE, signal.SIGTRAP, signal.SIGSYS)

# What became of a signal: the program's handler runs, the kernel drops it, or it was another signal.
HANDLED = "handled"
DROPPED = "dropped"
OTHER = "other"


def watch(pid: int) -> None:
    """Has waitpid(2) report the signals of a process from now on, for `pass_on`."""
    # A debugger traces it already, or the node forbids tracing. It then has its grace, as under containerd.
    with contextlib.suppress(OSError):
        syscalls.ptrace(_PTRACE_SEIZE, pid, 0)


def pass_on(pid: int, status: int, stop_signal: int) -> str:
    """Lets a watched process go on after waitpid(2) has reported it as stopped. Returns what it has got."""
    # The bits above the signal mean that job control has stopped it.
    number = 0 if status >> 16 else os.WSTOPSIG(status)
    found = OTHER if number != stop_signal else HANDLED if _has_action(pid, number) else DROPPED
    is_last = found == DROPPED or not number or number in _FAULTS
    # It may have been killed meanwhile.
    with contextlib.suppress(ProcessLookupError):
        syscalls.ptrace(_PTRACE_DETACH if is_last else _PTRACE_CONT, pid, number)
    return found


def _has_action(pid: int, number: int) -> bool:
    """Whether a child of this process catches or ignores a signal."""
    with open(f"/proc/{pid}/status", "rb") as lines:
        masks = [int(line[7:], 16) for line in lines if line.startswith((b"SigIgn:", b"SigCgt:"))]
    return any(mask >> (number - 1) & 1 for mask in masks)
