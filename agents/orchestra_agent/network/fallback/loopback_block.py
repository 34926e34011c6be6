"""Reserves an agent's block of loopback addresses, 127.<number>.0.0/16, and frees ports in it for pods.

A block is reserved by an abstract Unix socket, which ends with the process. While anything listens on a port
at one address, no program can listen on it at 0.0.0.0. So before a pod with a fixed port starts, its agent
connects to these sockets and asks every agent of the machine to give the port up.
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

_ANSWER_S: Final = 2.0
_REQUEST_BYTES: Final = 128


class Block:
    """A reservation of the block with the number `wanted`, or of the next free one. Raises: OSError."""

    def __init__(self, wanted: int) -> None:
        self._socket = _unix_socket()
        for number in sorted(LOOPBACK_BLOCKS, key=lambda number: number < wanted):
            try:
                self._socket.bind(_name(number))
            except OSError:
                continue
            self._socket.listen()
            self.number = number
            return
        self.close()
        raise OSError(
            errno.EADDRINUSE, f"{len(LOOPBACK_BLOCKS)} other agents on this machine have all blocks"
        )

    async def serve(self, leave: Callable[[ProxyPort], Awaitable[None]]) -> None:
        """Calls `leave` with each place where a pod is about to listen. It runs until it is cancelled."""
        loop = asyncio.get_running_loop()
        while True:
            # The loop waits on a copy of the socket, because `close` may be called meanwhile.
            with self._socket.dup() as listening:
                peer, _ = await loop.sock_accept(listening)
            with peer:
                _, user, _ = struct.unpack("iII", peer.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
                # Requests of other users are ignored: they could take the port, and with it the Service's
                # clients.
                if user not in (0, os.geteuid()):
                    continue
                try:
                    async with asyncio.timeout(_ANSWER_S):
                        port, protocol, host = (await loop.sock_recv(peer, _REQUEST_BYTES)).decode().split()
                    place = ProxyPort(int(port), protocol, str(ip_address(host)))
                except (OSError, ValueError) as error:
                    log.warning("cannot read which port another agent needs", why=error)
                else:
                    await leave(place)

    def close(self) -> None:
        """Gives the block back."""
        self._socket.close()


async def make_way(place: ProxyPort) -> None:
    """Asks all agents of the machine to stop listening on a port, and waits until they have. Bound: 2 s."""
    loop = asyncio.get_running_loop()
    until = loop.time() + _ANSWER_S
    for number in LOOPBACK_BLOCKS:
        with _unix_socket() as peer:
            if peer.connect_ex(_name(number)):
                continue
            try:
                peer.send(f"{place.port} {place.protocol} {place.host}".encode())
                async with asyncio.timeout_at(until):
                    await loop.sock_recv(peer, 1)
            except OSError as error:
                log.info("another agent keeps its ports", addresses=f"127.{number}.0.0/16", why=repr(error))


def _name(number: int) -> str:
    return f"\0orchestra-services-{number}"


def _unix_socket() -> socket.socket:
    made = socket.socket(socket.AF_UNIX)
    made.setblocking(False)
    return made
