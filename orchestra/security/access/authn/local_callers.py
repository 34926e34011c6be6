"""Authenticates callers on the same machine as the master, without credentials.

Root and the Unix user that runs the master are trusted as cluster administrators. But the uid alone is not
proof. A pod can run with one of those uids, in the machine's network namespace. So can the agent, which
relays the connections of other clients, as for `kubectl port-forward` and node ports.

Pods and agents therefore carry a *tag*: a lowered value of RLIMIT_LOCKS, a resource limit that Linux no
longer enforces (see the agent's process_tags.py). For a pod the hard limit is lowered too, so it cannot
remove its tag. A connection is trusted only if /proc shows that a *host process* holds it, which is a process
without a tag and outside of any container.
"""

import asyncio
import os
import pwd
import socket
import struct
from collections import deque
from collections.abc import Iterator
from functools import cache
from itertools import islice
from typing import Any, Final
from weakref import WeakKeyDictionary

from orchestra.aio.rpc.contract import RequestOrigin
from orchestra.base.system.local_sockets import peer_socket_owner
from orchestra.security.auth.model import AUTHENTICATED, LOCAL_PREFIX, SUPERUSERS, User

_UNLIMITED_SOFT_AND_HARD: Final = [b"unlimited", b"unlimited"]
# `_check_most_recent` blocks the event loop, so it reads at most this many file descriptors.
_QUICK_CHECK_DESCRIPTORS_MAX: Final = 128
# struct ucred: PID, UID and GID.
_PEER_CREDENTIALS: Final = struct.Struct("=iII")


class LocalCallers:
    """Finds the user behind a connection from this machine. Only one search of /proc runs at a time."""

    def __init__(self) -> None:
        self._searching = asyncio.Lock()
        # The result for each connection.
        self._users: WeakKeyDictionary[RequestOrigin, User | None] = WeakKeyDictionary()
        # The PIDs of recent callers, which are searched first. The first caller is often the process that
        # started this master, such as `orchestra up`.
        self._recent_pids: deque[int] = deque([os.getppid()], maxlen=8)

    async def user_of(self, origin: RequestOrigin) -> User | None:
        """Returns a connection's trusted user, or None if its caller needs credentials. Raises: OSError."""
        if origin not in self._users:
            async with self._searching:
                if origin not in self._users:
                    self._users[origin] = await self._find(origin.socket)
        return self._users[origin]

    async def _find(self, connected: socket.socket) -> User | None:
        if connected.family == socket.AF_UNIX:
            credentials = connected.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _PEER_CREDENTIALS.size)
            pid, uid, _ = _PEER_CREDENTIALS.unpack(credentials)
            return _local_user(uid) if uid in (0, os.geteuid()) and _is_host_process(pid) else None
        addresses = connected.getsockname(), connected.getpeername()
        return self._check_most_recent(*addresses) or await asyncio.to_thread(self._search, *addresses)

    def _check_most_recent(self, local_address: tuple[Any, ...], peer: tuple[Any, ...]) -> User | None:
        """Checks only the process that was last added to `_recent_pids`.

        This short check runs on the event loop. In a thread it would be slower, because the thread would
        compete with the event loop for the GIL after each system call.
        """
        owner = peer_socket_owner(local_address, peer, falls_back_to_proc=False)
        if owner is None or owner.uid != os.geteuid():
            return None
        return (
            _local_user(owner.uid)
            if _is_trusted_holder(self._recent_pids[0], owner.inode, _QUICK_CHECK_DESCRIPTORS_MAX)
            else None
        )

    def _search(self, local_address: tuple[Any, ...], peer: tuple[Any, ...]) -> User | None:
        """Searches /proc for a host process that holds the client's socket, given both socket addresses."""
        owner = peer_socket_owner(local_address, peer)
        if owner is None or owner.uid not in (0, os.geteuid()):
            return None
        if owner.uid != os.geteuid():
            # The socket is root's, but this master is not root, and cannot see which process holds it. So it
            # trusts the socket only if each of root's processes is a host process, or has just exited and so
            # has no limits to read. The second number after "Uid:" is the effective user.
            roots = [pid for pid in _all_pids() if _proc_field(pid, "status", b"Uid:")[1:2] == [b"0"]]
            is_trusted = bool(roots) and all(_is_host_process(pid) or not _lock_limits(pid) for pid in roots)
            return _local_user(0) if is_trusted else None
        for pid in self._candidates():
            if _is_trusted_holder(pid, owner.inode):
                if pid not in self._recent_pids:
                    self._recent_pids.appendleft(pid)
                return _local_user(owner.uid)
        return None

    def _candidates(self) -> Iterator[int]:
        yield from tuple(self._recent_pids)
        yield from _all_pids()


def _all_pids() -> list[int]:
    """Returns all PIDs in descending order, which usually puts the newest processes first."""
    return sorted((int(name) for name in os.listdir("/proc") if name.isdecimal()), reverse=True)


def _proc_field(pid: int | str, file: str, name: bytes) -> list[bytes]:
    """Returns the words after `name` in its line of /proc/PID/FILE, or nothing if the process has exited."""
    try:
        with open(f"/proc/{pid}/{file}", "rb", buffering=0) as opened:
            return opened.read().partition(b"\n" + name)[2].partition(b"\n")[0].split()
    except OSError:
        return []


def _lock_limits(pid: int | str) -> list[bytes]:
    """Returns the soft and the hard RLIMIT_LOCKS of a process, or nothing if it has exited."""
    return _proc_field(pid, "limits", b"Max file locks")[:2]


def _has_no_tag(pid: int) -> bool:
    """Whether a process has no tag: its RLIMIT_LOCKS is unlimited, or is the machine's default.

    A finite limit is taken for that default if its soft and hard values are equal, and are this master's too.
    """
    limits = _lock_limits(pid)
    return limits == _UNLIMITED_SOFT_AND_HARD or (
        bool(limits) and limits[0] == limits[1] and limits == _lock_limits("self")
    )


def _is_host_process(pid: int) -> bool:
    """Whether a process has no tag and is outside of any container."""
    if not _has_no_tag(pid):
        return False
    # NSpid lists a process's PID in each nested PID namespace. In a container, the list is longer than ours.
    return len(_proc_field(pid, "status", b"NSpid:")) <= len(_proc_field("self", "status", b"NSpid:"))


def _is_trusted_holder(pid: int, inode: int, descriptors_max: int | None = None) -> bool:
    """Whether a process is a host process and holds the socket with this inode."""
    # The tag is checked first, so that the file descriptors of pods, which may be millions, are never read.
    return (
        _has_no_tag(pid)
        and _has_open_file(pid, f"socket:[{inode}]", descriptors_max)
        and _is_host_process(pid)
    )


def _has_open_file(pid: int, link: str, descriptors_max: int | None) -> bool:
    try:
        with os.scandir(f"/proc/{pid}/fd") as entries:
            descriptors = [entry.name for entry in islice(entries, descriptors_max)]
    except OSError:
        return False
    for descriptor in reversed(descriptors):
        try:
            if os.readlink(f"/proc/{pid}/fd/{descriptor}") == link:
                return True
        except OSError:
            # It was closed meanwhile.
            continue
    return False


@cache
def _local_user(uid: int) -> User:
    """Returns the API user system:local:NAME for a Unix user. Its groups include system:masters."""
    try:
        name = pwd.getpwuid(uid).pw_name
    except KeyError:
        name = str(uid)
    return User(LOCAL_PREFIX + name, (SUPERUSERS, AUTHENTICATED))
