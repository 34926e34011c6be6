"""Forks a container's process directly into a cgroup v2, which is much faster than moving it there later."""

import ctypes
import os
import signal
import sys

from orchestra_agent.runtime.spawner.control_groups import cgroupfs

_SYS_CLONE3 = 435
_CLONE_INTO_CGROUP = 1 << 33


def fork_into(group: str) -> int:
    """Like os.fork, but the child starts in this cgroup directory. Source: clone3(2), CLONE_INTO_CGROUP.

    Raises: OSError if the kernel is older than 5.7, or refuses.
    """
    fd = os.open(group, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        # struct clone_args: the flags come first, the exit signal fifth, and the cgroup last.
        words = (_CLONE_INTO_CGROUP, 0, 0, 0, signal.SIGCHLD, 0, 0, 0, 0, 0, fd)
        arguments = b"".join(int(word).to_bytes(8, sys.byteorder) for word in words)
        # PyDLL holds the GIL during the call. With CDLL, another thread could hold it at the moment of the
        # fork. The child has no such thread, and would wait for the GIL forever.
        pid: int = ctypes.PyDLL(None, use_errno=True).syscall(_SYS_CLONE3, arguments, len(arguments))
        if pid < 0:
            raise OSError(ctypes.get_errno(), "clone3")
        return pid
    finally:
        os.close(fd)


def can_fork_into(group: str) -> bool:
    """Tests whether `fork_into` works, by forking a process that exits at once.

    It also returns False if the child is killed. That detects a bug of some kernels: once any `cgroup.kill`
    file has been written to, they may SIGKILL a process that is forked into an unrelated cgroup.
    """
    # The test uses a new cgroup below `group`, because a cgroup that enables controllers in its
    # cgroup.subtree_control cannot have processes itself.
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
        # A cgroup cannot be removed until its last process has left it, so this retries for a short time.
        cgroupfs.remove(trial, seconds=cgroupfs.REMOVE_TIMEOUT_S)
