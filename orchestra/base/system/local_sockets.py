"""Asks the Linux kernel which user owns the peer of a local TCP connection, and for this machine's addresses.

The owner identifies clients on the same machine, as SO_PEERCRED would for a Unix socket.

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
_SOCK_DIAG_BY_FAMILY: Final = 20
_NLM_F_REQUEST: Final = 1
_TCP_ESTABLISHED: Final = 1
# struct nlmsghdr: length, type, flags, sequence number and port ID.
_HEADER: Final = struct.Struct("=IHHII")
# INET_DIAG_NOCOOKIE: look the socket up by its addresses alone.
_NO_COOKIE: Final = b"\xff" * 8
# The offsets of idiag_state and idiag_uid in struct inet_diag_msg. idiag_inode follows the uid.
_STATE_OFFSET: Final = 1
_UID_OFFSET: Final = 64

_Ip = ipaddress.IPv4Address | ipaddress.IPv6Address
_IpAndPort = tuple[_Ip, int]


class SocketOwner(NamedTuple):
    """The user that created a socket, and its inode. The inode is 0 while the socket waits for accept(2)."""

    uid: int
    inode: int


def is_local(connected: Any) -> bool:
    """Whether the peer of a socket, or of asyncio's wrapper of one, is on this machine. Raises: OSError.

    That is so for a Unix socket, and if the peer has a loopback address or the socket's own address.
    """
    if connected.family == socket.AF_UNIX:
        return True
    peer, _ = _ip_and_port(connected.getpeername())
    return peer.is_loopback or peer == _ip_and_port(connected.getsockname())[0]


def peer_socket_owner(
    own: tuple[Any, ...], peer: tuple[Any, ...], *, falls_back_to_proc: bool = True
) -> SocketOwner | None:
    """Returns the owner of the peer's socket, or None if that socket is not on this machine.

    own, peer: the results of `getsockname` and `getpeername` for our side of the connection.
    falls_back_to_proc: whether to search /proc/net/tcp if netlink finds nothing. That takes time in
    proportion to the number of sockets on the machine.
    """
    # The peer's socket is the one to look up, so its address is the source.
    source = _ip_and_port(peer)
    destination = _ip_and_port(own)
    try:
        owner = _owner_from_netlink(source, destination)
    except OSError:
        # The kernel has no sock_diag, or this process is not allowed to use netlink.
        owner = None
    if owner is None and falls_back_to_proc:
        return _owner_from_proc(source, destination)
    return owner


def _ip_and_port(address: tuple[Any, ...]) -> _IpAndPort:
    """Converts a socket address. It drops an IPv6 zone, and turns an IPv4-mapped address into IPv4."""
    ip = ipaddress.ip_address(address[0].partition("%")[0])
    return getattr(ip, "ipv4_mapped", None) or ip, address[1]


def _owner_from_netlink(source: _IpAndPort, destination: _IpAndPort) -> SocketOwner | None:
    family = socket.AF_INET if source[0].version == 4 else socket.AF_INET6
    # struct inet_diag_req_v2, with the struct inet_diag_sockid of the connection.
    request = struct.pack("=BBxxI", family, socket.IPPROTO_TCP, 1 << _TCP_ESTABLISHED)
    request += struct.pack("!HH16s16s4x", source[1], destination[1], source[0].packed, destination[0].packed)
    request += _NO_COOKIE
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG) as kernel:
        kernel.send(
            _HEADER.pack(_HEADER.size + len(request), _SOCK_DIAG_BY_FAMILY, _NLM_F_REQUEST, 0, 0) + request
        )
        answer = kernel.recv(4096, socket.MSG_DONTWAIT)
    # Only an established socket counts. If the connection does not exist, the kernel may report a socket that
    # listens on the peer's port instead. And it reports a closed socket with uid 0, as if root owned it.
    message_type = _HEADER.unpack_from(answer)[1]
    if message_type != _SOCK_DIAG_BY_FAMILY or answer[_HEADER.size + _STATE_OFFSET] != _TCP_ESTABLISHED:
        return None
    return SocketOwner(*struct.unpack_from("=II", answer, _HEADER.size + _UID_OFFSET))


def _owner_from_proc(source: _IpAndPort, destination: _IpAndPort) -> SocketOwner | None:
    port = f":{source[1]:04X} "
    for name in ("tcp", "tcp6"):
        for line in proc_net_lines(name):
            if port not in line:
                continue
            # Columns 1 to 3 are the local address, the remote address and the state.
            columns = line.split()
            connection = (
                _parse_proc_address(columns[1]),
                _parse_proc_address(columns[2]),
                int(columns[3], 16),
            )
            if connection == (source, destination, _TCP_ESTABLISHED):
                return SocketOwner(uid=int(columns[7]), inode=int(columns[9]))
    return None


def _parse_proc_address(text: str) -> _IpAndPort:
    """Parses ADDRESS:PORT of /proc/net/tcp. The address is hex, in 32-bit words of host byte order."""
    words, _, port = text.partition(":")
    packed = b"".join(struct.pack("=I", int(words[at : at + 8], 16)) for at in range(0, len(words), 8))
    return _ip_and_port((str(ipaddress.ip_address(packed)), int(port, 16)))


def proc_net_lines(name: str) -> Iterator[str]:
    """Yields the lines of a file in /proc/net, or none if it is missing, as in a kernel without IPv6."""
    with contextlib.suppress(FileNotFoundError), open(f"/proc/net/{name}", errors="replace") as table:
        yield from table


def machine_addresses() -> list[str]:
    """Returns the addresses at which other machines may reach this one, IPv4 first."""
    # fib_trie lists each local IPv4 address on one line, followed by the line "/32 host LOCAL".
    found: list[str | int] = re.findall(r"([\d.]+)\n\s+/32 host LOCAL", "".join(proc_net_lines("fib_trie")))
    ips = [
        *map(ipaddress.ip_address, found),
        *(ipaddress.IPv6Address(int(line[:32], 16)) for line in proc_net_lines("if_inet6")),
    ]
    return [str(ip) for ip in dict.fromkeys(ips) if not ip.is_loopback and not ip.is_link_local]
