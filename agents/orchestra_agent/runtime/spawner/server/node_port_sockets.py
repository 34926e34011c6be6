"""Keeps the sockets of the userspace proxy, so that each new netd gets those of its predecessor.

The parameter `sockets` maps the result of `name_of` to the spawner's file descriptor of that socket.
"""

from __future__ import annotations

import os
import socket

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Collection

# A spawner that has sockets but no pods waits this many seconds for a new agent. On a small machine an agent
# starts in about ten seconds.
HOLD_S = 20.0
BACKLOG = 1024


def name_of(host: str, port: int, protocol: str = "TCP") -> str:
    """Returns the key of a socket in `sockets`."""
    return f"{host} {port}" if protocol == "TCP" else f"{host} {port} {protocol}"


def bind(host: str, port: int, protocol: str, *, reuse_port: bool = False) -> int:
    """Returns the descriptor of a new listening TCP socket, or bound UDP socket. Raises: OSError."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    # This rejects a host name, because resolving it would block.
    socket.inet_pton(family, host)
    if protocol == "TCP":
        return socket.create_server(
            (host, port), family=family, backlog=BACKLOG, reuse_port=reuse_port
        ).detach()
    with socket.socket(family, socket.SOCK_DGRAM) as udp:
        udp.bind((host, port))
        return udp.detach()


def listen(sockets: dict[str, int], host: str, port: int, protocol: str) -> int:
    """Returns a new descriptor of the socket at this address, which is created if needed. Raises: OSError."""
    name = name_of(host, port, protocol)
    if name not in sockets:
        sockets[name] = bind(host, port, protocol)
    return os.dup(sockets[name])


def close_others(sockets: dict[str, int], names: Collection[str]) -> None:
    """Closes the spawner's copies of the sockets whose keys are not in `names`.

    It must not shut them down: a netd may still accept on its copy, and libuv would then abort.
    """
    for name in [name for name in sockets if name not in names]:
        os.close(sockets.pop(name))
