"""Helpers that open, connect and probe sockets in the network namespace that has the address."""

import asyncio
import errno
import socket
from collections.abc import Callable

from orchestra_agent.network.kernel import netns


def datagram_socket(host: str, port: int, *, connect: bool = False) -> socket.socket:
    """A UDP socket that does not block, bound or connected to an IP address. Raises: OSError."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    # Raises for a name, whose look-up would block.
    socket.inet_pton(family, host)
    made = netns.socket_towards(host, socket.SOCK_DGRAM)
    try:
        (made.connect if connect else made.bind)((host, port))
    except OSError:
        made.close()
        raise
    return made


async def connect(protocol: Callable[[], asyncio.Protocol], host: str, port: int) -> asyncio.Transport:
    """Connects to an endpoint from the network that has it. Raises: OSError, ValueError, OverflowError."""
    loop = asyncio.get_running_loop()
    if not netns.pod_network.is_internal_address(host):
        return (await loop.create_connection(protocol, host, port))[0]
    # asyncio turns off Nagle's algorithm only for a socket that names its protocol.
    made = netns.socket_towards(host, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        await loop.sock_connect(made, (host, port))
    except BaseException:
        made.close()
        raise
    return (await loop.create_connection(protocol, sock=made))[0]


def bind_error(host: str, port: int, protocol: str) -> int:
    """Returns the errno that a program would get if it tried to listen there, or 0 if it could."""
    kind = socket.SOCK_DGRAM if protocol == "UDP" else socket.SOCK_STREAM
    try:
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, kind) as probe:
            if kind is socket.SOCK_STREAM:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind((host, port))
    except OSError as error:
        return error.errno or errno.EINVAL
    return 0


def try_lock_name(name: str) -> socket.socket | None:
    """Returns an abstract Unix socket that holds a name on this machine, or None if another one does."""
    lock = socket.socket(socket.AF_UNIX)
    try:
        lock.bind(f"\0{name}")
    except OSError as error:
        lock.close()
        if error.errno != errno.EADDRINUSE:
            raise
        return None
    return lock
