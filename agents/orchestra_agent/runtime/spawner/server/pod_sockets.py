"""Keeps open the Unix socket on which the agent serves a pod, for as long as the pod's sandbox exists.

Containers mount the socket's file, and a file cannot be bound a second time. So without this, their mounts
would be dead after a restart of the agent. Clients that connect meanwhile wait for the new agent.

The parameter `sockets` maps a pod's uid to the spawner's file descriptor of its socket.
"""

from __future__ import annotations

import os
import socket

_BACKLOG = 512


def listen(sockets: dict[str, int], pod: str, path: str) -> int:
    """Returns a new descriptor of a pod's socket, which is created if needed. Raises: OSError."""
    if pod not in sockets:
        folder, name = os.path.split(path)
        folder_fd = os.open(folder, os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
        # The file gets its mode at its creation, because a container could redirect a later chmod.
        umask = os.umask(0o111)
        try:
            # The whole path may be too long for a socket's address.
            sockets[pod] = _bind(f"/proc/self/fd/{folder_fd}/{name}")
        finally:
            os.umask(umask)
            os.close(folder_fd)
    return os.dup(sockets[pod])


def _bind(path: str) -> int:
    if os.path.lexists(path):
        # It is the socket of the pod's previous sandbox, as after a reboot.
        os.unlink(path)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(path)
        listener.listen(_BACKLOG)
        return listener.detach()


def close(sockets: dict[str, int], pod: str) -> None:
    if pod in sockets:
        os.close(sockets.pop(pod))
