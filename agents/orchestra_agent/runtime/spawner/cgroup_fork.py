"""Forks a process straight into a control group of version 2."""

import ctypes
import os
import signal
import sys

from orchestra_agent.runtime.spawner import cgroupfs

_SYS_CLONE3 = 435
_CLONE_INTO_CGROUP = 1 << 33


def fork_into(group: str) -> int:
    """os.fork with the child in a group of version 2: clone3(2), CLONE_INTO_CGROUP.

    Raises: OSError where the kernel is older than 5.7, or refuses.
    """
    fd = os.open(group, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        # struct clone_args: flags first, the exit signal fifth, the group last.
        words = (_CLONE_INTO_CGROUP, 0, 0, 0, signal.SIGCHLD, 0, 0, 0, 0, 0, fd)
        arguments = b"".join(int(word).to_bytes(8, sys.byteorder) for word in words)
        # PyDLL keeps the interpreter's lock, as CDLL does not: the child could never take it again.
        pid: int = ctypes.PyDLL(None, use_errno=True).syscall(_SYS_CLONE3, arguments, len(arguments))
        if pid < 0:
            raise OSError(ctypes.get_errno(), "clone3")
        return pid
    finally:
        os.close(fd)


def can_fork_into(group: str) -> bool:
    """Tries fork_into: some kernels kill a process that starts beside a killed group.

    It tries a child of the group, because a group whose children have controllers cannot have processes.
    """
    trial = f"{group}/trial"
    try:
        cgroupfs.make(trial)
        pid = fork_into(trial)
        if pid == 0:
            os._exit(0)
        return os.waitpid(pid, 0)[1] == 0
    except OSError:
        return False
    finally:
        cgroupfs.remove(trial, cgroupfs.REMOVE_S)
