"""The UTS, IPC and network namespaces of pods, and the spawner's own namespaces."""

from __future__ import annotations

import os
from collections.abc import Sequence

from orchestra_agent.runtime.spawner import syscalls
from orchestra_agent.runtime.spawner.descriptors import close_all

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    # Not at run time: a spawner imports this module before it executes itself again (see `own_program`).
    from orchestra_agent.runtime.spawner.user_namespaces import UserNamespace

# Has the pid of a process that is in its own mount namespace already, also after an exec (see `own_program`).
_ENTERED = "ORCHESTRA_SPAWNER_WITH_OWN_MOUNTS"
_ALL = [("uts", syscalls.CLONE_NEWUTS), ("ipc", syscalls.CLONE_NEWIPC), ("net", syscalls.CLONE_NEWNET)]


def enter_own() -> None:
    """Gives the spawner a mount namespace: memory volumes do not appear on the host, and end with it.

    An ordinary user needs a user namespace for that, in which it is root. From there setns(2) returns only to
    namespaces of that user namespace, so the spawner gets a PID namespace too: this process ends, and its
    child is the spawner. Raises: OSError.
    """
    if os.geteuid() == 0 and (syscalls.is_host_root() or _can_return()):
        if os.environ.get(_ENTERED) != str(os.getpid()):
            syscalls.unshare(syscalls.CLONE_NEWNS)
            syscalls.mount("", "/", "", syscalls.MS_SLAVE | syscalls.MS_REC)
            os.environ[_ENTERED] = str(os.getpid())
        return
    user = os.geteuid()
    group = os.getegid()
    # An agent with subordinate ids is in its user namespace already.
    syscalls.unshare(syscalls.CLONE_NEWUSER * bool(user) | syscalls.CLONE_NEWNS | syscalls.CLONE_NEWPID)
    # user_namespaces(7): a process that could drop groups would get files that deny access to a group.
    maps = (("setgroups", "deny"), ("uid_map", f"0 {user} 1"), ("gid_map", f"0 {group} 1"))
    for name, text in maps if user else ():
        with open(f"/proc/self/{name}", "w") as file:
            file.write(text)
    if os.fork():
        os._exit(0)
    os.setsid()
    os.environ[_ENTERED] = str(os.getpid())
    syscalls.mount("", "/", "", syscalls.MS_SLAVE | syscalls.MS_REC)
    syscalls.mount("proc", "/proc", "proc", syscalls.MS_NOSUID | syscalls.MS_NODEV | syscalls.MS_NOEXEC)


def _can_return() -> bool:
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
    """Why this user cannot make namespaces here, "" if it can. A child process tries it."""
    read, write = os.pipe2(os.O_CLOEXEC)
    pid = os.fork()
    if pid == 0:
        try:
            enter_own()
            syscalls.unshare(syscalls.CLONE_NEWUTS | syscalls.CLONE_NEWIPC)
            syscalls.set_hostname("orchestra-probe")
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
    """Empty namespaces for the next pod with a network of its own. Making them takes a millisecond."""

    def __init__(self) -> None:
        self._is_wanted = False
        self._made: list[tuple[int, int]] = []

    def make(self) -> None:
        """Makes them, if they are missing and a pod has asked for some. Raises: OSError."""
        if self._is_wanted and not self._made:
            self._made = _make_here(_ALL, {"host_names": True}, [])

    def take(self) -> list[tuple[int, int]]:
        """Returns the descriptor and the flag of each, or nothing. The caller closes them."""
        taken, self._made, self._is_wanted = self._made, [], True
        return taken

    def close(self) -> None:
        """Frees them."""
        close_all(fd for fd, _ in self._made)
        self._made = []


def make_shared(
    request: dict[str, Any], spare: SpareNamespaces, users: UserNamespace | None = None
) -> list[tuple[int, int]]:
    """(descriptor, CLONE_NEW* flag) of each; the descriptors keep the namespaces alive. Raises: OSError.

    users: the owner of the namespaces, None for the node.
    """
    is_own = (not request.get("host_names"), not request.get("host_ipc"), request.get("own_network"))
    kinds = [kind for kind, wanted in zip(_ALL, is_own, strict=True) if wanted]
    if not kinds:
        return []
    # Root of a user namespace cannot return to a namespace of the host.
    if users is None and syscalls.is_host_root():
        return _make_here(kinds, request, spare.take() if kinds == _ALL else [])
    return _make_by_fork(kinds, request, users)


def _enter_new(
    kinds: list[tuple[str, int]], request: dict[str, Any], spare: Sequence[tuple[int, int]] = ()
) -> None:
    for fd, kind in spare:
        syscalls.setns(fd, kind)
    if not spare:
        syscalls.unshare(sum(flag for _, flag in kinds))
    if not request.get("host_names"):
        syscalls.set_hostname(request["hostname"])
    for name, value in request.get("sysctls", {}).items():
        _set_sysctl(name, value)


def _opened(pid: int | str, kinds: list[tuple[str, int]]) -> list[tuple[int, int]]:
    """Opens the namespaces of a process. Raises: OSError."""
    found: list[tuple[int, int]] = []
    try:
        for name, kind in kinds:
            found.append((os.open(f"/proc/{pid}/ns/{name}", os.O_RDONLY | os.O_CLOEXEC), kind))
    except OSError:
        close_all(fd for fd, _ in found)
        raise
    return found


def _make_here(
    kinds: list[tuple[str, int]], request: dict[str, Any], spare: list[tuple[int, int]]
) -> list[tuple[int, int]]:
    """Moves this process into the new namespaces and back: a fork would take five times as long."""
    own: list[tuple[int, int]] = []
    try:
        own = _opened("self", kinds)
        _enter_new(kinds, request, spare)
        return _opened("self", kinds)
    finally:
        for fd, kind in own:
            syscalls.setns(fd, kind)
        close_all(fd for fd, _ in (*own, *spare))


def _make_by_fork(
    kinds: list[tuple[str, int]], request: dict[str, Any], users: UserNamespace | None
) -> list[tuple[int, int]]:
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
            raise OSError(1, answer.decode(errors="replace") or "the namespaces could not be made")
        return _opened(pid, kinds)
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
