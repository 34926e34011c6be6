"""Starts an image's program as PID 1 in a pod's user namespace, which takes two processes.

The user namespace has to own the PID namespace, or the container's root could neither mount /proc nor enter
that namespace. So PID 1 is born without the node's privileges. A second process in its PID namespace has
them, makes the root, and ends. PID 1 then enters that root as a command would.
"""

from __future__ import annotations

import os
import signal
import socket
from collections.abc import Callable

from orchestra_agent.runtime.spawner import cgroups, child, user_namespaces
from orchestra_agent.runtime.spawner.pid_namespaces import PidNamespaces
from orchestra_agent.runtime.spawner.user_namespaces import UserNamespace

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any


def start(
    users: UserNamespace,
    groups: cgroups.Cgroups,
    pid_namespaces: PidNamespaces,
    request: dict[str, Any],
    streams: tuple[int, int, int],
    run: Callable[[dict[str, Any], int, UserNamespace | None], None],
) -> int:
    """Returns the pid of PID 1. run: child.run, given a request, `enter` and `users`. Raises: OSError."""
    waiting, building = socket.socketpair()
    cgroup_files: list[str] = []

    def fork() -> int:
        pid, cgroup_files[:] = groups.fork(cgroups.group_of(request["container"]))
        return pid

    def enter() -> None:
        cgroups.join(cgroup_files, request.get("oom_score", 0))
        users.enter(request, tuple(fd for fd in streams if fd >= 0))

    def become_program() -> None:
        building.close()
        if (root := user_namespaces.await_root(waiting)) >= 0:
            run({**request, "cgroup_files": []}, root, None)
        os._exit(child.EXIT_NOT_STARTED)

    with waiting, building:
        first = user_namespaces.fork_first(fork, enter, become_program)
        namespace = -1
        try:
            namespace = os.open(f"/proc/{first}/ns/pid", os.O_RDONLY | os.O_CLOEXEC)
            with pid_namespaces.entered(namespace):
                if fork() == 0:
                    own = {
                        "cgroup_files": cgroup_files,
                        "own_terminal": False,
                        "hand_over": building.fileno(),
                    }
                    run(request | own, -1, users)
        except OSError:
            os.kill(first, signal.SIGKILL)
            raise
        finally:
            if namespace >= 0:
                os.close(namespace)
    return first
