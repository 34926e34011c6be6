"""Asks the Linux kernel about the peer of a socket, and for this machine's addresses.

Source: unix(7), proc_net(5).
"""

import contextlib
import re
import socket
import struct
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

# struct ucred: PID, UID and GID.
_UCRED: Final = struct.Struct("=iII")


class PeerCredentials(NamedTuple):
    """The process that has connected a Unix socket, or listens at it."""

    # 0 if it is outside of this PID namespace.
    pid: int
    uid: int


def peer_credentials(connected: socket.socket) -> PeerCredentials:
    """Returns the peer of a connected Unix socket. Raises: OSError."""
    pid, uid, _ = _UCRED.unpack(connected.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _UCRED.size))
    return PeerCredentials(pid, uid)


def is_local(connected: Any) -> bool:
    """Whether the peer of a socket, or of asyncio's wrapper of one, is on this machine. Raises: OSError.

    That is so for a Unix socket, and if the peer has a loopback address or the socket's own address. The peer
    may be a forwarder, so this says nothing about who calls.
    """
    if connected.family == socket.AF_UNIX:
        return True
    peer = _ip_of(connected.getpeername())
    return peer.startswith("127.") or peer in ("::1", _ip_of(connected.getsockname()))


def _ip_of(address: tuple[Any, ...]) -> str:
    """Returns a socket address's IP address, without an IPv6 zone or the prefix of a mapped IPv4 address."""
    return str(address[0]).partition("%")[0].removeprefix("::ffff:")


def proc_net_lines(name: str) -> Iterator[str]:
    """Yields the lines of a file in /proc/net, or none if it is missing, as in a kernel without IPv6."""
    with contextlib.suppress(FileNotFoundError), open(f"/proc/net/{name}", errors="replace") as table:
        yield from table


def machine_addresses() -> list[str]:
    """Returns the addresses at which other machines may reach this one, IPv4 first."""
    # Imported here, because short commands need only the other functions.
    import ipaddress

    # fib_trie lists each local IPv4 address on one line, followed by the line "/32 host LOCAL".
    found: list[str | int] = re.findall(r"([\d.]+)\n\s+/32 host LOCAL", "".join(proc_net_lines("fib_trie")))
    ips = [
        *map(ipaddress.ip_address, found),
        *(ipaddress.IPv6Address(int(line[:32], 16)) for line in proc_net_lines("if_inet6")),
    ]
    return [str(ip) for ip in dict.fromkeys(ips) if not ip.is_loopback and not ip.is_link_local]
