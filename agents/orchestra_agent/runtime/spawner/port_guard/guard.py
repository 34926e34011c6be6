"""Answers the intercepted calls of one pod, and applies the agent's rules to its sockets.

A TCP socket is restricted when it begins to listen, and a UDP socket when it binds a port of its own choice.
All other sockets are clients, which need their replies.

The spawner may be unable to borrow a socket, as under Docker's seccomp profile, or to restrict it. The pod
can then serve only at loopback addresses. If it may not even read a process's memory, as under Yama's
ptrace_scope 2 without root and namespaces, that process can bind no socket.
"""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import struct

from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.runtime.spawner.linux.descriptors import close_all
from orchestra_agent.runtime.spawner.port_guard import interception, socket_filters
from orchestra_agent.runtime.spawner.state import Serializable

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence
    from typing import Self

    from orchestra_agent.runtime.spawner.protocol.request_parts import Admission

_INTERNET = (socket.AF_INET, socket.AF_INET6)
_MAPPED_IPV4 = bytes(10) + b"\xff\xff"
_IPV6_LOOPBACK = f"{1:032x}"
# A program listens right after it has bound its socket, so only this many sockets are remembered.
_LOCAL_SOCKETS_MAX = 256
_SHORTAGES = (errno.EMFILE, errno.ENFILE, errno.ENOMEM)


class PortGuard(Serializable):
    """The guard of one pod."""

    def __init__(self) -> None:
        self.admissions: Sequence[Admission] = []
        # A socket pair. Each new process of the pod sends its seccomp listener into `child_fd`.
        self.channel_fd = -1
        self.child_fd = -1
        self.listeners: list[int] = []
        # The sockets that were last bound out of other machines' reach, by their names in /proc/PID/fd.
        self._local_sockets: list[str] = []

    @classmethod
    def empty(cls) -> Self:
        return cls()

    def open(self) -> Self:
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        ours.setblocking(False)
        self.channel_fd = ours.detach()
        self.child_fd = theirs.detach()
        return self

    def close(self) -> None:
        close_all((self.channel_fd, self.child_fd, *self.listeners))

    def accept_listeners(self) -> list[int]:
        """Receives a new process's listener. If no descriptor is free for it, the process's calls fail."""
        channel = socket.socket(fileno=self.channel_fd)
        try:
            _, fds, _, _ = socket.recv_fds(channel, 1, 1)
        except BlockingIOError:
            return []
        finally:
            channel.detach()
        for fd in fds:
            os.set_inheritable(fd, False)
        self.listeners += fds
        return fds

    def answer(self, call: interception.Call) -> str:
        """Lets a call continue and returns "", or refuses it and returns why."""
        try:
            self._prepare(call)
        except (FileNotFoundError, ProcessLookupError):
            # The descriptor is invalid, or the caller has ended.
            call.answer(errno.EBADF)
        except OSError as error:
            call.answer(errno.EACCES)
            return str(error)
        else:
            call.answer()
        return ""

    def _prepare(self, call: interception.Call) -> None:
        """Restricts the call's socket if it is about to serve other machines. Raises: OSError."""
        if not _is_in_machine_network(call.thread):
            return
        fd, sockaddr = call.decode()
        name = os.readlink(f"/proc/{call.thread}/fd/{fd}")
        # The kernel refuses the call. Closing a borrowed file could block, as on a FUSE file system.
        if not name.startswith("socket:"):
            return
        if sockaddr is None:
            # If the bind has failed, listen(2) takes a port at all addresses. So the socket itself counts.
            try:
                borrowed = _borrow(call.thread, fd)
            except OSError:
                if name in self._local_sockets:
                    return
                raise
            with borrowed:
                self._restrict(borrowed, *_bound_address(borrowed))
            return
        host, port = parse_sockaddr(sockaddr)
        if not is_reachable(host):
            self._local_sockets = [*self._local_sockets[-_LOCAL_SOCKETS_MAX:], name]
        elif port:
            with _borrow(call.thread, fd) as borrowed:
                if borrowed.type == socket.SOCK_DGRAM:
                    self._restrict(borrowed, host, port)

    def _restrict(self, sock: socket.socket, host: str, port: int, before: Sequence[Admission] = ()) -> None:
        if not is_reachable(host):
            return
        protocol = "UDP" if sock.type == socket.SOCK_DGRAM else "TCP"
        socket_filters.restrict(
            sock,
            socket_filters.admitted(self.admissions, protocol, host, port),
            socket_filters.admitted(before, protocol, host, port),
        )

    def update(self, admissions: Sequence[Admission], pids: Iterable[int]) -> None:
        """Applies new rules, also to the sockets on which these processes serve. Raises: OSError."""
        if admissions == self.admissions:
            return
        before = self.admissions
        self.admissions = admissions
        try:
            for pid, fd in _sockets_of(pids):
                try:
                    borrowed = _borrow(pid, fd)
                except OSError as error:
                    if error.errno in _SHORTAGES:
                        raise
                    # It has been closed. Or it could not be borrowed at its bind either, and so is local.
                    continue
                with borrowed:
                    if _is_serving(borrowed):
                        self._restrict(borrowed, *_bound_address(borrowed), before)
        except OSError:
            # The agent repeats its request.
            self.admissions = before
            raise


def parse_sockaddr(sockaddr: bytes) -> tuple[str, int]:
    """Returns the IP address in hexadecimal and the port, or ("", 0) for another family."""
    family, port = struct.unpack("=H2s", sockaddr[:4].ljust(4, b"\0"))
    # An IPv4 socket takes AF_UNSPEC for AF_INET.
    if family in (socket.AF_INET, socket.AF_UNSPEC):
        return sockaddr[4:8].hex(), int.from_bytes(port, "big")
    if family == socket.AF_INET6:
        return sockaddr[8:24].removeprefix(_MAPPED_IPV4).hex(), int.from_bytes(port, "big")
    return "", 0


def is_reachable(host: str) -> bool:
    """Whether other machines can reach a socket at this address of `parse_sockaddr`."""
    return host not in ("", _IPV6_LOOPBACK) and not (len(host) == 8 and host.startswith("7f"))


def _bound_address(sock: socket.socket) -> tuple[str, int]:
    if sock.family not in _INTERNET:
        return "", 0
    host, port, *_ = sock.getsockname()
    return socket.inet_pton(sock.family, host.partition("%")[0]).removeprefix(_MAPPED_IPV4).hex(), port


def _is_serving(sock: socket.socket) -> bool:
    if sock.type == socket.SOCK_DGRAM:
        return syscalls.has_packet_filter(sock.fileno())
    return bool(sock.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN))


def _is_in_machine_network(thread: int) -> bool:
    """Whether a thread has not entered a network namespace, as those of a container engine in a pod do."""
    # A kernel without network namespaces lacks these links.
    ours = "/proc/self/ns/net"
    return not os.path.exists(ours) or os.readlink(f"/proc/{thread}/ns/net") == os.readlink(ours)


def _sockets_of(pids: Iterable[int]) -> list[tuple[int, int]]:
    """Returns the process and the descriptor of each socket."""
    sockets = {}
    for pid in pids:
        # Processes end and descriptors close meanwhile. A process that cannot be traced is out of reach.
        with contextlib.suppress(FileNotFoundError, ProcessLookupError, PermissionError):
            if not _is_in_machine_network(pid):
                continue
            for fd in os.listdir(f"/proc/{pid}/fd"):
                with contextlib.suppress(FileNotFoundError):
                    sockets[os.readlink(f"/proc/{pid}/fd/{fd}")] = pid, int(fd)
    return [place for name, place in sockets.items() if name.startswith("socket:")]


def _borrow(thread: int, fd: int) -> socket.socket:
    """Returns a duplicate of a thread's socket. Raises: OSError."""
    with open(f"/proc/{thread}/status", "rb") as status:
        pid = int(status.read().partition(b"\nTgid:")[2].split()[0])
    duplicate = syscalls.duplicate_from(pid, fd)
    try:
        return socket.socket(fileno=duplicate)
    except OSError:
        os.close(duplicate)
        raise
