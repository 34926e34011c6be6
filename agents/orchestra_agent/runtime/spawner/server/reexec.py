"""Upgrades the spawner in place.

The spawner calls execve(2) on another version of itself. That keeps the process, and with it its children,
namespaces and file descriptors, so containers notice nothing. The spawner's state is passed as text in a
memfd. With the argument `rehearse` the new version only checks that it can read the state, and with `resume`
it takes over.
"""

from __future__ import annotations

import errno
import os
import select
import signal
import sys

from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.runtime.spawner.linux.descriptors import open_descriptors

# The spawner always ignores these signals, because all containers are killed if it dies.
IGNORED_SIGNALS = (
    signal.SIGINT, signal.SIGHUP, signal.SIGQUIT, signal.SIGALRM, signal.SIGUSR1, signal.SIGUSR2,
    signal.SIGVTALRM, signal.SIGPROF, signal.SIGIO, signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU,
)  # fmt: skip
# The timeout for the trial run of the new version.
_REHEARSAL_S = 20.0
_CHUNK_BYTES = 1 << 20


def reexec(program: list[str], state: str, excluded_fds: set[int]) -> None:
    """Replaces this process's program with `program`, the command line of another version.

    A child process first checks that the other version can read the state. The other version inherits all
    open file descriptors except `excluded_fds`. On success, this function does not return.

    Raises: OSError with the reason, and the old version then keeps running.
    """
    state_fd = syscalls.memfd_create("orchestra-spawner-state")
    try:
        data = memoryview(state.encode())
        while data:
            data = data[os.write(state_fd, data[:_CHUNK_BYTES]) :]
        inherited = [fd for fd in open_descriptors() if fd not in excluded_fds]
        _rehearse([*program, "rehearse", str(state_fd)], inherited)
        for fd in inherited:
            os.set_inheritable(fd, True)
        # execve resets signal handlers, so a signal could kill the new version before it installs its own.
        # An ignored signal stays ignored.
        handlers = {
            number: signal.signal(number, signal.SIG_IGN) for number in (*IGNORED_SIGNALS, signal.SIGTERM)
        }
        try:
            sys.stdout.flush()
            os.execv(program[0], [*program, "resume", str(state_fd)])
        finally:
            for fd in inherited:
                os.set_inheritable(fd, False)
            for number, handler in handlers.items():
                signal.signal(number, handler)
    finally:
        os.close(state_fd)


def _rehearse(program: list[str], inherited: list[int]) -> None:
    """Tries the new code in a child process, before the spawner replaces itself with it.

    Raises: OSError when the program fails, or takes longer than 20 s.
    """
    pid = os.fork()
    if pid == 0:
        try:
            for fd in inherited:
                os.set_inheritable(fd, True)
            os.execv(program[0], program)
        finally:
            os._exit(127)
    pidfd = syscalls.pidfd_open(pid)
    try:
        # Not select(), which refuses descriptors from 1024 on.
        poll = select.poll()
        poll.register(pidfd, select.POLLIN)
        if not poll.poll(_REHEARSAL_S * 1000):
            os.kill(pid, signal.SIGKILL)
        _, status = os.waitpid(pid, 0)
    finally:
        os.close(pidfd)
    if status:
        raise OSError(
            errno.ENOEXEC, f"the newer spawner cannot take over (it ended with {status}): see spawner.log"
        )


def read_state(fd: int) -> str:
    """Returns the state that the previous version has written to this file descriptor."""
    os.lseek(fd, 0, os.SEEK_SET)
    pieces = []
    while piece := os.read(fd, _CHUNK_BYTES):
        pieces.append(piece)
    return b"".join(pieces).decode()
