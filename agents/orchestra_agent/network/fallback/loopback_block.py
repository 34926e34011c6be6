"""Reserves an agent's block of loopback addresses, 127.<number>.0.0/16, and frees ports in it for pods.

The agent's proxy serves Services at addresses in this block. Several agents may run on one machine, so each
reserves its block by binding an abstract Unix socket, which the kernel releases when the process ends.

A program cannot bind 0.0.0.0:PORT while a proxy listens on 127.x.y.z:PORT. So before a pod with a fixed port
(such as a hostPort) starts, its agent connects to the Unix sockets of all agents on the machine, including
its own, and sends "PORT PROTOCOL HOST", which are the fields of a `ProxyPort`. Each agent closes all of its
proxy's listeners with that port and protocol, and then closes the connection.

HOST is the hostIP of the container's port, or else the node's IP address. The receiving agent tries to bind
HOST:PORT periodically. Once that fails with EADDRINUSE, the pod has the port. The proxy then listens again,
unless the pod has bound 0.0.0.0, which includes the proxy's addresses.
"""

import asyncio
import errno
import os
import socket
import struct
from collections.abc import Awaitable, Callable
from ipaddress import ip_address
from typing import Final

from orchestra.base.addresses import LOOPBACK_BLOCKS
from orchestra.base.log import get_logger
from orchestra_agent.network.services.endpoints import ProxyPort

log = get_logger("agent.proxy")

_TIMEOUT_S: Final = 2.0
_RECV_BYTES: Final = 128


class LoopbackBlock:
    """The reservation of the block numbered `wanted`, or else of the next free one. Raises: OSError."""

    def __init__(self, wanted: int) -> None:
        self._socket = _unix_socket()
        # Start at the wanted number, and wrap around.
        for number in sorted(LOOPBACK_BLOCKS, key=lambda number: number < wanted):
            try:
                self._socket.bind(_socket_name(number))
            except OSError:
                continue
            self._socket.listen()
            self.number = number
            return
        self.close()
        raise OSError(
            errno.EADDRINUSE,
            f"other agents on this machine have reserved all {len(LOOPBACK_BLOCKS)} loopback blocks",
        )

    async def serve(self, free_port: Callable[[ProxyPort], Awaitable[None]]) -> None:
        """Calls `free_port` for each request from an agent. Runs until it is cancelled."""
        loop = asyncio.get_running_loop()
        while True:
            # The loop waits on a copy of the socket, because `close` may be called meanwhile.
            with self._socket.dup() as listening:
                peer, _ = await loop.sock_accept(listening)
            with peer:
                # The credentials are a struct ucred: pid, uid and gid.
                _, uid, _ = struct.unpack("iII", peer.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
                # Only root and the agent's own user may ask. Otherwise any local user could make the proxy
                # free a Service's port, bind that port, and receive the connections of the Service's clients.
                if uid not in (0, os.geteuid()):
                    continue
                try:
                    async with asyncio.timeout(_TIMEOUT_S):
                        port, protocol, host = (await loop.sock_recv(peer, _RECV_BYTES)).decode().split()
                    proxy_port = ProxyPort(int(port), protocol, str(ip_address(host)))
                except (OSError, ValueError) as error:
                    log.warning("cannot read which port another agent needs", why=error)
                else:
                    await free_port(proxy_port)

    def close(self) -> None:
        """Releases the block."""
        self._socket.close()


async def ask_agents_to_free_port(proxy_port: ProxyPort) -> None:
    """Asks all agents on the machine to stop listening on a port, and waits up to 2 s until they have."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + _TIMEOUT_S
    for number in LOOPBACK_BLOCKS:
        with _unix_socket() as peer:
            if peer.connect_ex(_socket_name(number)):
                continue
            try:
                peer.send(f"{proxy_port.port} {proxy_port.protocol} {proxy_port.host}".encode())
                async with asyncio.timeout_at(deadline):
                    await loop.sock_recv(peer, 1)
            except OSError as error:
                log.info(
                    "an agent did not confirm that it freed a port",
                    addresses=f"127.{number}.0.0/16",
                    why=repr(error),
                )


def _socket_name(number: int) -> str:
    return f"\0orchestra-services-{number}"


def _unix_socket() -> socket.socket:
    unix_socket = socket.socket(socket.AF_UNIX)
    unix_socket.setblocking(False)
    return unix_socket
