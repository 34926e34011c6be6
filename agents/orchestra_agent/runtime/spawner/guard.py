"""The guard: a shell that kills the node's containers when the spawner has died.

Containers must not outlive the spawner: a dead spawner could not kill the leased pods when the node's lease
expires, and two copies of a pod could run at once.

PR_SET_PDEATHSIG is not enough. The kernel clears that setting when a process changes its user, as PostgreSQL
does. The guard recognizes the containers' processes by their inherited tag (see `process_tags`).
"""

# A guard that was started before an upgrade imports `sweep` from the upgraded files. So neither this module
# nor `sweep` may be moved or renamed.

from __future__ import annotations

import os
import signal
import sys

from orchestra_agent.runtime.spawner.linux import process_tags

# The shell waits for end of file on a pipe that only the spawner has open, and then starts Python to run
# `sweep`. A Python interpreter that waited instead would use 4 MB of memory the whole time.
_WAIT = 'read _; exec "$@"'
_SWEEP = (
    "import sys; sys.path.insert(0, sys.argv[1]); "
    "from orchestra_agent.runtime.spawner.guard import sweep; sweep(int(sys.argv[2]))"
)


class GuardProcess:
    """Starts and stops the guard. The spawner has one instance."""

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
        import_path = __file__.rsplit("/", 4)[0]
        sweep_command = [sys.executable, "-I", "-S", "-c", _SWEEP, import_path, str(node_tag)]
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
        """Notes that a child of the spawner has ended. If it was the guard, `start` can be called again."""
        if pid == self.pid:
            os.close(self._pipe)
            self.pid = 0
            self._pipe = -1


def sweep(node_tag: int) -> None:
    """Kills every process of the node's containers. The guard runs this once the spawner has died."""
    # `kill` checks the tag again, in case a pid has been reused.
    for pid in process_tags.leftovers(node_tag):
        process_tags.kill(pid, node_tag)
