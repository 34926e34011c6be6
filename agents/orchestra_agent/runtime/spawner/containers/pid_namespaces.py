"""Creates containers' PID namespaces.

PID 1 of such a namespace is either the container's own program, or a pause process, which only waits and so
keeps the namespace alive. A pause process runs a tiny generated binary, or `sleep` if there is none for this
CPU architecture.
"""

from __future__ import annotations

import contextlib
import os
import resource
import signal
from collections.abc import Iterator

from orchestra_agent.runtime.spawner.containers import child
from orchestra_agent.runtime.spawner.isolation import pause
from orchestra_agent.runtime.spawner.isolation.user_namespaces import UserNamespace, fork_pid_1
from orchestra_agent.runtime.spawner.linux import process_tags, syscalls
from orchestra_agent.runtime.spawner.state import Serializable

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Self

_NEW_NAMESPACE = -1


@contextlib.contextmanager
def _restoring_network_namespace() -> Iterator[None]:
    own = os.open("/proc/self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
    try:
        yield
    finally:
        syscalls.setns(own, syscalls.CLONE_NEWNET)
        os.close(own)


class PidNamespaces(Serializable):
    """Creates PID namespaces with pause processes, and forks into them."""

    STATE_NAME = "Pids"

    def __init__(self, program: str) -> None:
        # The path of the pause program, or "" if there is none for this CPU architecture.
        self.program = program
        # A file descriptor of the spawner's own PID namespace, which `entered` restores at its end.
        self.own = -1
        # The pid of a pause process that was started in advance for the next container, or 0. It saves that
        # container the time of a start, and uses only 12 kB of memory while it waits.
        self.spare = 0
        # A descriptor of an empty network namespace for pause processes, or -1. Without it, a container could
        # see the node's network in /proc/1/net.
        self.no_network = -1

    @classmethod
    def empty(cls) -> Self:
        return cls("")

    def open(self) -> Self:
        """Opens the spawner's own namespace."""
        self.own = os.open("/proc/self/ns/pid", os.O_RDONLY | os.O_CLOEXEC)
        return self

    def hide_network(self) -> None:
        """Creates the empty network namespace for pause processes, if the spawner can return from it."""
        if self.no_network < 0 and syscalls.owns_namespace("net"):
            # A kernel without network namespaces has nothing to hide.
            with contextlib.suppress(OSError), _restoring_network_namespace():
                syscalls.unshare(syscalls.CLONE_NEWNET)
                self.no_network = os.open("/proc/self/ns/net", os.O_RDONLY | os.O_CLOEXEC)

    @contextlib.contextmanager
    def entered(self, namespace: int) -> Iterator[None]:
        """Puts the children forked inside `with` into `namespace`: a file descriptor, or _NEW_NAMESPACE.

        The spawner itself stays in its own: see setns(2), CLONE_NEWPID.
        """
        if namespace < 0:
            syscalls.unshare(syscalls.CLONE_NEWPID)
        else:
            syscalls.setns(namespace, syscalls.CLONE_NEWPID)
        try:
            yield
        finally:
            syscalls.setns(self.own, syscalls.CLONE_NEWPID)

    def new(self, tag: int = 0, users: UserNamespace | None = None) -> tuple[int, int]:
        """Returns the pid of a new pause process, and a descriptor of its PID namespace. Raises: OSError.

        `tag` is passed to `set_tag` unless it is 0. If `users` is given, that user namespace owns the new
        PID namespace.
        """
        if users is None:
            pid = self.spare or self._start()
            self.spare = 0
        else:
            pid = self._start_in(users)
        if tag:
            self.set_tag(pid, tag)
        return pid, os.open(f"/proc/{pid}/ns/pid", os.O_RDONLY | os.O_CLOEXEC)

    @staticmethod
    def set_tag(pid: int, tag: int) -> None:
        """Tags a pause process, so that the agent can find and kill it if it outlives the spawner."""
        soft_and_hard_limit = process_tags.limits_of(tag)
        resource.prlimit(pid, process_tags.RLIMIT_LOCKS, soft_and_hard_limit)

    def _start(self) -> int:
        with self.entered(_NEW_NAMESPACE), contextlib.ExitStack() as stack:
            if self.no_network >= 0:
                stack.enter_context(_restoring_network_namespace())
                syscalls.setns(self.no_network, syscalls.CLONE_NEWNET)
            # `fallback` runs in a forked child, and only if `self.program` is "".
            return pause.start(self.program, fallback=child.run_pause)

    def _start_in(self, users: UserNamespace) -> int:
        def enter() -> None:
            if self.no_network >= 0:
                syscalls.setns(self.no_network, syscalls.CLONE_NEWNET)
            # After `become_root`, this process may have no access to the directories above the pause program.
            # So change to the program's directory now, and run it by a relative path.
            os.chdir(os.path.dirname(self.program) or "/")
            users.become_root()

        program = f"./{pause.NAME}" if self.program else ""
        return fork_pid_1(fork=os.fork, enter=enter, run=lambda: child.run_pause(program))

    def keep_spare(self) -> None:
        """Starts a pause process for the next container. If that fails, `new` starts one when needed."""
        if not self.spare:
            with contextlib.suppress(OSError):
                self.spare = self._start()

    def reaped(self, pid: int) -> None:
        """Notes that a child of the spawner has ended."""
        if pid == self.spare:
            self.spare = 0

    def close(self) -> None:
        """Ends the spare pause process."""
        if self.spare:
            os.kill(self.spare, signal.SIGKILL)
            self.spare = 0
