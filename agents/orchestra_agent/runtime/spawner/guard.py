"""The guard: a shell that kills the node's containers when the spawner has died.

Without the spawner nobody ends a pod whose lease is over. A pause process takes its container with it, but an
image's program is PID 1 itself, and the kernel forgets PR_SET_PDEATHSIG when a process changes its user, as
PostgreSQL's entry point does.
"""

from __future__ import annotations

import os
import signal
import sys

from orchestra_agent.runtime.spawner import process_tags

# The shell waits for the end of a pipe that only the spawner can write to. Python would take 4 MB for that.
_WAIT = 'read _; exec "$@"'
_SWEEP = (
    "import sys; sys.path.insert(0, sys.argv[1]); "
    "from orchestra_agent.runtime.spawner.guard import sweep; sweep(int(sys.argv[2]))"
)


class Guard:
    """At most one process. It inherits the spawner's mark, so the next agent ends it. pid: 0 for none."""

    def __init__(self) -> None:
        self.pid = 0
        self._pipe = -1

    def start(self, node_tag: int) -> None:
        """Starts the guard, if there is none. Raises: OSError."""
        # A spawner that is PID 1 of a namespace takes every container with it.
        if self.pid or os.getpid() == 1:
            return
        packages = __file__.rsplit("/", 4)[0]
        then = [sys.executable, "-I", "-S", "-c", _SWEEP, packages, str(node_tag)]
        read, write = os.pipe2(os.O_CLOEXEC)
        try:
            self.pid = os.posix_spawn(
                "/bin/sh",
                ["sh", "-c", _WAIT, "orchestra-guard", *then],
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
        """Ends the guard, and no container."""
        if self.pid:
            os.kill(self.pid, signal.SIGKILL)
            os.waitpid(self.pid, 0)
            self.reaped(self.pid)

    def reaped(self, pid: int) -> None:
        """Notes that a child of the spawner has ended. If it is the guard, the next start makes another."""
        if pid == self.pid:
            os.close(self._pipe)
            self.pid = 0
            self._pipe = -1


def sweep(node_tag: int) -> None:
    """Kills every process of the node's containers. The guard runs this once the spawner has died."""
    for pid in process_tags.leftovers(node_tag):
        process_tags.kill(pid, node_tag)
