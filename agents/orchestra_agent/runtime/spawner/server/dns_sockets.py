"""The sockets of the node's DNS server, which runs in the agent.

The spawner keeps the sockets open, so that queries wait in them while the agent restarts.

The sockets leave port 53 free for another resolver on the machine. The agent's nftables rules redirect the
pods' queries to the sockets' ports.
"""

from __future__ import annotations

import os
import socket

from orchestra_agent.runtime.spawner.linux.descriptors import close_all


def bind(sockets: dict[str, list[int]], host: str) -> list[int]:
    """Returns new descriptors of a UDP socket and a listening TCP socket, on free ports of `host`.

    `host` is the IP address to listen on. `sockets` caches the original descriptors under `host`, for the
    next call. The server has only one address, so a new `host` closes the sockets of the previous one.

    Raises: OSError.
    """
    if host not in sockets:
        while sockets:
            close_all(sockets.popitem()[1])
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        with socket.socket(family, socket.SOCK_DGRAM) as udp, socket.socket(family) as tcp:
            udp.bind((host, 0))
            tcp.bind((host, 0))
            tcp.listen()
            sockets[host] = [udp.detach(), tcp.detach()]
    return [os.dup(fd) for fd in sockets[host]]
