"""PID namespaces of containers. Their PID 1 is an image's program, or else a pause process (see pause.py)."""

from __future__ import annotations

import contextlib
import os
import resource
import signal
from collections.abc import Iterator

from orchestra_agent.runtime.spawner import child, pause, process_tags, syscalls
from orchestra_agent.runtime.spawner.state import Serializable
from orchestra_agent.runtime.spawner.user_namespaces import UserNamespace, fork_first

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Self


@contextlib.contextmanager
def _own_network_afterwards() -> Iterator[None]:
    own = os.open("/proc/self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
    try:
        yield
    finally:
        syscalls.setns(own, syscalls.CLONE_NEWNET)
        os.close(own)


class PidNamespaces(Serializable):
    """Makes PID namespaces, and forks into them. program: the pause program's path."""

    STATE_NAME = "Pids"

    def __init__(self, program: str) -> None:
        self.program = program
        # The spawner's own namespace, to return to.
        self.own = -1
        # A pause process for the next container, 0 for none: starting one takes time, keeping it 12 kB.
        self.spare = 0
        # An empty network namespace for pause processes, or -1. /proc/1/net shows a container their network.
        self.no_network = -1

    @classmethod
    def empty(cls) -> Self:
        return cls("")

    def open(self) -> Self:
        """Opens the spawner's own namespace."""
        self.own = os.open("/proc/self/ns/pid", os.O_RDONLY | os.O_CLOEXEC)
        return self

    def hide_network(self) -> None:
        """Makes the network namespace for pause processes, where pods can have their own."""
        if self.no_network < 0 and syscalls.is_host_root():
            # A kernel without network namespaces has nothing to hide.
            with contextlib.suppress(OSError), _own_network_afterwards():
                syscalls.unshare(syscalls.CLONE_NEWNET)
                self.no_network = os.open("/proc/self/ns/net", os.O_RDONLY | os.O_CLOEXEC)

    @contextlib.contextmanager
    def entered(self, namespace: int) -> Iterator[None]:
        """Children forked inside `with` are in this namespace (-1: a new one).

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
        """(pid of a pause process, its namespace). Raises: OSError.

        tag: see `set_tag`, 0 for none yet. users: the namespace's owner, None for the node.
        """
        if users is None:
            pid, self.spare = self.spare or self._start(), 0
        else:
            pid = self._start_in(users)
        if tag:
            self.set_tag(pid, tag)
        return pid, os.open(f"/proc/{pid}/ns/pid", os.O_RDONLY | os.O_CLOEXEC)

    @staticmethod
    def set_tag(pid: int, tag: int) -> None:
        """Tags a pause process, so that it is found if the spawner dies. Raises: OSError."""
        resource.prlimit(pid, process_tags.RLIMIT_LOCKS, process_tags.limits_of(tag))

    def _start(self) -> int:
        with self.entered(-1), contextlib.ExitStack() as stack:
            if self.no_network >= 0:
                stack.enter_context(_own_network_afterwards())
                syscalls.setns(self.no_network, syscalls.CLONE_NEWNET)
            return pause.start(self.program, child.run_pause)

    def _start_in(self, users: UserNamespace) -> int:
        def enter() -> None:
            if self.no_network >= 0:
                syscalls.setns(self.no_network, syscalls.CLONE_NEWNET)
            # The pod's root may not pass the folders above the program.
            os.chdir(os.path.dirname(self.program) or "/")
            users.become_root()

        return fork_first(os.fork, enter, lambda: child.run_pause(self.program and f"./{pause.NAME}"))

    def keep_spare(self) -> None:
        """Starts a pause process for the next container. If that fails, the container starts its own."""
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
