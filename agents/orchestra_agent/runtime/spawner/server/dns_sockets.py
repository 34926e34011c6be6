"""The sockets of the node's DNS server. The spawner keeps them, so that each new netd gets the same ones.

The sockets leave port 53 free for another resolver on the machine. The agent's nftables rules redirect the
pods' queries to the sockets' ports.
"""

from __future__ import annotations

import os
import socket

from orchestra_agent.runtime.spawner.linux.descriptors import close_all


def bind(host: str) -> list[int]:
    """Returns the descriptors of a UDP socket and a listening TCP socket on free ports. Raises: OSError."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with socket.socket(family, socket.SOCK_DGRAM) as udp, socket.socket(family) as tcp:
        udp.bind((host, 0))
        tcp.bind((host, 0))
        tcp.listen()
        return [udp.detach(), tcp.detach()]


def get(sockets: dict[str, list[int]], host: str, offered: list[int]) -> list[int]:
    """Returns new descriptors of the sockets for `host`. See `DnsRequest`. Raises: OSError.

    `sockets` has the originals. The server has only one address, so a new `host` closes those of the last.
    """
    if host in sockets:
        close_all(offered)
    else:
        while sockets:
            close_all(sockets.popitem()[1])
        sockets[host] = offered or bind(host)
    return [os.dup(fd) for fd in sockets[host]]
