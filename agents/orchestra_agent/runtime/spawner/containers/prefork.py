"""Forks the next container's process before the agent requests the container, to shorten its start.

The first half of a start (`child.begin`) is the same for nearly every container: a PID namespace, a mount
namespace, /proc, /sys and masked files. The preforked process does that, then waits for its configuration
from the spawner. If no preforked process is ready, or a container needs a different setup, the spawner forks
the container's process on request.

There are two kinds of container. One runs from an image, and its program is PID 1 of its namespace. The other
has no image, and has a pause process as PID 1. One process is kept ready for each kind that the node uses, or
several while many pods start.
"""

from __future__ import annotations

import contextlib
import errno
import marshal
import os
import signal
import socket
from collections.abc import Iterable, Iterator, Sequence

from orchestra_agent.runtime.spawner import defaults
from orchestra_agent.runtime.spawner.containers import child
from orchestra_agent.runtime.spawner.containers.pid_namespaces import PidNamespaces
from orchestra_agent.runtime.spawner.filesystem.node_rootfs import NodeRootfs
from orchestra_agent.runtime.spawner.filesystem.pod_rootfs import PodRootfs
from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.runtime.spawner.linux.descriptors import close_all, close_others
from orchestra_agent.runtime.spawner.linux.memory_pages import copy_shared_pages

# This replaces `typing.TYPE_CHECKING`, to save the import of `typing`.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.config import ProcessConfig

# The socket accepts a message of this size at once, without waiting for the reader.
_MESSAGE_MAX = 1 << 16
# The most file descriptors that are sent with one message.
_DESCRIPTORS_MAX = 64
# The most processes of one kind that are kept ready.
_BATCH_MAX = 8


class PreforkedProcesses:
    """The preforked processes of both kinds: for containers with an image, and for those without one."""

    def __init__(self) -> None:
        # The slots of each kind that has been used, by `for_image`.
        self._by_kind: dict[bool, list[PreforkedProcess]] = {}

    def _all(self) -> list[PreforkedProcess]:
        return [each for slots in self._by_kind.values() for each in slots]

    def of_kind(self, *, for_image: bool) -> PreforkedProcess:
        """Returns a slot with a process of this kind, or else an empty one. Marks the kind as in use."""
        if for_image not in self._by_kind:
            self._by_kind[for_image] = [PreforkedProcess(for_image=for_image) for _ in range(_BATCH_MAX)]
        slots = self._by_kind[for_image]
        return next((each for each in slots if each.pid), slots[0])

    def fork(self, pid_namespaces: PidNamespaces, node: NodeRootfs, *, has_time: bool) -> None:
        """Forks a process of each kind in use that has none. Raises: OSError.

        `has_time` means that no container is about to start. Only then do the spawner and the new processes
        spend time on `copy_shared_pages`.
        """
        # Until a kind has been used, prepare for a container without an image.
        kinds = list(self._by_kind) or [False]
        wanted = [self.of_kind(for_image=for_image) for for_image in kinds]
        missing = [each for each in wanted if not each.pid]
        for each in missing:
            each.fork(pid_namespaces, node, has_time=has_time)
        if missing and has_time:
            copy_shared_pages()

    def fork_batch(
        self, pid_namespaces: PidNamespaces, node: NodeRootfs, count: int, *, for_image: bool
    ) -> None:
        """Forks the processes for several containers that are about to start. Raises: OSError.

        After a fork, the spawner's first write to each page causes a copy-on-write fault. These faults cost
        more than the fork. Forking several times in a row avoids most of them between the forks.
        """
        for each in self._by_kind[for_image][:count]:
            each.fork(pid_namespaces, node)

    def join_groups(self) -> None:
        """Lets the process that `start` has just configured join its cgroups. Call it once they exist."""
        for each in self._all():
            each.join_groups()

    def reaped(self, pid: int) -> None:
        """Notes that a child of the spawner has ended."""
        for each in self._all():
            each.reaped(pid)

    def end(self) -> None:
        """Kills all preforked processes."""
        for each in self._all():
            each.end()


class PreforkedProcess:
    """A slot for one preforked process."""

    def __init__(self, *, for_image: bool) -> None:
        self._for_image = for_image
        # 0 while the slot is empty.
        self.pid = 0
        # The pause process of its PID namespace; 0 if the preforked process is PID 1 itself.
        self.pause_pid = 0
        # The connection to the process. Between `start` and `join_groups` it is open although `pid` is 0.
        self._socket: socket.socket | None = None
        # The node's mounts at the time of the fork. They do not matter to a container that runs from an
        # image, since it sees none of them.
        self._host_mounts: list[str] = []

    def fork(self, pid_namespaces: PidNamespaces, node: NodeRootfs, *, has_time: bool = False) -> None:
        """Forks the process, if the slot is empty. See `PreforkedProcesses.fork`. Raises: OSError."""
        if self.pid:
            return
        # Turn on mount propagation (MS_SHARED), so that the child sees pods' mounts that are made later.
        node.share()
        if not self._for_image:
            node.read_mounts()
        self._host_mounts = node.host_mounts
        self._socket, child_socket = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._socket.setblocking(False)
        try:
            # With -1 in place of a descriptor, the fork below creates a new PID namespace.
            self.pause_pid, namespace = (0, -1) if self._for_image else pid_namespaces.new()
            try:
                with pid_namespaces.entered(namespace):
                    self.pid = os.fork()
                    if self.pid == 0:
                        _wait_and_run(child_socket, node, for_image=self._for_image, has_time=has_time)
            finally:
                if namespace >= 0:
                    os.close(namespace)
        except OSError:
            self.end()
            raise
        finally:
            child_socket.close()

    def start(
        self,
        config: ProcessConfig,
        tags: tuple[int, int],
        namespaces: Sequence[tuple[int, int]],
        node: NodeRootfs,
        pod: PodRootfs,
        tmpfs: Sequence[str],
        stdio: tuple[int, int, int],
        status_fd: int,
    ) -> tuple[int, int]:
        """Makes the process call `child.run`. Returns its pid and that of its pause process.

        The process waits for a call of `join_groups` before it joins its cgroups.

        tags: the container's tag, and one for its pause process.
        namespaces: (descriptor, CLONE_NEW* flag) for each namespace to join.
        tmpfs: the paths of the pod's tmpfs volumes. They were mounted after the fork, so the process may not
        see them in its own mount namespace. Each mount is therefore sent to it as a descriptor.
        stdio: the descriptors of stdin, stdout and stderr. That of stdin is -1 if the container has none.

        Raises: OSError if the slot is empty, or the process is unsuitable for the request.
        """
        if self._socket is None:
            raise ProcessLookupError(errno.ESRCH, "no process was forked ahead")
        if not self._for_image and self._host_mounts != node.host_mounts:
            self.end()
            raise ProcessLookupError(errno.ESRCH, "the node's mounts have changed since")
        # `_wait_and_run` unpacks the message and the descriptors in this order.
        message = (
            config,
            tags[0],
            [clone_flag for _, clone_flag in namespaces],
            pod.state(),
            list(tmpfs),
            stdio[0] >= 0,
        )
        data = marshal.dumps(message)  # type: ignore[arg-type]
        fds = [status_fd, *(fd for fd in stdio if fd >= 0), *(fd for fd, _ in namespaces)]
        if len(data) > _MESSAGE_MAX or len(fds) + len(tmpfs) > _DESCRIPTORS_MAX:
            raise OSError(errno.E2BIG, "the request is too long for a preforked process")
        mounts: list[int] = []
        try:
            for path in tmpfs:
                mounts.append(syscalls.clone_mount(path))
            socket.send_fds(self._socket, [data], [*fds, *mounts])
        finally:
            close_all(mounts)
        # If the pause process has ended meanwhile, the container's exit reports that.
        with contextlib.suppress(ProcessLookupError):
            if self.pause_pid:
                PidNamespaces.set_tag(self.pause_pid, tags[1])
        pids = (self.pid, self.pause_pid)
        self.pid = self.pause_pid = 0
        return pids

    def join_groups(self) -> None:
        """Tells the process that its cgroups exist. Does nothing unless `start` has just configured it."""
        if self._socket is not None and not self.pid:
            with contextlib.suppress(OSError):
                self._socket.send(b"+")
            self._forget()

    def _forget(self) -> None:
        if self._socket is not None:
            self._socket.close()
        self._socket = None
        self.pid = self.pause_pid = 0

    def reaped(self, pid: int) -> None:
        """Notes that a child of the spawner has ended."""
        if pid and pid == (self.pause_pid or self.pid):
            # PID 1 has ended, so the kernel has killed everything else in its namespace.
            self._forget()
        elif pid and pid == self.pid:
            # The pause process is still running.
            self.end()

    def end(self) -> None:
        """Kills the waiting process, and empties the slot.

        A process that `start` has configured is not killed. If it still waits for `join_groups`, it exits
        because the socket is closed.
        """
        if pid_1 := self.pause_pid or self.pid:
            # The kernel kills everything else in its namespace.
            os.kill(pid_1, signal.SIGKILL)
        self._forget()


def _wait_and_run(spawner: socket.socket, node: NodeRootfs, *, for_image: bool, has_time: bool) -> None:
    """Runs in the preforked process: waits for a configuration and becomes that container. Never returns."""
    try:
        # Copies of other containers' pipes would keep them open.
        close_others(spawner.fileno())
        # An error in the first steps is reported once there is a container to report it for.
        failed: list[OSError] = []
        try:
            child.begin(node, {**defaults.blank_config(), "base": "image" if for_image else "node"})
        except OSError as error:
            failed.append(error)
        if has_time:
            copy_shared_pages()
        data, fds, _, _ = socket.recv_fds(spawner, _MESSAGE_MAX, _DESCRIPTORS_MAX)
        if data:
            for fd in fds:
                # Before Python 3.12 recv_fds ignores MSG_CMSG_CLOEXEC.
                os.set_inheritable(fd, False)
            received_config, tag, clone_flags, pod, tmpfs, has_stdin = marshal.loads(data)
            config: ProcessConfig = received_config
            config["cgroup_files"] = _once_created(spawner, config["cgroup_files"])
            status_fd, *fds = fds
            stdin = fds.pop(0) if has_stdin else -1
            stdout, stderr, *fds = fds
            namespaces = fds[: len(clone_flags)]
            mounts = fds[len(clone_flags) :]

            # `child.run` calls this in place of `child.begin`, which this process has called above.
            def begin(*_: object) -> None:
                for error in failed:
                    raise error
                for fd, path in zip(mounts, tmpfs, strict=True):
                    syscalls.attach_mount(fd, path)

            child.run(
                config,
                tag=tag,
                namespaces=list(zip(namespaces, clone_flags, strict=True)),
                node=node,
                pod=PodRootfs.restored(pod),
                # -1 means none to join. Only an exec into a running container joins a mount namespace.
                mount_namespace=-1,
                stdio=(stdin, stdout, stderr),
                status_fd=status_fd,
                begin=begin,
            )
    finally:
        os._exit(child.EXIT_NOT_STARTED)


def _once_created(spawner: socket.socket, cgroup_files: Iterable[str]) -> Iterator[str]:
    """Waits until the spawner has created the container's cgroups, then yields the files for joining them."""
    if not spawner.recv(1):
        raise ProcessLookupError(errno.ESRCH, "the container's control groups could not be made")
    yield from cgroup_files
