"""Lets the kernel detect a dead peer with TCP keep-alives, which cost this process nothing.

`BaseConnection` uses it on the agents' connections of a large cluster, where frequent HTTP/2 pings would keep
the masters busy (see `Keepalive.slow_ping_interval_ms`). A peer's kernel answers the probes even if its
process is frozen, so infrequent pings are still needed. Linux only.
"""

import socket
import struct
from typing import Final, NamedTuple

# The fields tcpi_last_data_recv and tcpi_last_ack_recv of linux/tcp.h's tcp_info, in milliseconds.
_LAST_RECEIVED: Final = struct.Struct("=52xII")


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


def configure(connected: socket.socket, settings: TcpKeepalive | None) -> None:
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
