"""What the kernel knows of this machine's addresses, and of the other end of a connection within it.

Source: sock_diag(7), linux/inet_diag.h, proc_net(5).
"""

import contextlib
import ipaddress
import re
import socket
import struct
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

_NETLINK_SOCK_DIAG: Final = 4
_BY_FAMILY: Final = 20
_REQUEST: Final = 1
_ESTABLISHED: Final = 1
_HEADER: Final = struct.Struct("=IHHII")
_NO_COOKIE: Final = b"\xff" * 8

_Ip = ipaddress.IPv4Address | ipaddress.IPv6Address
_End = tuple[_Ip, int]


class SocketOwner(NamedTuple):
    """The user that made a socket, and the socket's inode: 0 until a process has it."""

    uid: int
    inode: int


def is_local(connected: Any) -> bool:
    """Whether a socket's other end has a loopback address or this end's own. Raises: OSError."""
    if connected.family == socket.AF_UNIX:
        return True
    peer, _ = _end(connected.getpeername())
    return peer.is_loopback or peer == _end(connected.getsockname())[0]


def other_end(
    own: tuple[Any, ...], peer: tuple[Any, ...], *, reads_tables: bool = True
) -> SocketOwner | None:
    """The owner of the socket at `peer` that is connected to `own`; None if this machine has none.

    reads_tables: whether to fall back on /proc/net, which takes as long as the machine has sockets.
    """
    source = _end(peer)
    destination = _end(own)
    try:
        owner = _by_diagnostics(source, destination)
    except OSError:
        # The kernel, or the sandbox of this service, has no socket diagnostics.
        owner = None
    return owner or (_by_table(source, destination) if reads_tables else None)


def _end(address: tuple[Any, ...]) -> _End:
    ip = ipaddress.ip_address(address[0].partition("%")[0])
    return getattr(ip, "ipv4_mapped", None) or ip, address[1]


def _by_diagnostics(source: _End, destination: _End) -> SocketOwner | None:
    family = socket.AF_INET if source[0].version == 4 else socket.AF_INET6
    request = struct.pack("=BBxxI", family, socket.IPPROTO_TCP, 1 << _ESTABLISHED)
    request += struct.pack("!HH16s16s4x", source[1], destination[1], source[0].packed, destination[0].packed)
    request += _NO_COOKIE
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG) as kernel:
        kernel.send(_HEADER.pack(_HEADER.size + len(request), _BY_FAMILY, _REQUEST, 0, 0) + request)
        answer = kernel.recv(4096, socket.MSG_DONTWAIT)
    # Without such a connection the kernel may answer with a listener; a closed socket seems to be root's.
    if _HEADER.unpack_from(answer)[1] != _BY_FAMILY or answer[_HEADER.size + 1] != _ESTABLISHED:
        return None
    return SocketOwner(*struct.unpack_from("=II", answer, _HEADER.size + 64))


def _by_table(source: _End, destination: _End) -> SocketOwner | None:
    port = f":{source[1]:04X} "
    for fields in (line.split() for name in ("tcp", "tcp6") for line in table_lines(name) if port in line):
        if (_listed(fields[1]), _listed(fields[2]), int(fields[3], 16)) == (
            source,
            destination,
            _ESTABLISHED,
        ):
            return SocketOwner(int(fields[7]), int(fields[9]))
    return None


def _listed(text: str) -> _End:
    words, _, port = text.partition(":")
    packed = b"".join(struct.pack("=I", int(words[at : at + 8], 16)) for at in range(0, len(words), 8))
    return _end((str(ipaddress.ip_address(packed)), int(port, 16)))


def table_lines(name: str) -> Iterator[str]:
    """The lines of a table in /proc/net. A kernel without IPv6 lacks some tables."""
    with contextlib.suppress(FileNotFoundError), open(f"/proc/net/{name}", errors="replace") as table:
        yield from table


def machine_addresses() -> list[str]:
    """The addresses at which other machines may reach this one, IPv4 first."""
    found: list[str | int] = re.findall(r"([\d.]+)\n\s+/32 host LOCAL", "".join(table_lines("fib_trie")))
    ips = [
        *map(ipaddress.ip_address, found),
        *(ipaddress.IPv6Address(int(line[:32], 16)) for line in table_lines("if_inet6")),
    ]
    return [str(ip) for ip in dict.fromkeys(ips) if not ip.is_loopback and not ip.is_link_local]
