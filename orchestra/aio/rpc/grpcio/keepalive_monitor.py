"""Gives each connection of a grpcio server its own keep-alive timeout.

grpcio has one timeout for all connections of a server. But an agent that stops responding must be detected
within seconds, while a user's client program may be busy or suspended for minutes. So GrpcioServer gives
grpcio a short ping interval and a long timeout, and this module closes a connection that has been silent for
longer than the interval plus the timeout of its `Keepalive`. grpcio does not expose its sockets, so they are
found among the process's file descriptors. The kernel reports when each last received data.
"""

import asyncio
import contextlib
import socket
import struct
from collections.abc import Iterator
from typing import Final

from orchestra.aio.rpc.limits import Keepalive
from orchestra.aio.rpc.native.sockets import acknowledges
from orchestra.base.system.process_sockets import SocketAddress, duplicate, socket_address_of, tcp_connections

# tcp_info up to its field tcpi_last_data_recv, in milliseconds. Source: linux/tcp.h.
_TCP_INFO: Final = struct.Struct("=52xI")
# How often to check a peer that has exceeded its timeout, but is allowed to pause (see `_check`).
_RECHECK_SECONDS: Final = 5.0


class _Connection:
    """A connection with open streaming calls. Its timer runs until `stop` or until the connection ends."""

    def __init__(self, descriptor: int, peer: SocketAddress, keepalive: Keepalive) -> None:
        self._descriptor = descriptor
        self._peer = peer
        self._keepalive = keepalive
        # The number of open calls.
        self.calls = 0
        self._timer = asyncio.get_running_loop().call_soon(self._check)

    def stop(self) -> None:
        self._timer.cancel()

    def _check(self) -> None:
        # `duplicate` wraps a copy of the descriptor, so closing it leaves grpcio's socket open. An OSError
        # means that grpcio has closed the connection, so no further check is needed.
        with contextlib.suppress(OSError), duplicate(self._descriptor) as connected:
            if socket_address_of(connected.getpeername()) != self._peer:
                # The connection is closed, and its descriptor's number has been reused.
                return
            info = connected.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
            (silent_ms,) = _TCP_INFO.unpack(info)
            seconds_left = (self._keepalive.interval_ms + self._keepalive.timeout_ms - silent_ms) / 1000
            if seconds_left > 0:
                self._timer = asyncio.get_running_loop().call_later(seconds_left, self._check)
            elif self._keepalive.allows_pauses and acknowledges(connected):
                # The peer answers no pings, but its kernel still acknowledges TCP segments. So its process is
                # busy or suspended. With `allows_pauses`, such a peer stays connected.
                self._timer = asyncio.get_running_loop().call_later(_RECHECK_SECONDS, self._check)
            else:
                connected.shutdown(socket.SHUT_RDWR)


class KeepaliveMonitor:
    """Enforces keep-alive timeouts on the connections of one server, as long as they have streaming calls."""

    def __init__(self) -> None:
        self._connections: dict[tuple[SocketAddress, Keepalive], _Connection] = {}

    @contextlib.contextmanager
    def watching(self, address: str, keepalive: Keepalive) -> Iterator[None]:
        """Applies `keepalive` to the connection from HOST:PORT during the block. Ignores Unix sockets."""
        host, _, port = address.rpartition(":")
        if address.startswith("unix") or not port.isdecimal():
            yield
            return
        peer = socket_address_of((host.strip("[]"), int(port)))
        key = peer, keepalive
        if key not in self._connections:
            # If the socket is not found, the descriptor -1 makes the first check end with an OSError.
            descriptor = next((each.descriptor for each in tcp_connections() if each.peer == peer), -1)
            self._connections[key] = _Connection(descriptor, peer, keepalive)
        connection = self._connections[key]
        connection.calls += 1
        try:
            yield
        finally:
            connection.calls -= 1
            if not connection.calls:
                self._connections.pop(key).stop()
