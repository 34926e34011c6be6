"""Decides whether the peer of a Unix socket is a *host process* of root or of this process's own user.

The uid alone is not proof, because a pod can run with it in the machine's network namespace. So pods, agents
and spawners carry a *tag*: a lowered value of RLIMIT_LOCKS, a resource limit that Linux does not enforce (see
the agent's process_tags.py). A host process has no tag, is in no nested PID namespace, and descends from
neither a pod nor a spawner. That last rule catches a pod that has the capability to remove its tag: the
spawner is a subreaper, so even a daemon remains its descendant.
"""

import errno
import os
import select
import socket
from typing import Final, NamedTuple

from orchestra.base.system.local_sockets import peer_credentials

# Source: asm-generic/socket.h, from Linux 6.5 on.
_SO_PEERPIDFD: Final = 77
_UNLIMITED: Final = b"unlimited"
# The soft limit of an agent or another relay. Its children may remove that tag, as the one for a join does.
_RELAY: Final = b"0"
_ANCESTORS_MAX: Final = 128
_OVERFLOW_UID_DEFAULT: Final = 65534


class Process(NamedTuple):
    """What /proc shows of a process."""

    # 0 if the parent is outside of this PID namespace.
    parent: int
    # The number of PID namespaces that it is in.
    depth: int
    # Its RLIMIT_LOCKS.
    soft: bytes
    hard: bytes


def is_host_process(peer: Process, ancestors: list[Process], own: Process) -> bool:
    """Whether `peer` is a host process, as seen from the process `own`."""
    # A finite limit is the machine's default if its soft and hard values are equal, and are ours too.
    defaults = {_UNLIMITED, own.hard} if own.soft == own.hard else {_UNLIMITED}
    return (
        peer.depth <= own.depth
        and peer.soft == peer.hard
        and peer.hard in defaults
        and all(each.soft in (each.hard, _RELAY) and each.hard in defaults for each in ancestors)
    )


def trusted_uid(connected: socket.socket) -> int | None:
    """Returns the uid of a Unix socket's peer, if that is a host process of root or of our own user.

    Call it as soon as the connection exists: before Linux 6.5, nothing shows that the peer's PID was reused.
    """
    try:
        pid, uid = peer_credentials(connected)
        if uid not in (0, os.geteuid()):
            return None
        peer = _read(pid)
        if uid != 0 and uid == _overflow_uid():
            # It may stand for any user without a number in our user namespace. We can signal only our own.
            os.kill(pid, 0)
        is_trusted = is_host_process(peer, _ancestors(pid, peer), _read("self")) and not _has_exited(
            connected
        )
    except OSError:
        # The peer has exited, is another user's, is hidden, or is outside of our PID namespace.
        return None
    return uid if is_trusted else None


def _overflow_uid() -> int:
    try:
        with open("/proc/sys/kernel/overflowuid", "rb") as overflow:
            return int(overflow.read())
    except OSError:
        # A sandbox may hide /proc/sys.
        return _OVERFLOW_UID_DEFAULT


def _ancestors(pid: int, process: Process) -> list[Process]:
    """Returns a process's ancestors, as far as /proc shows them. Raises: OSError."""
    found: list[Process] = []
    for _ in range(_ANCESTORS_MAX):
        if not process.parent:
            return found
        try:
            parent = _read(process.parent)
        except (FileNotFoundError, PermissionError, ProcessLookupError):
            parent = None
        again = _read(pid)
        if again.parent != process.parent:
            # The parent has exited meanwhile, and its PID may be another process's.
            process = again
        elif parent is None:
            # The mount option hidepid hides the processes of other users.
            return found
        else:
            found.append(parent)
            pid = process.parent
            process = parent
    raise OSError(errno.ELOOP, "the process has too many ancestors")


def _read(pid: int | str) -> Process:
    """Reads a process from /proc. Raises: OSError."""
    status = _file_of(pid, "status")
    limits = _words_after(b"Max file locks", _file_of(pid, "limits"))
    parent = _words_after(b"PPid:", status)
    if len(limits) < 2 or not parent:
        raise ProcessLookupError(errno.ESRCH, "the process is exiting")
    # A kernel without PID namespaces has no line NSpid.
    return Process(int(parent[0]), len(_words_after(b"NSpid:", status)), *limits[:2])


def _file_of(pid: int | str, name: str) -> bytes:
    with open(f"/proc/{pid}/{name}", "rb", buffering=0) as file:
        return file.read()


def _words_after(label: bytes, text: bytes) -> list[bytes]:
    return text.partition(b"\n" + label)[2].partition(b"\n")[0].split()


def _has_exited(connected: socket.socket) -> bool:
    """Whether the process that has connected is known to be gone. Raises: OSError."""
    try:
        pidfd = connected.getsockopt(socket.SOL_SOCKET, _SO_PEERPIDFD)
    except OSError as error:
        if error.errno != errno.ENOPROTOOPT:
            raise
        return False
    try:
        poll = select.poll()
        poll.register(pidfd, select.POLLIN)
        return bool(poll.poll(0))
    finally:
        os.close(pidfd)
