"""The guard: a shell that kills the node's containers when their parent process, the spawner, has died.

Containers must not outlive the spawner, because it enforces the node's lease. The control plane renews that
lease while it can reach the node. After it expires, the cluster may start the node's StatefulSet pods on
another node, so the spawner kills them to keep two copies from running at once.

A container with Orchestra's pause process as PID 1 dies with the spawner, by PR_SET_PDEATHSIG. That is not
enough where the container's own program is PID 1, because the kernel clears that setting when a process
changes its user, as PostgreSQL does.

The "node tag" is a random number for the node. The spawner and its descendants inherit a "mark", a value of
the unused resource limit RLIMIT_LOCKS that is derived from the node tag. `process_tags` finds them by it
among the machine's processes.
"""

# A guard that was started before an upgrade imports `sweep` from the upgraded files. So neither this module
# nor `sweep` may be moved or renamed.

from __future__ import annotations

import os
import signal
import sys

from orchestra_agent.runtime.spawner.linux import process_tags

# The shell waits for end of file on a pipe that only the spawner has open, and then starts Python to run
# `sweep`. Waiting in Python would take 4 MB.
_WAIT = 'read _; exec "$@"'
_SWEEP = (
    "import sys; sys.path.insert(0, sys.argv[1]); "
    "from orchestra_agent.runtime.spawner.guard import sweep; sweep(int(sys.argv[2]))"
)


class GuardProcess:
    """Manages the guard's process.

    The guard inherits the spawner's mark, so `process_tags.leftovers` lists it along with the containers.
    """

    def __init__(self) -> None:
        # 0 while no guard runs.
        self.pid = 0
        # The writing end of the pipe on which the guard waits, or -1.
        self._pipe = -1

    def start(self, node_tag: int) -> None:
        """Starts the guard, if there is none. Raises: OSError."""
        # If the spawner is PID 1 of a namespace, the kernel kills every container with it.
        if self.pid or os.getpid() == 1:
            return
        # The directory that contains `orchestra_agent`.
        packages = __file__.rsplit("/", 4)[0]
        sweep_command = [sys.executable, "-I", "-S", "-c", _SWEEP, packages, str(node_tag)]
        read, write = os.pipe2(os.O_CLOEXEC)
        try:
            self.pid = os.posix_spawn(
                "/bin/sh",
                ["sh", "-c", _WAIT, "orchestra-guard", *sweep_command],
                {},
                file_actions=[(os.POSIX_SPAWN_DUP2, read, 0)],
                setpgroup=0,
            )
        except OSError:
            os.close(write)
            raise
        finally:
            os.close(read)
        self._pipe = write

    def end(self) -> None:
        """Kills the guard, without triggering it."""
        if self.pid:
            os.kill(self.pid, signal.SIGKILL)
            os.waitpid(self.pid, 0)
            self.reaped(self.pid)

    def reaped(self, pid: int) -> None:
        """Notes that a child of the spawner has ended. If it was the guard, `start` makes a new one."""
        if pid == self.pid:
            os.close(self._pipe)
            self.pid = 0
            self._pipe = -1


def sweep(node_tag: int) -> None:
    """Kills every process of the node's containers. The guard runs this once the spawner has died."""
    # `leftovers` lists the pids of those processes. `kill` checks the mark, in case a pid has been reused.
    for pid in process_tags.leftovers(node_tag):
        process_tags.kill(pid, node_tag)
