"""Finds out whether a container's PID 1 has a handler for its stop signal.

The kernel drops a signal for which PID 1 has no handler, so under containerd such a program runs until its
grace period is over. The spawner instead kills it when the signal is dropped. The signal masks in /proc do
not predict that: tini and systemd have no handler, but block the signal and read it. Node.js has a handler,
but that only removes itself and raises the signal again. So the spawner traces the process, and reads the
masks at the moment when each stop signal is delivered.

Source: pid_namespaces(7); ptrace(2), "Signal-delivery-stop".
"""

import contextlib
import os
import signal

from orchestra_agent.runtime.spawner.linux import syscalls

_PTRACE_CONT = 7
_PTRACE_DETACH = 17
_PTRACE_SEIZE = 0x4206
# The signals of a crash. The spawner stops tracing when it sees one, because the kernel lets them kill a
# PID 1 only if it is not traced. A traced one would resume, and crash at the same instruction again, forever.
_FAULTS = (signal.SIGSEGV, signal.SIGBUS, signal.SIGILL, signal.SIGFPE, signal.SIGTRAP, signal.SIGSYS)

# The results of `deliver_signal`. HANDLED: the program catches the stop signal, or has set it to SIG_IGN.
# DROPPED: it does neither, so the kernel drops the signal. OTHER: this was not the stop signal.
HANDLED = "handled"
DROPPED = "dropped"
OTHER = "other"


def start_tracing(pid: int) -> None:
    """Traces a process, so that waitpid(2) reports each of its signals, for `deliver_signal`."""
    # This fails if a debugger traces it already, or if the node forbids tracing. The process then gets its
    # whole grace period, as under containerd.
    with contextlib.suppress(OSError):
        syscalls.ptrace(_PTRACE_SEIZE, pid, 0)


def deliver_signal(pid: int, status: int, stop_signal: int) -> str:
    """Resumes a traced process that waitpid(2) has reported as stopped. Returns HANDLED, DROPPED or OTHER."""
    # If `status` has a ptrace event (from bit 16 up), job control has stopped the process. There is then no
    # signal to deliver.
    number = 0 if status >> 16 else os.WSTOPSIG(status)
    if number != stop_signal:
        outcome = OTHER
    else:
        outcome = HANDLED if _has_action(pid, number) else DROPPED
    stops_tracing = outcome == DROPPED or not number or number in _FAULTS
    # The process may have been killed meanwhile.
    with contextlib.suppress(ProcessLookupError):
        syscalls.ptrace(_PTRACE_DETACH if stops_tracing else _PTRACE_CONT, pid, number)
    return outcome


def stop_tracing(pid: int, status: int) -> None:
    """Detaches from a stopped thread that the spawner never asked to trace, and delivers its signal.

    Any thread can call ptrace(PTRACE_TRACEME), which makes its parent process its tracer. If a program in a
    container does that and its parent is the spawner, it stops at its next signal and waits for the spawner.
    """
    with contextlib.suppress(ProcessLookupError):
        syscalls.ptrace(_PTRACE_DETACH, pid, os.WSTOPSIG(status))


def _has_action(pid: int, number: int) -> bool:
    """Whether a child of this process catches or ignores a signal."""
    with open(f"/proc/{pid}/status", "rb") as lines:
        masks = [int(line[7:], 16) for line in lines if line.startswith((b"SigIgn:", b"SigCgt:"))]
    return any(mask >> (number - 1) & 1 for mask in masks)
