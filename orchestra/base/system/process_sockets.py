"""Finds the TCP connections of this process, whichever library holds them. Linux only.

grpcio, for example, does not expose its sockets.
"""

import os
import socket
from collections.abc import Iterator
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import NamedTuple


class SocketAddress(NamedTuple):
    """The address of one side of a connection. An IPv4 address is never in its IPv6-mapped form."""

    ip: IPv4Address | IPv6Address
    port: int


class TcpConnection(NamedTuple):
    """A connected socket. Other code may close the descriptor, and reuse its number, at any time."""

    descriptor: int
    own: SocketAddress
    peer: SocketAddress


def socket_address_of(address: tuple[str, int]) -> SocketAddress:
    """Converts what `getsockname` or `getpeername` returns."""
    ip = ip_address(address[0].partition("%")[0])
    return SocketAddress(getattr(ip, "ipv4_mapped", None) or ip, address[1])


def duplicate(descriptor: int) -> socket.socket:
    """Returns a second handle of a TCP socket. Closing it leaves the socket open. Raises: OSError."""
    copy = os.dup(descriptor)
    try:
        found = socket.socket(fileno=copy)
    except OSError:
        os.close(copy)
        raise
    if found.family not in (socket.AF_INET, socket.AF_INET6) or found.type != socket.SOCK_STREAM:
        found.close()
        raise OSError(f"descriptor {descriptor} is no TCP socket")
    return found


def tcp_connections() -> Iterator[TcpConnection]:
    """Yields the connected TCP sockets, the highest descriptor first, which is often the newest."""
    for descriptor in sorted(map(int, os.listdir("/proc/self/fd")), reverse=True):
        try:
            # Never duplicate a regular file: closing any descriptor of it releases the process's POSIX locks.
            if not os.readlink(f"/proc/self/fd/{descriptor}").startswith("socket:"):
                continue
            with duplicate(descriptor) as connected:
                own = connected.getsockname()
                peer = connected.getpeername()
        except OSError:
            continue  # The descriptor has been closed, or it is not a connected TCP socket.
        yield TcpConnection(descriptor, socket_address_of(own), socket_address_of(peer))
