"""Delays the shutdown of a pod until it has sent some data on each of its incoming TCP connections.

A server that closes its listening socket on SIGTERM resets the connections that it has not accepted yet. So
the agent waits here after the pod has been removed from its Services, and before it sends SIGTERM. Data that
the server has sent on a connection proves that it has accepted that connection.

Source: sock_diag(7), struct tcp_info in linux/tcp.h.
"""

import asyncio
import socket
import struct
from collections.abc import Collection
from typing import Final

from orchestra.linux.netlink import DUMP, Netlink, decode_attributes

_SOCK_DIAG_BY_FAMILY: Final = 20
# TCP states, and the bit mask of the states that the request selects.
_ESTABLISHED = 1
_SYN_RECV = 3
_CLOSE_WAIT = 8
_LISTEN = 10
_STATES: Final = sum(1 << state for state in (_ESTABLISHED, _SYN_RECV, _CLOSE_WAIT, _LISTEN))
# The attribute that contains struct tcp_info, and the position of tcpi_data_segs_out in that struct.
_INET_DIAG_INFO: Final = 2
_DATA_SEGMENTS_SENT: Final = slice(156, 160)
# The size of struct inet_diag_msg, and the byte ranges of its fields. Byte 1 is the TCP state. A connection's
# id consists of the ports and addresses of both peers.
_MESSAGE_BYTES: Final = 72
_LOCAL_PORT = slice(4, 6)
_CONNECTION_ID = slice(4, 40)
# The pauses between polls of the sockets, about a second in total.
_PAUSES_S: Final = (0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.3, 0.3)


async def wait_for_responses(diagnostics: Netlink, ports: Collection[int] | None) -> None:
    """Waits, for about a second at most, until the pod has sent data on each of its current connections.

    `diagnostics` is a sock_diag socket in the pod's network namespace. Only connections to `ports` count, or
    to all ports if that is None. Raises: OSError.
    """
    waiting = _unanswered(diagnostics, ports)
    for pause in _PAUSES_S:
        if not waiting:
            return
        await asyncio.sleep(pause)
        waiting &= _unanswered(diagnostics, ports)


def _unanswered(diagnostics: Netlink, ports: Collection[int] | None) -> set[bytes]:
    """Returns the ids of the incoming connections on which the pod has sent no data yet."""
    listening_ports = set()
    without_data = []
    for family in (socket.AF_INET, socket.AF_INET6):
        # struct inet_diag_req_v2: family, protocol, a bit for each wanted attribute, and the states.
        request = struct.pack("=BBBxI48x", family, socket.IPPROTO_TCP, 1 << (_INET_DIAG_INFO - 1), _STATES)
        for body in diagnostics.iter_replies(_SOCK_DIAG_BY_FAMILY, request, flags=DUMP):
            port = int.from_bytes(body[_LOCAL_PORT], "big")
            if ports is not None and port not in ports:
                continue
            if body[1] == _LISTEN:
                listening_ports.add(port)
                continue
            # The netlink attributes follow struct inet_diag_msg.
            tcp_info = decode_attributes(body, _MESSAGE_BYTES).get(_INET_DIAG_INFO, b"")
            if not any(tcp_info[_DATA_SEGMENTS_SENT]):
                without_data.append((port, body[_CONNECTION_ID]))
    # A connection whose local port has no listener is one that the pod has opened itself.
    return {connection for port, connection in without_data if port in listening_ports}
