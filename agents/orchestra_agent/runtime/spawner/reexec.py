"""Replaces the spawner's code by another version's, in the same process: containers notice nothing.

execve(2) keeps the process, and with it its children, namespaces and descriptors. The state travels as text
(see `state`) in a file in memory.
"""

from __future__ import annotations

import os
import signal
import sys

from orchestra_agent.runtime.spawner import syscalls
from orchestra_agent.runtime.spawner.descriptors import open_descriptors

# The spawner ignores these; a stray one must not end every container. SIGTERM has a meaning (see Spawner).
IGNORED_SIGNALS = (
    signal.SIGINT, signal.SIGHUP, signal.SIGQUIT, signal.SIGALRM, signal.SIGUSR1, signal.SIGUSR2,
    signal.SIGVTALRM, signal.SIGPROF, signal.SIGIO, signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU,
)  # fmt: skip
_REHEARSAL_S = 20.0
_CHUNK = 1 << 20


def reexec(program: list[str], state: str, own: set[int]) -> None:
    """Runs another version's program in this process. own: descriptors that the next version does not get.

    A child process first tries whether that version can read the state. Returns only by an error.
    Raises: OSError with the reason.
    """
    file = syscalls.memfd_create("orchestra-spawner-state")
    try:
        data = memoryview(state.encode())
        while data:
            data = data[os.write(file, data[:_CHUNK]) :]
        kept = [fd for fd in open_descriptors() if fd not in own]
        _rehearse([*program, "rehearse", str(file)], kept)
        for fd in kept:
            os.set_inheritable(fd, True)
        # execve resets handlers to the default, which would end the process; ignored signals stay ignored.
        before = {
            number: signal.signal(number, signal.SIG_IGN) for number in (*IGNORED_SIGNALS, signal.SIGTERM)
        }
        try:
            sys.stdout.flush()
            os.execv(program[0], [*program, "resume", str(file)])
        finally:
            for fd in kept:
                os.set_inheritable(fd, False)
            for number, handler in before.items():
                signal.signal(number, handler)
    finally:
        os.close(file)


def _rehearse(program: list[str], kept: list[int]) -> None:
    """Tries the new code in a child process, before the spawner replaces itself with it.

    Raises: OSError when the program fails, or takes longer than 20 s.
    """
    pid = os.fork()
    if pid == 0:
        try:
            for fd in kept:
                os.set_inheritable(fd, True)
            os.execv(program[0], program)
        finally:
            os._exit(127)
    pidfd = syscalls.pidfd_open(pid)
    try:
        import select

        if not select.select([pidfd], [], [], _REHEARSAL_S)[0]:
            os.kill(pid, signal.SIGKILL)
        _, status = os.waitpid(pid, 0)
    finally:
        os.close(pidfd)
    if status:
        raise OSError(8, f"the newer spawner cannot take over (it ended with {status}): see spawner.log")


def read_state(file: int) -> str:
    """The state that the version before has written."""
    os.lseek(file, 0, os.SEEK_SET)
    pieces = []
    while piece := os.read(file, _CHUNK):
        pieces.append(piece)
    return b"".join(pieces).decode()
