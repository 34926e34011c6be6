"""Keeps the listening sockets of NodePort Services open while the agent restarts.

Some node ports are not served by nftables rules, for example if Orchestra runs the node without a pod
network. The agent then accepts and forwards the connections itself. The spawner holds these sockets, so
clients that connect during a restart wait for the new agent instead of being refused.

The parameter `sockets` maps "HOST PORT" to the spawner's file descriptor of the socket that listens there.
"""

from __future__ import annotations

import os
import socket

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Collection

# The sockets are closed once no agent has been connected to the spawner for this many seconds. On a small
# machine an agent starts in about ten seconds.
HOLD_S = 20.0
_BACKLOG = 1024


def name_of(host: str, port: int) -> str:
    """Returns the key of a socket in `sockets`."""
    return f"{host} {port}"


def listen(sockets: dict[str, int], host: str, port: int) -> int:
    """Returns a new descriptor of the socket at this address, which is created if needed. Raises: OSError."""
    name = name_of(host, port)
    if name not in sockets:
        listener = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_STREAM)
        try:
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            if listener.family == socket.AF_INET6:
                listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
            listener.bind((host, port))
            listener.listen(_BACKLOG)
        except OSError:
            listener.close()
            raise
        sockets[name] = listener.detach()
    return os.dup(sockets[name])


def close_others(sockets: dict[str, int], names: Collection[str]) -> None:
    """Closes the sockets whose keys are not in `names`. Clients that wait on them are refused."""
    for name in [name for name in sockets if name not in names]:
        with socket.socket(fileno=sockets.pop(name)) as closed:
            try:
                # close() alone would leave it listening while the agent has a copy of the descriptor.
                closed.shutdown(socket.SHUT_RDWR)
            except OSError:
                # The agent has shut it down already.
                continue
