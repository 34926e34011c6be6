"""Creates the UTS, IPC and network namespaces of pods, and the namespaces of the spawner itself.

The spawner keeps a pod's namespaces alive by open file descriptors, which are passed around as pairs of
(descriptor, CLONE_NEW* flag).
"""

from __future__ import annotations

import errno
import os
from collections.abc import Sequence

from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.runtime.spawner.linux.descriptors import close_all

# Type checkers treat this like `typing.TYPE_CHECKING`. Importing `typing`, or the two modules below, would
# slow down the spawner's start.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.isolation.user_namespaces import UserNamespace
    from orchestra_agent.runtime.spawner.protocol.requests import OpenRequest

# This environment variable holds the pid of a spawner that has its own mount namespace already. Unlike a
# Python variable, it survives when the spawner restarts its program with execve(2).
_OWN_MOUNTS_VARIABLE = "ORCHESTRA_SPAWNER_WITH_OWN_MOUNTS"
# (name in /proc/PID/ns, CLONE_NEW* flag) of each kind of namespace that a pod's containers share.
_ALL_KINDS = [("uts", syscalls.CLONE_NEWUTS), ("ipc", syscalls.CLONE_NEWIPC), ("net", syscalls.CLONE_NEWNET)]


def enter_own() -> None:
    """Moves the spawner into a new mount namespace, so that its mounts do not appear on the host.

    Without root, that requires a new user namespace. Inside a user namespace, the spawner also needs its own
    PID namespace: it enters each container's PID namespace with setns(2) to fork, and the kernel would not
    let it return to the host's. That can also apply if it was started as root of a user namespace.

    Only a child can be in a new PID namespace. So if one is needed, this process forks and exits, and the
    child continues as the spawner.

    Raises: OSError.
    """
    if os.geteuid() == 0 and (syscalls.is_host_root() or _can_reenter_pid_namespace()):
        if os.environ.get(_OWN_MOUNTS_VARIABLE) != str(os.getpid()):
            syscalls.unshare(syscalls.CLONE_NEWNS)
            syscalls.mount("", "/", "", syscalls.MS_SLAVE | syscalls.MS_REC)
            os.environ[_OWN_MOUNTS_VARIABLE] = str(os.getpid())
        return
    user = os.geteuid()
    group = os.getegid()
    # With uid 0 here, the process is already root in a user namespace, and needs no further one.
    user_namespace = syscalls.CLONE_NEWUSER if user else 0
    syscalls.unshare(user_namespace | syscalls.CLONE_NEWNS | syscalls.CLONE_NEWPID)
    if user:
        # The kernel accepts gid_map only after setgroups is denied: see user_namespaces(7).
        for name, text in (("setgroups", "deny"), ("uid_map", f"0 {user} 1"), ("gid_map", f"0 {group} 1")):
            with open(f"/proc/self/{name}", "w") as file:
                file.write(text)
    if os.fork():
        os._exit(0)
    os.setsid()
    os.environ[_OWN_MOUNTS_VARIABLE] = str(os.getpid())
    syscalls.mount("", "/", "", syscalls.MS_SLAVE | syscalls.MS_REC)
    _mount_proc("/proc")


def _mount_proc(target: str) -> None:
    syscalls.mount("proc", target, "proc", syscalls.MS_NOSUID_NODEV_NOEXEC)


def _can_reenter_pid_namespace() -> bool:
    """Whether this process may enter its own PID namespace, as it must after each fork into another."""
    own = os.open("/proc/self/ns/pid", os.O_RDONLY | os.O_CLOEXEC)
    try:
        syscalls.setns(own, syscalls.CLONE_NEWPID)
    except PermissionError:
        return False
    finally:
        os.close(own)
    return True


def why_unavailable() -> str:
    """Returns why this user cannot create namespaces here, or "" if it can. A child process tries it."""
    read, write = os.pipe2(os.O_CLOEXEC)
    pid = os.fork()
    if pid == 0:
        try:
            enter_own()
            syscalls.unshare(syscalls.CLONE_NEWUTS | syscalls.CLONE_NEWIPC)
            syscalls.set_hostname("orchestra-probe")
            if not syscalls.is_host_root():
                # A system container without nesting forbids this, except perhaps at /proc itself.
                _mount_proc("/dev")
            os.write(write, b"+")
        except OSError as error:
            os.write(write, (error.strerror or str(error)).encode())
        finally:
            os._exit(0)
    os.close(write)
    answer = os.read(read, 512)
    os.close(read)
    os.waitpid(pid, 0)
    return "" if answer == b"+" else answer.decode() or "unknown"


class SpareNamespaces:
    """Namespaces that are created in advance, so that the next pod with its own network starts sooner."""

    def __init__(self) -> None:
        # Whether `take` was ever called. Until then, no namespaces are created in advance.
        self._is_wanted = False
        self._made: list[tuple[int, int]] = []

    def make(self) -> None:
        """Creates the namespaces, if they are missing and an earlier pod has needed some. Raises: OSError."""
        if self._is_wanted and not self._made:
            self._made = _make_in_process(_ALL_KINDS, request=None, spare=[])

    def take(self) -> list[tuple[int, int]]:
        """Returns the namespaces, or an empty list if there are none. The caller closes them."""
        taken = self._made
        self._made = []
        self._is_wanted = True
        return taken

    def close(self) -> None:
        close_all(fd for fd, _ in self._made)
        self._made = []


def make_shared(
    request: OpenRequest, spare: SpareNamespaces, users: UserNamespace | None = None
) -> list[tuple[int, int]]:
    """Creates and returns the namespaces that a pod does not share with the node. Raises: OSError.

    `users` is the user namespace that is to own them, or None for the spawner's.
    """
    # In the order of _ALL_KINDS.
    is_own = (not request["host_names"], not request["host_ipc"], request["own_network"])
    kinds = [kind for kind, wanted in zip(_ALL_KINDS, is_own, strict=True) if wanted]
    if not kinds:
        return []
    # Only the host's root can do this without a fork. Root in a user namespace may be unable to return to
    # the machine's namespaces afterwards.
    if users is None and syscalls.is_host_root():
        return _make_in_process(kinds, request, spare.take() if kinds == _ALL_KINDS else [])
    return _make_by_fork(kinds, request, users)


def make_network() -> int:
    """Creates an empty network namespace, and returns its descriptor. Needs root. Raises: OSError."""
    ((fd, _),) = _make_in_process([("net", syscalls.CLONE_NEWNET)], request=None, spare=[])
    return fd


def _enter_new(
    kinds: list[tuple[str, int]], request: OpenRequest | None, spare: Sequence[tuple[int, int]] = ()
) -> None:
    """Enters the spare namespaces, or else new ones, and sets the host name and sysctls of the request."""
    for fd, flag in spare:
        syscalls.setns(fd, flag)
    if not spare:
        syscalls.unshare(sum(flag for _, flag in kinds))
    if request is None:
        return
    if not request["host_names"]:
        syscalls.set_hostname(request["hostname"])
    for name, value in request["sysctls"].items():
        if name == "kernel.domainname":
            # Only the host's root may write this sysctl's file.
            syscalls.set_domain_name(value)
        else:
            _set_sysctl(name, value)


def _open_namespaces(pid: int | str, kinds: list[tuple[str, int]]) -> list[tuple[int, int]]:
    """Opens the namespaces of a process. Raises: OSError."""
    namespaces: list[tuple[int, int]] = []
    try:
        for name, flag in kinds:
            namespaces.append((os.open(f"/proc/{pid}/ns/{name}", os.O_RDONLY | os.O_CLOEXEC), flag))
    except OSError:
        close_all(fd for fd, _ in namespaces)
        raise
    return namespaces


def _make_in_process(
    kinds: list[tuple[str, int]], request: OpenRequest | None, spare: list[tuple[int, int]]
) -> list[tuple[int, int]]:
    """Creates namespaces by moving this process into them and back. A fork would take five times as long."""
    original: list[tuple[int, int]] = []
    try:
        original = _open_namespaces("self", kinds)
        _enter_new(kinds, request, spare)
        return _open_namespaces("self", kinds)
    finally:
        for fd, flag in original:
            syscalls.setns(fd, flag)
        close_all(fd for fd, _ in (*original, *spare))


def _make_by_fork(
    kinds: list[tuple[str, int]], request: OpenRequest, users: UserNamespace | None
) -> list[tuple[int, int]]:
    """Creates namespaces in a child, which reports "+" or an error, and lives until they are opened."""
    ready_r, ready_w = os.pipe2(os.O_CLOEXEC)
    done_r, done_w = os.pipe2(os.O_CLOEXEC)
    try:
        pid = os.fork()
    except OSError:
        close_all((ready_r, ready_w, done_r, done_w))
        raise
    if pid == 0:
        try:
            os.close(done_w)
            if users is not None:
                users.become_root()
            elif os.statvfs("/proc/sys").f_flag & os.ST_RDONLY:
                # LXC makes all sysctls but the network's read-only, including those of a pod's IPC namespace.
                syscalls.unshare(syscalls.CLONE_NEWNS)
                _mount_proc("/proc")
            _enter_new(kinds, request)
            os.write(ready_w, b"+")
            os.read(done_r, 1)
        except BaseException as error:  # noqa: BLE001 - the parent reports every failure
            text = error.strerror if isinstance(error, OSError) else None
            os.write(ready_w, (text or str(error)).encode()[:500] or b"?")
        finally:
            os._exit(0)
    os.close(ready_w)
    os.close(done_r)
    try:
        answer = os.read(ready_r, 512)
        if answer != b"+":
            raise OSError(errno.EPERM, answer.decode(errors="replace") or "the namespaces could not be made")
        return _open_namespaces(pid, kinds)
    finally:
        os.close(ready_r)
        os.close(done_w)


def _set_sysctl(name: str, value: str) -> None:
    try:
        fd = os.open(f"/proc/sys/{name.replace('.', '/')}", os.O_WRONLY | os.O_CLOEXEC)
        try:
            os.write(fd, value.encode())
        finally:
            os.close(fd)
    except OSError as error:
        raise OSError(error.errno, f"sysctl {name}={value}: {error.strerror}") from None
