"""Socket helpers for the userspace Service proxy, and for checking and reserving ports.

The pods of a rootless agent can be reached only from a separate network namespace, so a socket for a pod's
address is opened there.
"""

import asyncio
import errno
import socket
from collections.abc import Callable

from orchestra_agent.network.kernel import netns


def datagram_socket(host: str, port: int, *, connect: bool = False, mark: int = 0) -> socket.socket:
    """Returns a non-blocking UDP socket that is bound, or with `connect` connected, to an IP address.

    Raises: OSError, also if `host` is a name.
    """
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    # This rejects a host name, because resolving it would block.
    socket.inet_pton(family, host)
    sock = netns.socket_towards(host, socket.SOCK_DGRAM)
    try:
        _set_mark(sock, mark)
        if connect:
            sock.connect((host, port))
        else:
            sock.bind((host, port))
    except OSError:
        sock.close()
        raise
    return sock


async def connect(
    protocol: Callable[[], asyncio.Protocol], host: str, port: int, mark: int = 0
) -> asyncio.Transport:
    """Opens a TCP connection from the network namespace in which `host` can be reached.

    Raises: OSError, ValueError, OverflowError.
    """
    loop = asyncio.get_running_loop()
    if not mark and not netns.pod_network.is_internal_address(host):
        return (await loop.create_connection(protocol, host, port))[0]
    # asyncio turns off Nagle's algorithm only for a socket that was created with IPPROTO_TCP.
    sock = netns.socket_towards(host, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        _set_mark(sock, mark)
        await loop.sock_connect(sock, (host, port))
    except BaseException:
        sock.close()
        raise
    return (await loop.create_connection(protocol, sock=sock))[0]


def _set_mark(sock: socket.socket, mark: int) -> None:
    if mark:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, mark)


def bind_error(host: str, port: int, protocol: str) -> int:
    """Returns the errno that a server would get from binding this address and port, or 0 if it is free."""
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
    """Takes a lock that is shared between processes, by binding an abstract Unix socket with this name.

    Returns the socket, which holds the lock until it is closed, or None if the name is already bound. Several
    agents can run on one machine. They use such locks so that no two reserve the same port.
    """
    lock = socket.socket(socket.AF_UNIX)
    try:
        lock.bind(f"\0{name}")
    except OSError as error:
        lock.close()
        if error.errno != errno.EADDRINUSE:
            raise
        return None
    return lock
