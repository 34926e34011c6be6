"""TCP socket helpers for Orchestra's own gRPC client and server.

The keep-alive check, which sends HTTP/2 pings, uses the kernel's state of a connection to tell a slow peer
from one that is gone.

TCP keep-alives detect a dead machine at no cost to this process. The agents' connections of a large cluster
use them (see `Keepalive.slow_ping_interval_ms`).
"""

import asyncio
import contextlib
import errno
import socket
import struct
import sys
from functools import partial
from typing import Any, Final, NamedTuple

from orchestra.aio.racing import first_to_succeed
from orchestra.aio.rpc.limits import CONNECTIONS_MAX
from orchestra.base.system.portability import IS_LINUX

# The errors of binding an address that this machine does not have, such as localhost's ::1 where IPv6 is off.
_ADDRESS_UNAVAILABLE_ERRORS: Final = (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)
# After this many unanswered TCP retransmissions or probes, the peer counts as gone. Losing one is normal.
_UNANSWERED_MAX: Final = 2
# A connection counts as uploading while its socket's send queue holds more than this many bytes.
_UPLOAD_BYTES_MIN: Final = 4096
# The fields tcpi_last_data_recv and tcpi_last_ack_recv of linux/tcp.h's tcp_info, in milliseconds.
_LAST_RECEIVED: Final = struct.Struct("=52xII")
# IP_BIND_ADDRESS_NO_PORT of linux/in.h: bind(2) leaves the choice of the port to connect(2).
_BIND_ADDRESS_NO_PORT: Final = 24


class Dialling:
    """The settings for all connections that this process opens with `dial`. Both are for Linux only."""

    # The source address of connections to IPv4 loopback addresses, or "" for the kernel's choice. It lets
    # packet rules tell apart the nodes and masters that share a machine.
    loopback_source = ""
    # The sockets' SO_MARK, or 0. It needs CAP_NET_ADMIN.
    mark = 0


def connections_max() -> int:
    """Returns how many connections a server accepts: at most 30% of the limit on file descriptors.

    A master runs up to three gRPC servers: for Orchestra's API, for Raft, and for the etcd API. Together they
    must leave some file descriptors for the process's files.
    """
    # Imported here because Windows lacks this module, and clients on Windows use the other functions.
    import resource

    return min(CONNECTIONS_MAX, resource.getrlimit(resource.RLIMIT_NOFILE)[0] * 3 // 10)


def is_acknowledged(transport: asyncio.BaseTransport) -> bool:
    """Whether the peer's kernel still acknowledges TCP segments, even if the peer's process is paused."""
    connected = transport.get_extra_info("socket")
    if connected is None or transport.is_closing():
        return False
    return acknowledges(connected)


def acknowledges(connected: socket.socket) -> bool:
    """Works like `is_acknowledged`, but takes a socket."""
    if connected.family == socket.AF_UNIX:
        return True
    # The first four fields of linux/tcp.h's tcp_info. `probes` counts the unanswered zero-window probes.
    _, _, retransmits, probes = connected.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 4)
    return bool(max(retransmits, probes) < _UNANSWERED_MAX)


def is_uploading(transport: asyncio.BaseTransport) -> bool:
    """Whether much data is queued for a peer that acknowledges it.

    An HTTP/2 ping would be delayed behind that data.
    """
    import fcntl
    import termios

    if not is_acknowledged(transport):
        return False
    queued = fcntl.ioctl(transport.get_extra_info("socket").fileno(), termios.TIOCOUTQ, bytes(4))
    return int.from_bytes(queued, sys.byteorder) > _UPLOAD_BYTES_MIN


def has_unread(transport: asyncio.BaseTransport) -> bool:
    """Whether the socket holds received data that this process has not read yet.

    Always False except on Linux.
    """
    connected = transport.get_extra_info("socket")
    if not IS_LINUX or connected is None or transport.is_closing():
        return False
    import fcntl
    import termios

    return any(fcntl.ioctl(connected.fileno(), termios.FIONREAD, bytes(4)))


class TcpKeepalive(NamedTuple):
    """The kernel's keep-alive settings for one connection."""

    # After this much silence, the kernel sends a probe every second until it gets an answer.
    idle_seconds: int
    # The kernel closes the connection after this much silence, or if data stays unacknowledged this long.
    timeout_ms: int


def equivalent_to_pings(interval_ms: int, timeout_ms: int) -> TcpKeepalive:
    """Returns the settings that detect a dead machine as quickly as pings with this interval and timeout.

    The two kernels probe independently. Probing twice per interval keeps the times of their last answers so
    close together that an agent gives up on a connection, and replaces it, before its master does.
    """
    return TcpKeepalive(idle_seconds=max(interval_ms // 2000, 1), timeout_ms=interval_ms + timeout_ms)


def set_tcp_keepalive(connected: socket.socket, settings: TcpKeepalive | None) -> None:
    """Applies the settings to a TCP socket. None turns keep-alives off."""
    connected.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, int(settings is not None))
    # TCP_USER_TIMEOUT overrides TCP_KEEPCNT, the number of probes.
    connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, settings.timeout_ms if settings else 0)
    if settings is not None:
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, settings.idle_seconds)
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1)


def silent_seconds(connected: socket.socket) -> float:
    """Returns how long ago the peer's kernel last sent data or an acknowledgment."""
    info = connected.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _LAST_RECEIVED.size)
    silent_ms: int = min(_LAST_RECEIVED.unpack(info))
    return silent_ms / 1000


async def dial(host: str, port: int) -> socket.socket:
    """Connects to the first of a host's addresses that answers. Raises: OSError."""
    attempts = [partial(_connected, *each) for each in await _addresses(host, port)]
    if len(attempts) == 1:
        return await attempts[0]()
    _attempt_index, connected = await first_to_succeed(attempts, failures=(OSError,), discard=_close_unused)
    return connected


async def bind(host: str, port: int) -> list[socket.socket]:
    """Binds a socket to each local address of a host, all on the same port. Raises: OSError.

    A wildcard host, even 0.0.0.0, gets one socket for both IPv4 and IPv6 if the machine supports that.
    """
    if host in ("0.0.0.0", "::", "*") and socket.has_dualstack_ipv6():
        with contextlib.suppress(OSError):
            return [_bound(socket.AF_INET6, ("::", port), dualstack=True)]
    sockets: list[socket.socket] = []
    for family, address in await _addresses(host, port):
        try:
            sockets.append(_bound(family, (address[0], port, *address[2:])))
            port = sockets[0].getsockname()[1]
        except OSError as error:
            if error.errno not in _ADDRESS_UNAVAILABLE_ERRORS:
                for each in sockets:
                    each.close()
                raise
    if not sockets:
        raise OSError(errno.EADDRNOTAVAIL, f"{host} is not an address of this machine")
    return sockets


async def _addresses(host: str, port: int) -> list[tuple[int, Any]]:
    """Returns a host's addresses as (family, socket address).

    An IP address skips the resolver and its threads.
    """
    for family in (socket.AF_INET, socket.AF_INET6):
        with contextlib.suppress(OSError):
            socket.inet_pton(family, host)
            return [(family, (host, port))]
    found = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
    return list(dict.fromkeys((each[0], each[4]) for each in found))


async def _connected(family: int, address: Any) -> socket.socket:
    # asyncio turns off Nagle's algorithm only for sockets that were created with IPPROTO_TCP.
    dialled = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        dialled.setblocking(False)
        if Dialling.mark:
            dialled.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, Dialling.mark)
        if Dialling.loopback_source and address[0].startswith("127."):
            # The option only saves ports, and some sandboxes lack it.
            with contextlib.suppress(OSError):
                dialled.setsockopt(socket.IPPROTO_IP, _BIND_ADDRESS_NO_PORT, 1)
            dialled.bind((Dialling.loopback_source, 0))
        await asyncio.get_running_loop().sock_connect(dialled, address)
    except BaseException:
        dialled.close()
        raise
    return dialled


async def _close_unused(unused: socket.socket) -> None:
    unused.close()


def _bound(family: int, address: tuple[object, ...], *, dualstack: bool = False) -> socket.socket:
    bound = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0 if dualstack else 1)
        bound.bind(address)
        bound.setblocking(False)
    except BaseException:
        bound.close()
        raise
    return bound
