"""Makes a TCP connection behave as if its machine had lost power, for benchmarks and tests. Needs no root."""

import ctypes
import socket
import struct

from orchestra.aio.rpc.native.sockets import set_tcp_keepalive

_SO_ATTACH_FILTER = 26
# The classic BPF instruction `ret #0`, which drops a packet.
_DROP = struct.pack("HBBI", 0x06, 0, 0, 0)


def drop_all_packets(connected: socket.socket) -> None:
    """Makes the kernel ignore all packets for a socket, so that it does not even answer TCP keep-alives."""
    # Otherwise this side's own timeout would send a reset.
    set_tcp_keepalive(connected, None)
    program = ctypes.create_string_buffer(_DROP)
    connected.setsockopt(
        socket.SOL_SOCKET, _SO_ATTACH_FILTER, struct.pack("HP", 1, ctypes.addressof(program))
    )
