"""Starts an image's program as PID 1 in a pod with `hostUsers: false`.

The pod's user namespace has to own the container's PID namespace, or root in the container could neither
mount /proc nor join that PID namespace. So PID 1 is forked inside the user namespace, where it is not root on
the host. A *builder* process joins its PID namespace, builds the container's root file system in a new mount
namespace while it is still root on the host, and exits. PID 1 then joins that mount namespace with setns(2).
"""

from __future__ import annotations

import os
import signal
import socket
from collections.abc import Callable

from orchestra_agent.runtime.spawner.containers import child
from orchestra_agent.runtime.spawner.containers.pid_namespaces import PidNamespaces
from orchestra_agent.runtime.spawner.control_groups import cgroups
from orchestra_agent.runtime.spawner.isolation import user_namespaces
from orchestra_agent.runtime.spawner.isolation.user_namespaces import UserNamespace

TYPE_CHECKING = False
if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.config import ProcessConfig

# Passed to `run` in place of a mount namespace's file descriptor, so that it builds a new root file system.
_NO_MOUNT_NAMESPACE = -1


def start(
    users: UserNamespace,
    control_groups: cgroups.Cgroups,
    pid_namespaces: PidNamespaces,
    config: ProcessConfig,
    streams: tuple[int, int, int],
    run: Callable[[ProcessConfig, int, UserNamespace | None], None],
) -> int:
    """Starts PID 1 and the builder, and returns the host's pid of PID 1. Raises: OSError.

    `streams` has the file descriptors of stdin, stdout and stderr, or -1 for none.
    `run(config, mount_namespace, users)` is called in a forked process, and never returns. It joins the mount
    namespace, enters the user namespace `users` unless that is None, and executes the container's program.
    """
    # The builder sends its mount namespace to PID 1 through this pair.
    pid_1_socket, builder_socket = socket.socketpair()
    # The files, such as cgroup.procs, to which the child of the last `fork()` must write to join its cgroups.
    cgroup_files: list[str] = []

    def fork() -> int:
        """Forks a child for the container's cgroup. Returns its pid, or 0 in the child."""
        pid, cgroup_files[:] = control_groups.fork(cgroups.group_of(config["container"]))
        return pid

    def enter() -> None:
        """Moves this process into the container's cgroups and into the pod's user namespace."""
        cgroups.join(cgroup_files, config["oom_score"])
        # This also makes the pod's root user the owner of the streams.
        users.enter(config, streams=tuple(fd for fd in streams if fd >= 0))

    def become_program() -> None:
        builder_socket.close()
        # This is a file descriptor, or -1 if the builder has failed.
        mount_namespace = user_namespaces.receive_mount_namespace(pid_1_socket)
        if mount_namespace >= 0:
            # PID 1 has inherited its cgroups and its user namespace, so it has neither to join.
            run({**config, "cgroup_files": []}, mount_namespace, None)
        os._exit(child.EXIT_NOT_STARTED)

    with pid_1_socket, builder_socket:
        pid_1 = user_namespaces.fork_pid_1(fork, enter, become_program)
        namespace = -1
        try:
            namespace = os.open(f"/proc/{pid_1}/ns/pid", os.O_RDONLY | os.O_CLOEXEC)
            with pid_namespaces.entered(namespace):
                if fork() == 0:
                    builder_config: ProcessConfig = {
                        **config,
                        "cgroup_files": cgroup_files,
                        # The builder must not create a terminal in the container's /dev/pts.
                        "own_terminal": False,
                        # With this socket, `run` does not execute the program. It builds the root file
                        # system, enters `users`, sends its mount namespace to PID 1, and exits.
                        "hand_over_fd": builder_socket.fileno(),
                    }
                    run(builder_config, _NO_MOUNT_NAMESPACE, users)
        except OSError:
            os.kill(pid_1, signal.SIGKILL)
            raise
        finally:
            if namespace >= 0:
                os.close(namespace)
    return pid_1
