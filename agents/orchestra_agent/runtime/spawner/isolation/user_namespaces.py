"""The user namespace of a pod with `hostUsers: false`, whose root is an ordinary user of the node.

The user namespace owns the pod's other namespaces, so the pod's capabilities apply there and nowhere else. A
container's root file system is built by a process that is still root on the node, and that enters the user
namespace only afterwards. The kernel then locks those mounts: the container can add its own, but cannot
unmount these to see what is below them.

Source: user_namespaces(7).
"""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import stat
import sys
from collections.abc import Callable, Iterator

from orchestra_agent.runtime.spawner.isolation import id_ranges
from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.runtime.spawner.linux.descriptors import close_all
from orchestra_agent.runtime.spawner.state import Serializable

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import ClassVar, NoReturn, Self

    from orchestra_agent.runtime.spawner.config import ProcessConfig
    from orchestra_agent.runtime.spawner.protocol.request_parts import SecuritySettings


class UserNamespace(Serializable):
    """One pod's user namespace."""

    STATE_FIELDS: ClassVar = {"first_id": "first"}

    def __init__(self, first_id: int, fd: int, lock: int) -> None:
        # The node's uid and gid for the pod's root user. The pod's other ids follow.
        self.first_id = first_id
        # The namespace's file descriptor, which keeps it alive.
        self.fd = fd
        # A file descriptor that keeps other pods from getting the same range of ids while it is open.
        self.lock = lock

    @classmethod
    def empty(cls) -> Self:
        return cls(0, -1, -1)

    @classmethod
    def make(cls, pod_uid: str, range_path: str) -> Self:
        """Creates a pod's user namespace. Raises: OSError.

        Its range of ids is saved at `range_path`, so that the pod gets the same range after a restart.
        """
        first_id, lock = id_ranges.reserve(pod_uid, range_path)
        try:
            return cls(first_id, _create_namespace(first_id), lock)
        except OSError:
            os.close(lock)
            raise

    def close(self) -> None:
        """Frees the namespace and its range of ids. The pod's processes must have ended."""
        close_all((self.fd, self.lock))

    def descriptors(self, config: ProcessConfig) -> tuple[int, ...]:
        """Returns the file descriptors that must stay open for `enter`."""
        return (self.fd, config["hand_over_fd"]) if config["hand_over_fd"] >= 0 else (self.fd,)

    @staticmethod
    def check_ids(security: SecuritySettings) -> None:
        """Checks that the namespace has a container's user and groups. Raises: OSError."""
        highest = max(security["user"] or 0, security["group"] or 0, *security["groups"])
        if highest >= id_ranges.SIZE:
            raise OSError(
                errno.EINVAL, f"a pod with hostUsers: false has the ids 0 to 65535, and not {highest}"
            )

    def node_ids(self, security: SecuritySettings) -> tuple[int, int]:
        """Returns the node's ids for a container's user and group."""
        return self.first_id + (security["user"] or 0), self.first_id + (security["group"] or 0)

    def chown_tree(self, folder: str) -> None:
        """Makes the pod's root user the owner of a newly created directory tree. Raises: OSError."""
        for path, _, files in os.walk(folder):
            for each in (path, *(f"{path}/{name}" for name in files)):
                os.lchown(each, self.first_id, self.first_id)

    def become_root(self) -> None:
        """Makes this process the pod's root user, with all capabilities there and none on the node."""
        # Until exec, this process has file descriptors of the node, which no process of the pod may reach.
        # `forbid_tracing` clears the "dumpable" flag of prctl(2), which denies them access to this process.
        syscalls.forbid_tracing()
        syscalls.setns(self.fd, syscalls.CLONE_NEWUSER)
        os.setgroups([])
        os.setresgid(0, 0, 0)
        os.setresuid(0, 0, 0)
        # If the sysctl fs.suid_dumpable is 1, the change of user has set the "dumpable" flag again.
        syscalls.forbid_tracing()

    def enter(
        self, config: ProcessConfig, streams: tuple[int, ...] = (0, 1, 2), *, has_made_root: bool = False
    ) -> None:
        """Moves this process into the namespace, and makes the pod own its standard streams. Raises: OSError.

        has_made_root: this process has just built the container's root file system.

        A container's PID 1 is forked inside the user namespace, so it lacks the privileges to build that file
        system. Another process builds it, and has a socket to PID 1 in `config["hand_over_fd"]`. In that
        process, this method sends the mount namespace to PID 1, and exits instead of returning.
        """
        for fd in streams:
            if os.isatty(fd):
                os.fchown(fd, self.first_id, -1)
            elif not stat.S_ISCHR(os.fstat(fd).st_mode):
                os.fchown(fd, self.first_id, self.first_id)
        self.become_root()
        _cgroup_mounts, has_cgroup_namespace = config["cgroup_view"]
        if has_cgroup_namespace:
            syscalls.unshare(syscalls.CLONE_NEWCGROUP)
        if has_made_root:
            syscalls.unshare(syscalls.CLONE_NEWNS)
            if config["hand_over_fd"] >= 0:
                _send_mount_namespace(config["hand_over_fd"])


def fork_pid_1(fork: Callable[[], int], enter: Callable[[], None], run: Callable[[], None]) -> int:
    """Starts PID 1 of a new PID namespace that a user namespace owns, and returns its pid. Raises: OSError.

    Only a process in the user namespace can create such a PID namespace. So this forks a helper process with
    the callback `fork`. The helper joins the user namespace with the callback `enter`, forks PID 1 and exits.
    The kernel then reparents PID 1 to the spawner (PR_SET_CHILD_SUBREAPER). PID 1 waits for that before it
    calls `run`, which asks to be killed when its parent dies (PR_SET_PDEATHSIG). Otherwise the helper's exit
    would kill it.
    """
    parent_socket, child_socket = socket.socketpair()
    with parent_socket, child_socket:
        helper = fork()
        if helper == 0:
            with _exiting_helper(child_socket):
                parent_socket.close()
                enter()
                syscalls.unshare(syscalls.CLONE_NEWPID)
                if pid := os.fork():
                    child_socket.send(b"+%d" % pid)
                elif child_socket.recv(1):
                    child_socket.close()
                    run()
        child_socket.close()
        os.waitpid(helper, 0)
        # Do not block: a helper that was killed has sent nothing, and its child keeps the socket open.
        parent_socket.setblocking(False)
        pid = int(_read_answer(parent_socket))
        parent_socket.send(b"+")
        return pid


def _send_mount_namespace(channel: int) -> NoReturn:
    """Sends the mount namespace with the new root file system to PID 1, and exits."""
    namespace = os.open("/proc/self/ns/mnt", os.O_RDONLY)
    rights = (socket.SOL_SOCKET, socket.SCM_RIGHTS, namespace.to_bytes(4, sys.byteorder))
    socket.socket(fileno=channel).sendmsg([b"+"], [rights])
    os._exit(0)


def receive_mount_namespace(channel: socket.socket) -> int:
    """Returns the mount namespace that `UserNamespace.enter` sends, or -1 if that process has failed."""
    _, rights, _, _ = channel.recvmsg(1, socket.CMSG_LEN(4), socket.MSG_CMSG_CLOEXEC)
    return int.from_bytes(rights[0][2], sys.byteorder) if rights else -1


def why_unavailable(tmpfs_directory: str, data_directory: str) -> str:
    """Returns why pods cannot have user namespaces, or "". It tests ID-mapped mounts of both directories."""
    if not syscalls.is_host_root():
        # Root in a system container may not map the ids of the host's file systems, however many ids it has.
        return "this node's agent is not root, or runs in an unprivileged container: use another node"
    try:
        namespace = _create_namespace(id_ranges.FIRST)
    except OSError as error:
        return (
            f"the kernel makes no user namespace ({error.strerror}): see the sysctl user.max_user_namespaces"
        )
    try:
        for path, why in (
            (tmpfs_directory, "the kernel cannot map the ids of volumes: that takes Linux 6.3"),
            (
                data_directory,
                f"the file system of {data_directory} cannot map ids, as ext4, XFS and Btrfs can",
            ),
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


def _create_namespace(first_id: int) -> int:
    """Opens a new user namespace whose ids begin at this id of the node. Raises: OSError."""
    parent_socket, child_socket = socket.socketpair()
    with parent_socket, child_socket:
        helper = os.fork()
        if helper == 0:
            with _exiting_helper(child_socket):
                parent_socket.close()
                syscalls.unshare(syscalls.CLONE_NEWUSER)
                child_socket.send(b"+")
                child_socket.recv(1)
        child_socket.close()
        try:
            _read_answer(parent_socket)
            for name in ("uid_map", "gid_map"):
                with open(f"/proc/{helper}/{name}", "w") as file:
                    file.write(f"0 {first_id} {id_ranges.SIZE}")
            return os.open(f"/proc/{helper}/ns/user", os.O_RDONLY | os.O_CLOEXEC)
        finally:
            parent_socket.close()
            os.waitpid(helper, 0)


@contextlib.contextmanager
def _exiting_helper(spawner: socket.socket) -> Iterator[None]:
    """Exits a forked process after the block. If the block fails, first sends "-" and the error."""
    try:
        yield
    except OSError as error:
        spawner.send(f"-{error.strerror or error}".encode(errors="replace"))
    finally:
        os._exit(0)


def _read_answer(helper: socket.socket) -> bytes:
    """Returns what a helper has sent after "+". Raises: OSError with the helper's error."""
    answer = helper.recv(512)
    if not answer.startswith(b"+"):
        raise OSError(errno.EPERM, answer[1:].decode(errors="replace") or "a helper of the spawner has died")
    return answer[1:]
