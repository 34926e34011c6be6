"""Forks the next container's process before anybody asks for the container.

The first half of a start is the same for nearly every container: a PID namespace, a mount namespace, /proc,
/sys and masked files. The preforked process does that, then waits for the container's request. A container
that needs something else, or comes too soon, is forked in the ordinary way.

An image's program is PID 1 of its namespace, and any other program has a pause process before it. So there is
a process for each of these two kinds that the node runs, and a batch of them while many pods start.
"""

from __future__ import annotations

import contextlib
import marshal
import os
import signal
import socket
from collections.abc import Iterator, Mapping, Sequence

from orchestra_agent.runtime.spawner import child, syscalls
from orchestra_agent.runtime.spawner.code_pages import take_page_faults
from orchestra_agent.runtime.spawner.descriptors import close_all, close_others
from orchestra_agent.runtime.spawner.node_rootfs import NodeRootfs
from orchestra_agent.runtime.spawner.pid_namespaces import PidNamespaces
from orchestra_agent.runtime.spawner.pod_rootfs import PodRootfs

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# A socket takes a message of this size at once, without waiting for the reader.
_MESSAGE_MAX = 1 << 16
_DESCRIPTORS_MAX = 64
_BATCH_MAX = 8


class PreforkedProcesses:
    """The preforked processes for images, and those for all other containers."""

    def __init__(self) -> None:
        self._by_kind: dict[bool, list[PreforkedProcess]] = {}

    def _all(self) -> list[PreforkedProcess]:
        return [each for found in self._by_kind.values() for each in found]

    @property
    def exist(self) -> bool:
        """Whether a process waits for a container."""
        return any(each.pid for each in self._all())

    def of_kind(self, *, for_image: bool) -> PreforkedProcess:
        """Returns the process for a container, and from now on keeps one of this kind."""
        if for_image not in self._by_kind:
            self._by_kind[for_image] = [PreforkedProcess(for_image=for_image) for _ in range(_BATCH_MAX)]
        found = self._by_kind[for_image]
        return next((each for each in found if each.pid), found[0])

    def fork(self, pid_namespaces: PidNamespaces, node: NodeRootfs, *, has_time: bool) -> None:
        """Forks one of each kind that has none. has_time: no container is about to start. Raises: OSError."""
        wanted = [self.of_kind(for_image=kind) for kind in list(self._by_kind) or [False]]
        missing = [each for each in wanted if not each.pid]
        for each in missing:
            each.fork(pid_namespaces, node, has_time=has_time)
        if missing and has_time:
            take_page_faults()

    def fork_batch(
        self, pid_namespaces: PidNamespaces, node: NodeRootfs, count: int, *, for_image: bool
    ) -> None:
        """Forks the processes for several containers that are about to start. Raises: OSError.

        After each fork the spawner takes a page fault for every page that it writes to, which costs more than
        the fork. Forks in a row share that cost.
        """
        for each in self._by_kind[for_image][:count]:
            each.fork(pid_namespaces, node)

    def join_groups(self) -> None:
        """Tells the process that became a container that its control groups exist."""
        for each in self._all():
            each.join_groups()

    def reaped(self, pid: int) -> None:
        """Notes that a child of the spawner has ended."""
        for each in self._all():
            each.reaped(pid)

    def end(self) -> None:
        """Ends them all."""
        for each in self._all():
            each.end()


class PreforkedProcess:
    """At most one process. pid: 0 without one. pause_pid: PID 1 of its namespace, 0 if it is that itself."""

    def __init__(self, *, for_image: bool) -> None:
        self._for_image = for_image
        self.pid = self.pause_pid = 0
        self._socket: socket.socket | None = None
        # The node's mounts when it was forked. An image shows none of them.
        self._host_mounts: list[str] = []

    def fork(self, pid_namespaces: PidNamespaces, node: NodeRootfs, *, has_time: bool = False) -> None:
        """Forks it, if there is none. has_time: no container is about to start. Raises: OSError."""
        if self.pid:
            return
        node.share()
        if not self._for_image:
            node.read_mounts()
        self._host_mounts = node.host_mounts
        self._socket, its_socket = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._socket.setblocking(False)
        try:
            self.pause_pid, namespace = (0, -1) if self._for_image else pid_namespaces.new()
            try:
                with pid_namespaces.entered(namespace):
                    self.pid = os.fork()
                    if self.pid == 0:
                        _wait(its_socket, node, for_image=self._for_image, has_time=has_time)
            finally:
                if namespace >= 0:
                    os.close(namespace)
        except OSError:
            self.end()
            raise
        finally:
            its_socket.close()

    def start(
        self,
        request: Mapping[str, Any],
        tags: tuple[int, int],
        namespaces: Sequence[tuple[int, int]],
        node: NodeRootfs,
        pod: PodRootfs,
        tmpfs: Sequence[str],
        stdio: tuple[int, int, int],
        status: int,
    ) -> tuple[int, int]:
        """Makes it a container, as child.run does; (pid, pause_pid).

        tags: for the process and for its pause process. tmpfs: the pod's memory volumes. They are mounted in
        the spawner's mount namespace, which the process has left. It waits for `join_groups` before it joins
        its control groups. Raises: OSError when there is no such process, or the request does not fit.
        """
        if self._socket is None:
            raise ProcessLookupError(3, "no process was forked ahead")
        if not self._for_image and self._host_mounts != node.host_mounts:
            self.end()
            raise ProcessLookupError(3, "the node's mounts have changed since")
        message = (
            request,
            tags[0],
            [kind for _, kind in namespaces],
            pod.state(),
            list(tmpfs),
            stdio[0] >= 0,
        )
        data = marshal.dumps(message)  # type: ignore[arg-type]
        fds = [status, *(fd for fd in stdio if fd >= 0), *(fd for fd, _ in namespaces)]
        if len(data) > _MESSAGE_MAX or len(fds) + len(tmpfs) > _DESCRIPTORS_MAX:
            raise OSError(7, "the request is too long for a preforked process")
        mounts: list[int] = []
        try:
            for path in tmpfs:
                mounts.append(syscalls.clone_mount(path))
            socket.send_fds(self._socket, [data], [*fds, *mounts])
        finally:
            close_all(mounts)
        # If it has ended meanwhile, the container's exit reports that.
        with contextlib.suppress(ProcessLookupError):
            if self.pause_pid:
                PidNamespaces.set_tag(self.pause_pid, tags[1])
        found, self.pid, self.pause_pid = (self.pid, self.pause_pid), 0, 0
        return found

    def join_groups(self) -> None:
        """Tells the process that became a container that its control groups exist."""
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
            self._forget()
        elif pid and pid == self.pid:
            self.end()

    def end(self) -> None:
        """Ends the process, also one that became a container and still waits for `join_groups`."""
        if first := self.pause_pid or self.pid:
            # The kernel kills everything in its namespace.
            os.kill(first, signal.SIGKILL)
        self._forget()


def _wait(spawner: socket.socket, node: NodeRootfs, *, for_image: bool, has_time: bool) -> None:
    """Waits for a container's request and becomes that container. Never returns."""
    try:
        # Copies of other containers' pipes would keep them open.
        close_others(spawner.fileno())
        failed: list[OSError] = []
        try:
            child.begin(node, {"base": "image" if for_image else "node"})
        except OSError as error:
            failed.append(error)
        if has_time:
            take_page_faults()
        data, fds, _, _ = socket.recv_fds(spawner, _MESSAGE_MAX, _DESCRIPTORS_MAX)
        if data:
            for fd in fds:
                # Before Python 3.12 recv_fds ignores MSG_CMSG_CLOEXEC.
                os.set_inheritable(fd, False)
            request, tag, kinds, pod, tmpfs, has_stdin = marshal.loads(data)
            status, *fds = fds
            stdin = fds.pop(0) if has_stdin else -1
            stdout, stderr, *fds = fds
            namespaces, mounts = fds[: len(kinds)], fds[len(kinds) :]

            def begin(*_: object) -> None:
                for error in failed:
                    raise error
                for fd, path in zip(mounts, tmpfs, strict=True):
                    syscalls.attach_mount(fd, path)

            child.run(
                {**request, "cgroup_files": _when_made(spawner, request["cgroup_files"])},
                tag=tag,
                namespaces=list(zip(namespaces, kinds, strict=True)),
                node=node,
                pod=PodRootfs.restored(pod),
                enter=-1,
                stdio=(stdin, stdout, stderr),
                status=status,
                begin=begin,
            )
    finally:
        os._exit(child.EXIT_NOT_STARTED)


def _when_made(spawner: socket.socket, cgroup_files: Sequence[str]) -> Iterator[str]:
    """The files to join the control groups by, once the spawner has made these."""
    if not spawner.recv(1):
        raise ProcessLookupError(3, "the container's control groups could not be made")
    yield from cgroup_files
