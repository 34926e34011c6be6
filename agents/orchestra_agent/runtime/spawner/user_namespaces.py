"""The user namespace of a pod with `hostUsers: false`, whose root is an ordinary user of the node.

It owns the pod's other namespaces, so capabilities act there and nowhere else. A container's process makes
its root with the node's privileges (see `mapped_rootfs`), and enters the user namespace last. The kernel then
locks those mounts: the container can add its own, but uncover nothing. Source: user_namespaces(7).
"""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import stat
import sys
from collections.abc import Callable, Iterator, Mapping

from orchestra_agent.runtime.spawner import id_ranges, syscalls
from orchestra_agent.runtime.spawner.descriptors import close_all
from orchestra_agent.runtime.spawner.state import Serializable

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any, NoReturn, Self


class UserNamespace(Serializable):
    """One pod's user namespace. first: the node's id of its root. fd, lock: hold it and its range."""

    def __init__(self, first: int, fd: int, lock: int) -> None:
        self.first = first
        self.fd = fd
        self.lock = lock

    @classmethod
    def empty(cls) -> Self:
        return cls(0, -1, -1)

    @classmethod
    def make(cls, pod: str, record: str) -> Self:
        """Makes the user namespace of a pod. record: see id_ranges.claim. Raises: OSError."""
        first, lock = id_ranges.claim(pod, record)
        try:
            return cls(first, _new(first), lock)
        except OSError:
            os.close(lock)
            raise

    def close(self) -> None:
        """Frees the range. The pod's processes have ended."""
        close_all((self.fd, self.lock))

    def descriptors(self, request: Mapping[str, Any]) -> tuple[int, ...]:
        """The descriptors that `enter` needs."""
        return (self.fd, request["hand_over"]) if "hand_over" in request else (self.fd,)

    @staticmethod
    def check_ids(security: Mapping[str, Any]) -> None:
        """Checks that the namespace has a container's user and groups. Raises: OSError."""
        highest = max(security.get("user") or 0, security.get("group") or 0, *security.get("groups", ()))
        if highest >= id_ranges.SIZE:
            raise OSError(
                errno.EINVAL, f"a pod with hostUsers: false has the ids 0 to 65535, and not {highest}"
            )

    def on_node(self, security: Mapping[str, Any]) -> tuple[int, int]:
        """The node's ids of a container's user and group."""
        return self.first + (security.get("user") or 0), self.first + (security.get("group") or 0)

    def take_over(self, folder: str) -> None:
        """Gives the pod's root a folder that the spawner has just filled. Raises: OSError."""
        for path, _, files in os.walk(folder):
            for each in (path, *(f"{path}/{name}" for name in files)):
                os.lchown(each, self.first, self.first)

    def become_root(self) -> None:
        """Makes this process the pod's root, with all capabilities there and none on the node."""
        # Until exec it has descriptors of the node, which no process of the pod may get at.
        syscalls.forbid_tracing()
        syscalls.setns(self.fd, syscalls.CLONE_NEWUSER)
        os.setgroups([])
        os.setresgid(0, 0, 0)
        os.setresuid(0, 0, 0)
        # With fs.suid_dumpable a change of user allows it again.
        syscalls.forbid_tracing()

    def enter(
        self, request: Mapping[str, Any], streams: tuple[int, ...] = (0, 1, 2), *, has_made_root: bool = False
    ) -> None:
        """Moves the process of a container or a command here, with its standard streams. Raises: OSError.

        A process that has made the root for another one (see `mapped_start`) hands that over, and ends.
        """
        for fd in streams:
            if os.isatty(fd):
                os.fchown(fd, self.first, -1)
            elif not stat.S_ISCHR(os.fstat(fd).st_mode):
                os.fchown(fd, self.first, self.first)
        self.become_root()
        if request.get("cgroup_view", ([], False))[1]:
            syscalls.unshare(syscalls.CLONE_NEWCGROUP)
        if has_made_root:
            syscalls.unshare(syscalls.CLONE_NEWNS)
            if "hand_over" in request:
                _hand_over_root(request["hand_over"])


def fork_first(fork: Callable[[], int], enter: Callable[[], None], run: Callable[[], None]) -> int:
    """Starts PID 1 of a new PID namespace that a user namespace owns, and returns its pid. Raises: OSError.

    Only a process in the user namespace can make that. So a helper is made by `fork`, calls `enter`, forks
    and ends. Its child calls `run` only once the spawner has adopted it, or the helper's end would send it
    the signal that is meant for the spawner's.
    """
    ours, its = socket.socketpair()
    with ours, its:
        helper = fork()
        if helper == 0:
            with _reporting(its):
                ours.close()
                enter()
                syscalls.unshare(syscalls.CLONE_NEWPID)
                if pid := os.fork():
                    its.send(b"+%d" % pid)
                elif its.recv(1):
                    its.close()
                    run()
        its.close()
        os.waitpid(helper, 0)
        # A helper that was killed has said nothing, and its child keeps the socket open.
        ours.setblocking(False)
        pid = int(_answer(ours))
        ours.send(b"+")
        return pid


def _hand_over_root(channel: int) -> NoReturn:
    """Sends this process's mount namespace to the process that waits in `await_root`, and ends."""
    namespace = os.open("/proc/self/ns/mnt", os.O_RDONLY)
    rights = (socket.SOL_SOCKET, socket.SCM_RIGHTS, namespace.to_bytes(4, sys.byteorder))
    socket.socket(fileno=channel).sendmsg([b"+"], [rights])
    os._exit(0)


def await_root(channel: socket.socket) -> int:
    """The mount namespace that `UserNamespace.enter` hands over, or -1 if that process has failed."""
    _, rights, _, _ = channel.recvmsg(1, socket.CMSG_LEN(4), socket.MSG_CMSG_CLOEXEC)
    return int.from_bytes(rights[0][2], sys.byteorder) if rights else -1


def why_unavailable(memory: str, disk: str) -> str:
    """Why pods cannot have user namespaces, "" if they can. memory, disk: a tmpfs, and the data directory."""
    if not syscalls.is_host_root():
        return "this node's agent is not the machine's root"
    try:
        namespace = _new(id_ranges.FIRST)
    except OSError as error:
        return (
            f"the kernel makes no user namespace ({error.strerror}): see the sysctl user.max_user_namespaces"
        )
    try:
        for path, why in (
            (memory, "the kernel cannot map the ids of volumes: that takes Linux 6.3"),
            (disk, f"the file system of {disk} cannot map ids, as ext4, XFS and Btrfs can"),
        ):
            try:
                fd = syscalls.clone_mount(path)
                try:
                    syscalls.map_ids(fd, namespace)
                finally:
                    os.close(fd)
            except OSError:
                return why
    finally:
        os.close(namespace)
    return ""


def _new(first: int) -> int:
    """A descriptor of a new user namespace whose ids begin at `first`. Raises: OSError."""
    ours, its = socket.socketpair()
    with ours, its:
        helper = os.fork()
        if helper == 0:
            with _reporting(its):
                ours.close()
                syscalls.unshare(syscalls.CLONE_NEWUSER)
                its.send(b"+")
                its.recv(1)
        its.close()
        try:
            _answer(ours)
            for name in ("uid_map", "gid_map"):
                with open(f"/proc/{helper}/{name}", "w") as file:
                    file.write(f"0 {first} {id_ranges.SIZE}")
            return os.open(f"/proc/{helper}/ns/user", os.O_RDONLY | os.O_CLOEXEC)
        finally:
            ours.close()
            os.waitpid(helper, 0)


@contextlib.contextmanager
def _reporting(spawner: socket.socket) -> Iterator[None]:
    """Ends a forked process after the block, and tells the spawner what has failed in it."""
    try:
        yield
    except OSError as error:
        spawner.send(f"-{error.strerror or error}".encode(errors="replace"))
    finally:
        os._exit(0)


def _answer(helper: socket.socket) -> bytes:
    """What a helper has sent after `+`. Raises: OSError with its error."""
    answer = helper.recv(512)
    if not answer.startswith(b"+"):
        raise OSError(errno.EPERM, answer[1:].decode(errors="replace") or "a helper of the spawner has died")
    return answer[1:]
